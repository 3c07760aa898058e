"""The head addresses that a node or client has learned from the grid, kept across restarts.

The file is ``GRID_ID.heads``, with one ``HOST:PORT`` on each line. It is stored beside the
configuration file, not in the data folder, so that a head that lost its disk still finds the
others. If that folder is read-only, the file goes into the user's state folder.

The addresses only add to the configured ones, and every head must still present its certificate.
A missing or damaged file is therefore no error: the grid supplies the list again.
"""
# ruff: noqa: PTH103, PTH105, PTH108, PTH111, PTH118, PTH120  # pathlib slows the quick client

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Sequence
from contextlib import suppress

MAX_FILE_BYTES = 8192
"""The number of bytes read from a heads file: enough for the largest grid, with host names of the
maximum length.
"""

_ADDRESS = re.compile(r"[!-~]+:[0-9]{1,5}")


class KnownHeads:
    """The most recent list of head addresses that this process or an earlier run received.

    :param files: where the list may be stored, in order of preference. Without files it is kept in
        memory only.
    :ivar addresses: ``HOST:PORT`` of each head.
    """

    def __init__(self, files: Sequence[str] = ()) -> None:
        self.files = files
        self.addresses = list(dict.fromkeys(line for file in files for line in _read(file)))

    @classmethod
    def beside(cls, config: str | os.PathLike[str], grid_id: str) -> KnownHeads:
        """Load the head addresses that were saved for the configuration file `config`."""
        folder = os.path.dirname(os.path.realpath(config))
        fallback = os.path.join(_state_folder(), "heads", folder.lstrip("/"))
        return cls([os.path.join(one, f"{grid_id}.heads") for one in (folder, fallback)])

    def update(self, addresses: Iterable[str]) -> None:
        """Replace the list of head addresses. An empty list is ignored, because a head that has
        just started sends one.

        The file is written only when the heads change. It is not synced, because that could stall
        the reactor for longer than a lease.

        :raises OSError: if no file can be written. The same list is not tried again.
        """
        current = sorted(set(addresses))
        if not current or current == sorted(self.addresses):
            return
        self.addresses = current
        for file in self.files:
            try:
                _write(file, current)
            except OSError:
                if file == self.files[-1]:
                    raise
            else:
                return


def _state_folder() -> str:
    """Return the folder for saved files: systemd's state directory for a service, or else the
    user's XDG state folder.
    """
    if of_service := os.environ.get("STATE_DIRECTORY"):
        return of_service.partition(":")[0]
    of_user = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    return os.path.join(of_user, "filegrid")


def _read(file: str) -> list[str]:
    try:
        with open(file, "rb") as opened:
            lines = opened.read(MAX_FILE_BYTES).decode(errors="replace").splitlines()
    except OSError:
        return []
    return [line for line in lines if _ADDRESS.fullmatch(line)]


def _write(file: str, addresses: Iterable[str]) -> None:
    """Replace the file atomically: several processes may share it."""
    os.makedirs(os.path.dirname(file), exist_ok=True)
    temporary = f"{file}.{os.urandom(4).hex()}"
    try:
        with open(temporary, "x", encoding="utf-8") as opened:
            os.fchmod(opened.fileno(), 0o644)  # a head's list is also read by its operator
            opened.writelines(f"{address}\n" for address in addresses)
        os.replace(temporary, file)
    finally:
        with suppress(FileNotFoundError):
            os.unlink(temporary)
