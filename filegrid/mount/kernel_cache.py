"""What the kernel has in mind of a mount, and who asks."""

from __future__ import annotations

import ctypes
import os
import threading
from contextlib import suppress
from pathlib import Path
from queue import Full, Queue
from typing import Any

import mfusepy

from filegrid.mount.hidden_files import HIDDEN

MAX_DROPS = 10_000
"""Paths that the kernel is still to forget. More are left to the time for which it keeps them."""

WHO_ASKS = f"{HIDDEN}-who-asks"
"""A name that is in no folder: the kernel asks for it on behalf of our thread."""

_O_PATH: int = getattr(os, "O_PATH", 0o10000000)  # some conda-forge builds lack the name


class KernelCache:
    """Has the kernel forget what others have changed.

    Contents and attributes it forgets when it is told. A file that somebody here has open, and
    others have replaced, has to become two for it, as each reader is to see one version. So its
    name is taken from the old one as by unlink(2), which the mount knows by the thread that calls
    it, and does nothing in the grid.

    All this waits for pages that are being read, and so has a thread of its own.
    """

    def __init__(self, mount_point: str) -> None:
        self._mount_point = mount_point
        self._paths: Queue[tuple[str, bool]] = Queue(MAX_DROPS)
        self._serving = threading.Lock()
        self._fuse: Any = None
        self._thread = 0
        self._is_recognized = False

    def begin(self) -> None:
        """Called by libfuse, which knows then which mount is meant."""
        self._fuse = ctypes.c_void_p(mfusepy._libfuse.fuse_get_context().contents.fuse)
        threading.Thread(target=self._work, name="filegrid forgetting", daemon=True).start()

    def forget(self, path: str, *, replaced: bool = False) -> None:
        """:param replaced: whether somebody has the file open that had this path before."""
        with suppress(Full):
            self._paths.put_nowait((path, replaced))

    def end(self) -> None:
        """libfuse takes the mount apart."""
        with self._serving:
            self._fuse = None

    def asks(self, path: str = "") -> bool:
        """Whether it is this thread's question that is being answered."""
        is_ours = bool(self._thread) and mfusepy.fuse_get_context()[2] == self._thread
        if is_ours and path.endswith(f"/{WHO_ASKS}"):
            self._is_recognized = True
        return is_ours

    def _work(self) -> None:
        self._thread = threading.get_native_id()
        while True:
            path, is_replaced = self._paths.get()
            if is_replaced:
                self._take_name(path)
                continue
            with self._serving:
                if self._fuse is None:
                    return
                mfusepy._libfuse.fuse_invalidate_path(self._fuse, os.fsencode(path))

    def _take_name(self, path: str) -> None:
        folder, _, name = path.rpartition("/")
        with suppress(OSError):  # where that is not allowed it stays one file until it is closed
            opened = os.open(f"{self._mount_point}{folder}/", _O_PATH | os.O_DIRECTORY)
            try:
                # Who has files open keeps this mount after it was taken away, and there may be
                # another one by now, or what lay below it: the file itself would be removed.
                self._is_recognized = False
                with suppress(FileNotFoundError):
                    os.stat(WHO_ASKS, dir_fd=opened)
                if self._is_recognized:
                    os.unlink(name, dir_fd=opened)
            finally:
                os.close(opened)


def asking_process() -> int:
    """The process of the thread that libfuse has a question of; 0 where it cannot be known."""
    thread = mfusepy.fuse_get_context()[2]
    try:
        status = Path(f"/proc/{thread}/status").read_bytes()
    except OSError:
        return 0
    return int(status.partition(b"\nTgid:")[2].split(None, 1)[0])
