"""Open files, with what fsspec's users look for in them."""

from __future__ import annotations

import io
from typing import Any, Protocol

from fsspec.spec import AbstractBufferedFile

from filegrid.client import Content, Grid, GridReader, GridWriter, Stat


class OfGrid(Protocol):
    """The file system that they are of."""

    @property
    def grid(self) -> Grid: ...


class ReadFile(GridReader):
    """A file to read. It can be pickled: whoever gets it goes on in the same version of the file,
    at the same place."""

    def __init__(self, fs: OfGrid, content: Content) -> None:
        super().__init__(fs.grid.runner, content)
        self.fs = fs
        self.path = content.stat.path
        self.size = content.stat.size

    def __reduce__(self) -> tuple[Any, ...]:
        return _opened_again, (self.fs, self.stat, self.tell())


def _opened_again(fs: OfGrid, stat: Stat, at: int) -> ReadFile:
    file = ReadFile(fs, fs.grid.client.open_version(stat))
    file.seek(at)
    return file


class CachedFile(AbstractBufferedFile):  # type: ignore[misc]  # fsspec has no types
    """A file to read through one of fsspec's own caches, for those who bring one."""

    def __init__(self, fs: OfGrid, content: Content, **choices: Any) -> None:
        self._content = content
        super().__init__(fs, content.stat.path, "rb", size=content.stat.size, **choices)

    def _fetch_range(self, start: int, end: int) -> bytes:
        data: bytes = self.fs.grid.runner.run(lambda: self._content.pread(start, end - start))
        return data


class TransactionFile(GridWriter):
    """A file that is written in a transaction: once it is closed its bytes are in the grid, and it
    appears when the transaction ends."""

    _is_ended = False

    @property
    def closed(self) -> bool:
        return self._is_ended or super().closed

    def close(self) -> None:
        if not self.closed:
            self._hand_over()
            self._runner.run(self._upload.finish)
            self._is_ended = True

    def commit(self) -> None:
        """Let it appear; for fsspec."""
        self._is_ended = False
        super().close()

    def discard(self) -> None:
        """Let it not appear; for fsspec."""
        self._is_ended = False
        self.abort()


class CompressedFile(io.BufferedIOBase):
    """A file that is written through a compressor. Those do not close what is below them, and so it
    would not appear."""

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
        """One that is forgotten does not appear, as any other."""
