"""File objects with the attributes and methods that fsspec's users expect."""

from __future__ import annotations

import io
from typing import Any, Protocol

from fsspec.spec import AbstractBufferedFile

from filegrid.client import Content, Grid, GridReader, GridWriter, Stat


class HasGrid(Protocol):
    """The file system that an open file belongs to."""

    @property
    def grid(self) -> Grid: ...


class ReadFile(GridReader):
    """A file open for reading. A pickled copy continues at the same position of the same
    version.
    """

    def __init__(self, fs: HasGrid, content: Content) -> None:
        super().__init__(fs.grid.runner, content)
        self.fs = fs
        self.path = content.stat.path
        self.size = content.stat.size

    def __reduce__(self) -> tuple[Any, ...]:
        return _reopen, (self.fs, self.stat, self.tell())


def _reopen(fs: HasGrid, stat: Stat, at: int) -> ReadFile:
    file = ReadFile(fs, fs.grid.client.open_version(stat))
    file.seek(at)
    return file


class CachedFile(AbstractBufferedFile):  # type: ignore[misc]  # fsspec has no types
    """A file that is read through one of fsspec's caches, for callers that pass `cache_type`."""

    def __init__(self, fs: HasGrid, content: Content, **choices: Any) -> None:
        self._content = content
        super().__init__(fs, content.stat.path, "rb", size=content.stat.size, **choices)

    def _fetch_range(self, start: int, end: int) -> bytes:
        data: bytes = self.fs.grid.runner.run(lambda: self._content.pread(start, end - start))
        return data


class TransactionFile(GridWriter):
    """A file written in a transaction. Closing it uploads the data, and the commit makes it
    visible.
    """

    _is_ended = False

    @property
    def closed(self) -> bool:
        return self._is_ended or super().closed

    def close(self) -> None:
        if not self.closed:
            self._send_buffer()
            self._runner.run(self._upload.finish)
            self._is_ended = True

    def commit(self) -> None:
        """Publish the file. fsspec calls this when the transaction commits."""
        self._is_ended = False
        super().close()

    def discard(self) -> None:
        """Abort the upload. fsspec calls this when the transaction fails."""
        self._is_ended = False
        self.abort()


class CompressedFile(io.BufferedIOBase):
    """A file written through a compressor.

    Compressors do not close the underlying file, so this wrapper closes it to publish it.
    """

    def __init__(self, compressor: Any, file: GridWriter) -> None:
        self._compressor = compressor
        self._file = file

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        written: int = self._compressor.write(data)
        return written

    def close(self) -> None:
        if not self.closed:
            try:
                self._compressor.close()
                self._file.close()
            finally:
                super().close()

    def __del__(self) -> None:
        """Do nothing, so that a file that was never closed is not published."""
