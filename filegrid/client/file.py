"""The file objects of the blocking API, which are raw :mod:`io` streams."""

from __future__ import annotations

import atexit
import io
import operator
import os
import warnings
from collections.abc import Iterator
from contextlib import suppress
from types import TracebackType
from typing import Any
from weakref import WeakSet

from filegrid.client.core.runner import Runner
from filegrid.client.edit.editor import FileEditor
from filegrid.client.local.payload import flat
from filegrid.client.read.content import Content
from filegrid.client.stat import Stat
from filegrid.client.write.upload import StreamUpload
from filegrid.model import BLOCK_BYTES

_NEWLINE = ord("\n")

AHEAD_BYTES = 2 * 1024 * 1024
"""The read-ahead size for small sequential reads."""

GATHER_BYTES = 1024 * 1024
"""Small writes are buffered up to this size, because each send costs a thread switch."""


class GridReader(io.RawIOBase):
    """A file that is open for reading; get one from :meth:`Grid.open`.

    The reader sees one version, even if the path is replaced or removed (R19), and verifies every
    byte. `read(n)` returns fewer than n bytes only at the end of the file. Lines and small reads
    are served from an internal buffer, so wrapping the reader in another buffer gains nothing.

    :ivar stat: the :class:`Stat` of the version being read.
    """

    mode = "rb"

    def __init__(self, runner: Runner, content: Content) -> None:
        super().__init__()
        self.name = content.stat.path
        self.stat = content.stat
        self._runner = runner
        self._content = content
        self._window = io.BytesIO()  # the buffer; its position determines the file position
        self._window_at = 0
        self._window_data = b""
        self._next_at = -1  # the offset at which a sequential reader would continue

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._window_at + self._window.tell()

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        at = _position(offset, whence, self.tell(), self.stat.size)
        if 0 <= at - self._window_at <= len(self._window_data):
            self._window.seek(at - self._window_at)
        else:
            self._set_window(at, b"")
        return at

    def readinto(self, buffer: Any) -> int:
        view = memoryview(buffer).cast("B")
        data = self.read(len(view))
        view[: len(data)] = data
        return len(data)

    def read(self, size: int | None = -1) -> bytes:
        begun_at = self.tell()
        data = self._window.read(size)
        if len(data) == size:
            return data
        left = max(0, self.stat.size - self.tell())
        wanted = left if size is None or size < 0 else min(size - len(data), left)
        return data + self._fetch(wanted, begun_at) if wanted else data

    def readall(self) -> bytes:
        return self.read()

    def readline(self, size: int | None = -1) -> bytes:
        begun_at = self.tell()
        line = self._window.readline(size)
        while line[-1:] != b"\n" and len(line) != size and self.tell() < self.stat.size:
            self._fetch(0, begun_at)
            line += self._window.readline(-1 if size is None or size < 0 else size - len(line))
        return line

    def __iter__(self) -> Iterator[bytes]:
        while True:
            # Iterate at C speed. The buffer is always the same object, so a read or seek between
            # two lines also moves this loop.
            for line in self._window:
                if line[-1] != _NEWLINE:
                    self._window.seek(-len(line), io.SEEK_CUR)
                    break
                yield line
            if not (line := self.readline()):
                return
            yield line

    def peek(self, size: int = 0) -> bytes:
        """Return the buffered bytes without advancing; empty only at the end of the file."""
        at = self.tell()
        if at - self._window_at == len(self._window_data) and at < self.stat.size:
            self._fetch(0, at)
        return self._window_data[self._window.tell() :]

    def write(self, data: Any) -> int:
        raise io.UnsupportedOperation("not open for writing")

    def close(self) -> None:
        self._window.close()
        self._window_data = b""
        super().close()

    def _set_window(self, at: int, data: bytes) -> None:
        """Replace the buffer with `data`, which starts at offset `at`, and seek there."""
        io.BytesIO.__init__(self._window, data)  # shares the bytes; write() would copy them
        self._window_at, self._window_data = at, data

    def _fetch(self, wanted: int, begun_at: int) -> bytes:
        """Fetch the `wanted` bytes that follow the buffer, reading ahead for small reads.

        :param begun_at: the position to restore after an error, so that a retry misses nothing.
        """
        at = self.tell()
        forward = at == self._next_at
        least = AHEAD_BYTES if forward else BLOCK_BYTES - at % BLOCK_BYTES
        length = max(wanted, least)
        try:
            data = self._runner.run(lambda: self._content.pread(at, length))
        except BaseException:
            self.seek(begun_at)
            raise
        self._next_at = at + len(data)
        if wanted < least:
            self._set_window(at, data)
            return self._window.read(wanted)
        self._set_window(self._next_at, b"")
        return data


class GridWriter(io.RawIOBase):
    """A file that is open for sequential writing; get one from :meth:`Grid.open`.

    The new version appears atomically when the writer is closed. If its `with` block ends in an
    exception, or it is never closed, nothing is published. Wrappers such as
    :class:`io.TextIOWrapper` close the underlying file even after an exception, so put the `with`
    around this object, and flush and detach the wrapper inside it.

    :ivar published: the :class:`Stat` of the new version, once the writer is closed.
    """

    def __init__(self, runner: Runner, upload: StreamUpload, path: str, mode: str) -> None:
        super().__init__()
        self.name = path
        self.mode = mode
        self._runner = runner
        self._upload: StreamUpload = upload
        self._buffer = bytearray()
        self._at = upload.size
        self._error: BaseException | None = None
        self.published: Stat | None = None
        self._process = os.getpid()
        _writers.add(self)

    def writable(self) -> bool:
        return True

    def tell(self) -> int:
        if self.closed:
            raise ValueError("I/O operation on closed file")
        return self._at

    def readinto(self, buffer: Any) -> int:
        raise io.UnsupportedOperation("not open for reading")

    def write(self, data: Any) -> int:
        """Write all of `data` and return its length, blocking while the upload buffers are full.

        :raises GridError: if earlier data could not be stored. The writer cannot be used
            afterwards.
        """
        if self.closed:
            raise ValueError("I/O operation on closed file")
        with flat(data) as view:
            try:
                if self._buffer or len(view) < GATHER_BYTES:
                    self._buffer += view
                    if len(self._buffer) >= GATHER_BYTES:
                        self._send_buffer()
                else:
                    self._send(view)
                self._at += len(view)
            except BaseException as error:  # such as Ctrl-C, after which data may be missing
                self._error = error
                raise
            return len(view)

    def close(self) -> None:
        """Publish the file and close the writer.

        :raises GridError: if the file could not be published.
        """
        if self.closed:
            return
        try:
            self._send_buffer()
            self.published = self._runner.run(self._upload.publish)
        except BaseException:
            self.abort()
            raise
        finally:
            super().close()

    def abort(self) -> None:
        """Close the writer without publishing anything."""
        if not self.closed:
            super().close()
            self._runner.run(self._upload.abort)

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if error is None:
            self.close()
        else:
            self.abort()

    def __del__(self) -> None:
        self._abandon()

    def _abandon(self) -> None:
        """Discard the file with a warning, unless it was closed or belongs to a parent process."""
        if self.closed or getattr(self, "_process", None) != os.getpid():
            return
        super().close()
        with suppress(Exception):
            self._runner.post(self._upload.abort)
        # Python hides a ResourceWarning by default, and this one means that data is lost.
        message = f"{self.name} was never closed, so the data written to it was discarded"
        warnings.warn(message, RuntimeWarning, stacklevel=3, source=self)

    def _send_buffer(self) -> None:
        data, self._buffer = self._buffer, bytearray()
        self._send(memoryview(data))

    def _send(self, view: memoryview) -> None:
        if self._error is not None:
            raise self._error
        if view:
            try:
                self._runner.run(lambda: self._upload.write(view))
            except BaseException as error:
                self._error = error
                raise


class GridEditor(io.RawIOBase):
    """An existing file, open for reading and writing at any offset.

    The changes appear as a new version when the file is closed. If its `with` block ends in an
    exception, or it is never closed, the unpublished changes are discarded. Changes are published
    earlier if they exceed 1 GiB or 4000 separate ranges, or if data that was already uploaded is
    reread or rewritten. Get an editor from :meth:`Grid.edit`.

    :ivar published: the state of the file, once it is closed.
    """

    mode = "r+b"

    def __init__(self, runner: Runner, editor: FileEditor) -> None:
        super().__init__()
        self.name = editor.path
        self.published: Stat | None = None
        self._runner = runner
        self._editor = editor
        self._at = 0

    def readable(self) -> bool:
        return True

    def writable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._check_open()
        self._at = _position(offset, whence, self._at, self._editor.stat.size)
        return self._at

    def readinto(self, buffer: Any) -> int:
        self._check_open()
        view = memoryview(buffer).cast("B")
        data = self._runner.run(lambda: self._editor.read(self._at, len(view)))
        view[: len(data)] = data
        self._at += len(data)
        return len(data)

    def readall(self) -> bytes:
        return self.read(max(0, self._editor.stat.size - self._at))

    def write(self, data: Any) -> int:
        self._check_open()
        copy = bytes(memoryview(data))  # a worker thread may outlive an interrupted call
        if copy:
            self._runner.run(lambda: self._editor.write(copy, self._at))
        self._at += len(copy)
        return len(copy)

    def truncate(self, size: int | None = None) -> int:
        self._check_open()
        length = self._at if size is None else operator.index(size)
        self._runner.run(lambda: self._editor.truncate(length))
        return length

    def close(self) -> None:
        """Publish the changes.

        :raises VersionConflict: if another client has changed the file since it was opened.
        """
        if self.closed:
            return
        try:
            self._runner.run(self._editor.publish)
            self.published = self._editor.stat
        finally:
            self.abort()

    def abort(self) -> None:
        """Close the file and discard the unpublished changes."""
        if not self.closed:
            super().close()
            self._runner.run(self._editor.close)

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if error is None:
            self.close()
        else:
            self.abort()

    def __del__(self) -> None:
        if self.closed:
            return
        super().close()
        message = f"{self.name} was not closed, so its changes were discarded"
        warnings.warn(message, RuntimeWarning, stacklevel=2, source=self)
        with suppress(Exception):
            self._runner.post(self._editor.close)

    def _check_open(self) -> None:
        if self.closed:
            raise ValueError("I/O operation on closed file")


def _position(offset: int, whence: int, current: int, size: int) -> int:
    """Return the position that a call to `seek` asks for."""
    bases = {io.SEEK_SET: 0, io.SEEK_CUR: current, io.SEEK_END: size}
    if whence not in bases:
        raise ValueError(f"whence must be 0, 1 or 2, not {whence!r}")
    at = bases[whence] + operator.index(offset)
    if at < 0:
        raise ValueError("the file position must not be negative")
    return at


_writers: WeakSet[GridWriter] = WeakSet()


@atexit.register
def _abandon_writers() -> None:
    """Discard the writers that are still open at exit, with a warning for each.

    Finalizers cannot be relied on for this: at exit they may not run, or their errors are hidden.
    """
    for writer in [*_writers]:
        writer._abandon()
