"""A file that processes on this machine have open through the mount."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from filegrid.client import Capacity, Change, Content, FileEditor, GridClient, Stat
from filegrid.mount.read_ahead import ReadAhead
from filegrid.runtime import Bytes


class OpenFile(FileEditor):
    """A file that is open through the mount. All processes share this one object and its
    uncommitted writes, as they share the kernel's page cache.

    :param ahead: the mount's read-ahead cache.
    :param noted: called with each new version, and whether another client wrote that version.
    :ivar users: the number of open handles.
    :ivar changed_by: the processes that have written since the file was last committed to the grid.
    :ivar last_change: the last change of its path by another client since the last version.
    :ivar replaced: the content id of the version that another client has replaced.
    """

    def __init__(
        self,
        client: GridClient,
        path: str,
        content: Content | None,
        capacity: Callable[[], Awaitable[Capacity]],
        ahead: ReadAhead,
        noted: Callable[[OpenFile, Stat, bool], None],
        *,
        mode: int | None = None,
        is_exclusive: bool = False,
    ) -> None:
        super().__init__(client, path, content, capacity, mode=mode, is_exclusive=is_exclusive)
        self.users = 0
        self.changed_by: set[int] = set()
        self.last_change: Change | None = None
        self.replaced = b""
        self._ahead = ahead
        self._noted = noted

    async def _read_version(self, content: Content, offset: int, length: int) -> Sequence[Bytes]:
        return await self._ahead.read(content, offset, length)

    def _release_version(self, content: Content) -> None:
        self._ahead.forget(content)

    def _on_published(self) -> None:
        self.changed_by.clear()

    def _on_version(self, stat: Stat, *, is_foreign: bool) -> None:
        self._noted(self, stat, is_foreign)
