"""Test lists whose paths are too long to fit in a single frame."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import TypeVar

from filegrid.client.tools.fsck import Finding, Fsck
from filegrid.head.api import frame_limit
from filegrid.head.healing import forecast
from filegrid.model import MAX_PATH_BYTES, Role
from filegrid.net.tasks import gather
from tests.grid.case import GridCase

T = TypeVar("T")


async def listed(source: AsyncIterator[T]) -> list[T]:
    return [one async for one in source]


class RealLengths(GridCase):
    def test_a_thousand(self) -> None:
        """More than a page of files with maximum-length paths can be listed, also in the trash."""
        self.grid.advance(2)  # let the heads agree on a feature level
        above = "".join(f"/{'d' * 255}" for _ in range(15))
        self.run_(self.client.mkdir(above, parents=True))
        length = MAX_PATH_BYTES - len(above) - 1
        self.assertLessEqual(length, 255)
        paths = [f"{above}/{number:0{length}}" for number in range(1020)]
        write, kind = self.client.write_bytes, "application/x-some-ordinary-type"
        self.run_(gather(write(path, b"x", content_type=kind) for path in paths))
        found = self.run_(listed(self.client.listdir(above)))
        self.assertEqual([one.path for one in found], paths)
        self.run_(gather(self.client.remove(path) for path in paths))
        trashed = self.run_(listed(self.client.list_trash()))
        self.assertEqual(sorted(one.path for one in trashed), paths)


class Cut(GridCase):
    """Lists that a low size limit splits over many replies."""

    chunk_servers = 3

    def test_all_there(self) -> None:
        """A list that is split over many replies contains every entry exactly once."""
        self.patch(frame_limit, "MAX_LIST_BYTES", 100)
        self.patch(forecast, "PATH_BYTES_PER_ANSWER", 10)
        self.grid.advance(2)  # let the heads agree on a feature level
        operator = self.new_client("operator", role=Role.OPERATOR)
        paths = [f"/folder-{number}" for number in range(7)]
        for path in paths:
            self.run_(operator.mkdir(path))
            self.run_(operator.write_bytes(f"{path}/file", path.encode(), replication=3))
            self.run_(operator.set_policy(path, replication=2))
            self.run_(operator.grant("ann", "read", path))
            self.run_(operator.grant("bob", "read", path))
            self.run_(operator.share(path))
        grants = self.run_(operator.grants("/"))
        self.assertEqual([one.path for one in grants if one.who == "ann"], paths)
        self.assertEqual([one.path for one in grants if one.who == "bob"], paths)
        self.assertEqual([one.path for one in self.run_(operator.policies())], paths)
        self.assertEqual([one.path for one in self.run_(operator.shares())], paths)
        files = [f"{path}/file" for path in paths]
        self.assertEqual(self.run_(operator.what_if("rack:dc1"))["unreadable"], files)
        self.assertLess(len(self.run_(operator.events())["events"]), 4)
        self.grid.machine("chunk-3").kill()
        self.grid.advance(8)
        findings: list[Finding] = []
        self.run_(Fsck(operator, findings.append).ask("/"))
        self.assertEqual(sorted(one.path for one in findings), files)
        for path in paths:
            self.run_(operator.remove(path, recursive=True))
        self.assertEqual([one.path for one in self.run_(listed(operator.list_trash()))], paths)
        self.run_(operator.close())
