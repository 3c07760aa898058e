"""What the kernel wants to hear: attributes and errors, by their numbers."""

from __future__ import annotations

import errno
import os
import stat as modes
from hashlib import blake2b

from filegrid.client import Stat
from filegrid.errors import ContentCollected, DeadlineExceeded, InvalidPath, VersionConflict
from filegrid.mount.tree import changed_ns

USUAL_MODES = {
    "file": modes.S_IFREG | 0o644,
    "folder": modes.S_IFDIR | 0o755,
    "link": modes.S_IFLNK | 0o777,
}
"""Of those of which nobody has said another."""

READ_BYTES = 128 * 1024
"""What programs read at once that ask for the best length."""

_BLOCK = 512
"""As stat(2) counts them."""


def attributes(stat: Stat, path: str, uid: int, gid: int) -> dict[str, int]:
    """As stat(2) has them.

    :param path: its inode number is made of it, so that it is the same at every look.
    """
    mode = USUAL_MODES[stat.kind]
    if stat.mode is not None and stat.kind != "link":
        mode = modes.S_IFMT(mode) | stat.mode
    size = len(os.fsencode(stat.target)) if stat.kind == "link" else stat.size
    modified_ns = stat.dated_ns
    number = int.from_bytes(blake2b(os.fsencode(path), digest_size=8).digest(), "big")
    return {
        "st_ino": number | 2,  # neither 0 nor 1, which mean something
        "st_mode": mode,
        "st_nlink": 1,  # of a folder: nobody has counted those below it
        "st_uid": uid,
        "st_gid": gid,
        "st_size": size,
        "st_blocks": -(-size // _BLOCK),
        "st_blksize": READ_BYTES,
        "st_atime": modified_ns,
        "st_mtime": modified_ns,
        "st_ctime": changed_ns(stat),
    }


def number_of(error: Exception, path: str | None) -> int:
    """The errno of an error; EIO for all that a program cannot expect of a disk.

    :param path: that the kernel named.
    """
    if isinstance(error, (VersionConflict, ContentCollected)):
        return errno.ESTALE
    if isinstance(error, InvalidPath):
        try:
            (path or "").encode()
        except UnicodeEncodeError:
            return errno.EILSEQ
        return errno.ENAMETOOLONG
    if isinstance(error, OSError) and not isinstance(error, DeadlineExceeded):
        return error.errno or errno.EIO
    return errno.EIO
