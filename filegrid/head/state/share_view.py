"""The namespace as seen through a share link."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property

from filegrid.errors import GridError, NoSuchPath
from filegrid.head.state import shares
from filegrid.head.state.authorized_view import AuthorizedView
from filegrid.head.state.nodes import NodeRow
from filegrid.head.state.policies import nearest_folder
from filegrid.head.state.shares import Share
from filegrid.head.state.view import NamespaceView
from filegrid.model import MAX_FOUND_PATH_BYTES, Right, join_path, split_path
from filegrid.protocol.wire import journal_pb2 as journal


class ShareView(AuthorizedView):
    """A view of only the shared file or folder, even in a grid without grants.

    All other paths appear not to exist. An upload-only folder appears empty.
    """

    def __init__(
        self,
        view: NamespaceView,
        asker: journal.Asker,
        known: dict[int, Right],
        share: Share,
    ) -> None:
        super().__init__(view, asker, known)
        self._sees_all = False
        self._share = share

    def may(self, right: Right, path: str) -> bool:
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        with self._view.moment():
            folder = nearest_folder(self._reads, names)
            # An upload link does not allow reading, although an `add` grant does.
            return shares.right_at(self._reads, self._share, folder) is right

    def _right_at(self, node: int) -> Right:
        right = shares.right_at(self._reads, self._share, node)
        return right if right is Right.READ else Right.NONE

    def _permission_node(self, found: NodeRow) -> int:
        return found.id  # a link can share a single file of a folder

    def _refusal(self, names: Sequence[str]) -> GridError:
        return NoSuchPath("no such file or folder", join_path(names))

    @cached_property
    def _ways(self) -> dict[int, dict[int, list[int]]]:
        folder = self._share.folder
        adds = shares.right_at(self._reads, self._share, folder) is Right.ADD
        return {folder: {}} if adds else {}

    @cached_property
    def _leading(self) -> frozenset[int]:
        return frozenset()

    def list_shares(self, after: str, limit: int, log_time_ms: int) -> tuple[list[Share], str]:
        return [self._share], ""
