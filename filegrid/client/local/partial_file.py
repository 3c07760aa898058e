"""Part files: the temporary local files of downloads in progress. All functions block.

A part file has a unique hidden name next to its destination and is locked while a download writes
to it. An unlocked part file has been abandoned.
"""

from __future__ import annotations

import fcntl
import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from filegrid.model import BLOCK_BYTES
from filegrid.runtime import Bytes

MAX_NAME_BYTES = 200
"""The most bytes of the destination's name in a part file's name, to stay within NAME_MAX."""

TOKEN_LETTERS = 8

_NAME = re.compile(rf"(?P<of>\..*\.filegrid-part-)[0-9a-f]{{{TOKEN_LETTERS}}}", re.DOTALL)
_ZEROS = bytes(BLOCK_BYTES)


def partial_name(name: str, token: str) -> str:
    """Return the hidden temporary name under which the file `name` is downloaded.

    :param token: eight hexadecimal digits that distinguish downloads to the same name.
    """
    stem = os.fsencode(name)[:MAX_NAME_BYTES].decode("utf-8", "ignore")
    return f".{stem}.filegrid-part-{token}"


def is_partial(name: str) -> bool:
    """Return whether `name` is that of a download's temporary file, which transfers skip."""
    return name.startswith(".") and _NAME.fullmatch(name) is not None


def create_partial(path: Path, mode: int) -> int:
    """Create and lock the temporary file of a download, and return its descriptor."""
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode)
    _lock(fd)
    return fd


def open_abandoned_partial(path: Path, access: int = os.O_RDWR) -> int | None:
    """Open and lock the temporary file that an interrupted download left behind. Return None if it
    is missing or in use.
    """
    try:
        fd = os.open(path, access | os.O_CLOEXEC | os.O_NOFOLLOW)
    except OSError:
        return None
    if _lock(fd):
        with suppress(FileNotFoundError):
            if os.path.samestat(os.fstat(fd), path.lstat()):  # otherwise it was just renamed
                return fd
    os.close(fd)
    return None


def remove_abandoned_parts(path: Path) -> None:
    """Remove the temporary files of interrupted downloads to the same destination as the temporary
    file `path`, which is kept.
    """
    found = _NAME.fullmatch(path.name)
    assert found is not None
    for name in os.listdir(path.parent):  # noqa: PTH208 - there may be a million
        other = _NAME.fullmatch(name) if name.startswith(found["of"]) else None
        if other is not None and other["of"] == found["of"] and name != path.name:
            remove_if_abandoned(path.with_name(name))


def remove_if_abandoned(path: Path) -> None:
    """Remove a download's temporary file, unless that download is still writing to it."""
    with suppress(OSError):
        if path.is_symlink():  # the temporary name of a link, which cannot be locked
            path.unlink()
        elif (fd := open_abandoned_partial(path, os.O_RDONLY | os.O_NONBLOCK)) is not None:
            try:
                path.unlink()
            finally:
                os.close(fd)


def _lock(fd: int) -> bool:
    """Lock a file. Return False if it is locked already or the file system has no locks."""
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        return False
    return True


def without_holes(pieces: Sequence[Bytes], offset: int) -> Iterator[tuple[int, list[Bytes]]]:
    """Yield the offset and data of each run that must be written, skipping blocks of zeros."""
    run: list[Bytes] = []
    start = offset
    for piece in pieces:
        view = memoryview(piece)
        begun = 0  # the start of the bytes not yet added to the run
        for at in range(0, len(view), BLOCK_BYTES):
            block = view[at : at + BLOCK_BYTES]
            if block[0] or block[-1] or block != _ZEROS[: len(block)]:
                continue
            if at > begun:
                run.append(view[begun:at])
            if run:
                yield start, run
                run = []
            begun = at + len(block)
            start = offset + begun
        if begun < len(view):
            run.append(view[begun:])
        offset += len(view)
        if not run:
            start = offset
    if run:
        yield start, run
