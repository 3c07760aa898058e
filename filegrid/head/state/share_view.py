"""What somebody sees of the grid who has a link, and no account."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property

from filegrid.errors import GridError, NoSuchPath
from filegrid.head.state import shares
from filegrid.head.state.authorized_view import Sight
from filegrid.head.state.nodes import Stored
from filegrid.head.state.policies import nearest_folder
from filegrid.head.state.shares import Share
from filegrid.head.state.view import View
from filegrid.model import MAX_FOUND_PATH_BYTES, Right, join_path, split_path
from filegrid.protocol.wire import journal_pb2 as journal


class SharedSight(Sight):
    """What the link is for, and nothing else, also in a grid without grants: all other paths are
    as if nothing were there. A folder to which one may only add looks empty."""

    def __init__(
        self,
        view: View,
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
            # A link to add files is none to read them, though among people `add` allows both.
            return shares.right_at(self._reads, self._share, folder) is right

    def _right_at(self, node: int) -> Right:
        right = shares.right_at(self._reads, self._share, node)
        return right if right is Right.READ else Right.NONE

    def _judged_by(self, found: Stored) -> int:
        return found.id  # of a folder only one file may be shared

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
