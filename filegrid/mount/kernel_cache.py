"""Invalidate the kernel's caches for a mount, and identify the process behind a request."""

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
"""The maximum number of queued invalidations. Further paths expire through the kernel's cache
timeout.
"""

PROBE_NAME = f"{HIDDEN}-who-asks"
"""A name that never exists. The invalidation thread looks it up to check that it reaches this
mount.
"""

_O_PATH: int = getattr(os, "O_PATH", 0o10000000)  # some conda-forge builds lack the name


class KernelCache:
    """Invalidates the kernel's cache of files that other clients have changed.

    Contents and attributes are invalidated directly. If another client replaces a file that is open
    here, the kernel needs a second inode, so that each reader sees a single version. The old inode
    is therefore detached with unlink(2). The mount recognizes that call by its thread, and does not
    pass it on to the grid.

    Invalidation waits for page reads in progress, so it runs in its own thread.
    """

    def __init__(self, mount_point: str) -> None:
        self._mount_point = mount_point
        self._paths: Queue[tuple[str, bool]] = Queue(MAX_DROPS)
        self._serving = threading.Lock()
        self._fuse: Any = None
        self._thread = 0
        self._is_recognized = False

    def begin(self) -> None:
        """Start the thread that invalidates the kernel's cache of this mount. Call this from a
        libfuse callback, whose context identifies the mount.
        """
        self._fuse = ctypes.c_void_p(mfusepy._libfuse.fuse_get_context().contents.fuse)
        threading.Thread(target=self._work, name="filegrid invalidation", daemon=True).start()

    def forget(self, path: str, *, replaced: bool = False) -> None:
        """Queue the invalidation of the kernel's cached contents and attributes of a path.

        :param replaced: whether the file previously at this path is still open here.
        """
        with suppress(Full):
            self._paths.put_nowait((path, replaced))

    def end(self) -> None:
        """Stop invalidating the kernel's cache, because libfuse is unmounting."""
        with self._serving:
            self._fuse = None

    def is_own_request(self, path: str = "") -> bool:
        """Return whether the current FUSE request was caused by this mount's own thread that
        invalidates the kernel's cache, rather than by another program.
        """
        is_ours = bool(self._thread) and mfusepy.fuse_get_context()[2] == self._thread
        if is_ours and path.endswith(f"/{PROBE_NAME}"):
            self._is_recognized = True
        return is_ours

    def _work(self) -> None:
        self._thread = threading.get_native_id()
        while True:
            path, is_replaced = self._paths.get()
            if is_replaced:
                self._detach(path)
                continue
            with self._serving:
                if self._fuse is None:
                    return
                mfusepy._libfuse.fuse_invalidate_path(self._fuse, os.fsencode(path))

    def _detach(self, path: str) -> None:
        folder, _, name = path.rpartition("/")
        with suppress(OSError):  # on failure, the inode stays shared until it is closed
            opened = os.open(f"{self._mount_point}{folder}/", _O_PATH | os.O_DIRECTORY)
            try:
                # Open files keep this mount alive after a lazy unmount. The path may then lead to
                # another mount or to the underlying folder, where unlink would remove a real file.
                self._is_recognized = False
                with suppress(FileNotFoundError):
                    os.stat(PROBE_NAME, dir_fd=opened)
                if self._is_recognized:
                    os.unlink(name, dir_fd=opened)
            finally:
                os.close(opened)


def calling_process() -> int:
    """Return the id of the process that made the current FUSE request, or 0 if it is unknown."""
    thread = mfusepy.fuse_get_context()[2]
    try:
        status = Path(f"/proc/{thread}/status").read_bytes()
    except OSError:
        return 0
    return int(status.partition(b"\nTgid:")[2].split(None, 1)[0])
