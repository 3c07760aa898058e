"""Tests that compare listing the tree as object keys with a sorted list of strings."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial import unittest

from filegrid.errors import InvalidRequest
from filegrid.head.state import key_listing as keys_module
from filegrid.levels import LATEST
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.head_pb2 import Keys, ListKeys
from filegrid.protocol.wire.values_pb2 import (
    NODE_KIND_FILE,
    NODE_KIND_FOLDER,
    RIGHT_READ,
    Attributes,
    SetAttributes,
    SetGrant,
)
from tests.head.entries import Driver, NamespaceTestCase

NAMES = st.text("a-/0.é", min_size=1, max_size=3).map(lambda text: text.replace("/", "!"))
FILES = st.lists(st.lists(NAMES, min_size=1, max_size=3), max_size=12)
PIECES = st.text("a-/0.é!", max_size=5)
MARK = "key"
"""The metadata entry that marks a folder as a key."""


def in_order(texts: set[str]) -> list[str]:
    return sorted(texts, key=str.encode)


def expected(known: set[str], prefix: str, after: str, delimiter: str) -> list[str]:
    """Return the keys and common prefixes that an object store would list."""
    found = set()
    for key in known:
        if key.startswith(prefix):
            at = key.find(delimiter, len(prefix)) if delimiter else -1
            group = key[: at + len(delimiter)] if at >= 0 else ""
            if key.encode() > after.encode() and not (group and group == after):
                found.add(group or key)
    return in_order(found)


def page_of(grid: Driver, request: ListKeys, name: str = "") -> Keys:
    """Return one page of keys.

    :param name: the client that requests the page; an operator by default.
    """
    asker = journal.Asker(name=name, is_operator=not name)
    return grid.namespace.seen_by(asker).list_keys(request, 1000)


def listed(grid: Driver, prefix: str, after: str, delimiter: str, limit: int) -> list[str]:
    """Return the keys and common prefixes from all pages."""
    found: list[str] = []
    while True:
        request = ListKeys(
            prefix=prefix, after=after, delimiter=delimiter, limit=limit, folders_with=MARK
        )
        page = page_of(grid, request)
        alone = {one.path + "/" * (one.kind == NODE_KIND_FOLDER) for one in page.nodes}
        assert len(alone) + len(page.groups) <= limit
        assert in_order({*page.groups}) == [*page.groups]
        found += in_order({*alone, *page.groups})
        if not page.after:
            return found
        assert page.after != after
        after = page.after


class Property(unittest.SynchronousTestCase):
    @settings(max_examples=50, deadline=None, database=None)
    @given(files=FILES, folders=FILES, keys=FILES, data=st.data())
    def test_as_sorted_strings(
        self,
        files: list[list[str]],
        folders: list[list[str]],
        keys: list[list[str]],
        data: st.DataObject,
    ) -> None:
        """The listing matches the model for any names, prefix, delimiter, start and page size. Only
        marked folders appear as keys.
        """
        self.patch(keys_module, "MAX_SKIPPED_FOLDERS", data.draw(st.integers(0, 3)))
        grid = Driver()
        grid.does(raise_level=journal.RaiseLevel(level=LATEST))
        for names in folders:
            grid.make("/" + "/".join(names), parents=True)
        for names in keys:
            make_key(grid, "/" + "/".join(names))
        for names in files:
            if names[:-1]:
                grid.make("/" + "/".join(names[:-1]), parents=True)
            grid.put("/" + "/".join(names))
        known = tree_keys(grid)
        some = st.sampled_from(in_order(known | {"/"}))
        texts = some | some.map(lambda key: key[: len(key) // 2 + 1]) | PIECES.map("/".__add__)
        for _ in range(5):
            prefix, after = data.draw(texts), data.draw(st.just("") | texts)
            delimiter = data.draw(st.sampled_from(["", "/", "-", "a", "/a"]))
            found = listed(grid, prefix, after, delimiter, data.draw(st.integers(1, 4)))
            wanted = expected(known, prefix, after, delimiter)
            assert found == wanted, (known, prefix, after, delimiter, found, wanted)
        grid.database.close()


def make_key(grid: Driver, path: str) -> None:
    """Create a folder that is marked as a key."""
    grid.make(path, parents=True)
    attributes = Attributes(metadata={MARK: "1"})
    grid.once(set_attributes=SetAttributes(path=path, attributes=attributes))


def tree_keys(grid: Driver) -> set[str]:
    found: set[str] = set()
    folders = ["/"]
    while folders:
        folder = folders.pop()
        for node in grid.namespace.list_folder(folder, "", 1000).nodes:
            if node.kind == NODE_KIND_FILE:
                found.add(node.path)
            else:
                folders.append(node.path)
                if MARK in node.attributes.metadata:
                    found.add(f"{node.path}/")
    return found


class Pages(NamespaceTestCase):
    def steps(self, **request: str) -> int:
        """Return the number of SQL statements needed for a page of two entries."""
        statements: list[str] = []
        self.grid.database.set_trace_callback(statements.append)
        page = page_of(self.grid, ListKeys(limit=2, **request))
        self.grid.database.set_trace_callback(None)
        self.assertEqual(len(page.nodes) + len(page.groups), 2)
        return len(statements)

    def test_cost(self) -> None:
        """The cost of a page does not depend on how many keys it skips."""
        self.grid.make("/b/a/x/y", parents=True)
        self.grid.make("/b/b")
        for number in range(600):
            self.grid.put(f"/b/a/x/y/{number}")
            self.grid.put(f"/b/a-{number}")
        for request in (
            {"prefix": "/b/", "delimiter": "/", "after": "/b/a-98"},
            {"prefix": "/b/", "delimiter": "-"},
            {"prefix": "/b/a/x/y/5"},
            {"prefix": "/", "after": "/b/a-5"},
        ):
            self.assertLess(self.steps(**request), 25, request)

    def test_folders_without_keys(self) -> None:
        """Folders that contain no keys are not listed, and one page examines a bounded number of
        them.
        """
        self.patch(keys_module, "MAX_SKIPPED_FOLDERS", 50)
        self.grid.does(raise_level=journal.RaiseLevel(level=LATEST))
        for number in range(120):
            self.grid.make(f"/b/a/{number:03d}", parents=True)
        make_key(self.grid, "/b/a/200")
        self.grid.put("/b/z")
        statements: list[str] = []
        self.grid.database.set_trace_callback(statements.append)
        page = page_of(self.grid, ListKeys(prefix="/b/", delimiter="/"))
        self.grid.database.set_trace_callback(None)
        self.assertEqual((page.groups, len(page.nodes)), ([], 0))
        self.assertLess(len(statements), 120)
        self.assertEqual(listed(self.grid, "/b/", "", "/", 10), ["/b/a/", "/b/z"])
        self.assertEqual(listed(self.grid, "/b/", "", "", 10), ["/b/a/200/", "/b/z"])

    def test_long_prefix(self) -> None:
        """A prefix longer than any valid name does not add to the cost of a listing."""
        statements: list[str] = []
        self.grid.database.set_trace_callback(statements.append)
        page_of(self.grid, ListKeys(prefix=f"/{'-' * 2000}"))
        self.grid.database.set_trace_callback(None)
        self.assertLess(len(statements), 300)

    def test_no_prefix(self) -> None:
        """An empty prefix is rejected, since keys and prefixes start with a slash."""
        self.assertRaises(InvalidRequest, page_of, self.grid, ListKeys())

    def test_group_that_is_a_key(self) -> None:
        """A common prefix is listed once, even if one of its keys ends with the delimiter."""
        for path in ("/a", "/a-b", "/ab", "/b"):
            self.grid.put(path)
        page = page_of(self.grid, ListKeys(prefix="/", delimiter="a"))
        self.assertEqual((page.groups, [one.path for one in page.nodes]), (["/a"], ["/b"]))

    def test_long(self) -> None:
        """A page ends early if it would not fit in a frame."""
        self.patch(keys_module, "PAGE_BYTES", 1000)
        for number in range(10):
            self.grid.put(f"/{number}{'x' * 200}")
        self.assertEqual(len(listed(self.grid, "/", "", "", 10)), 10)
        self.assertEqual(len(page_of(self.grid, ListKeys(prefix="/")).nodes), 2)

    def test_permissions(self) -> None:
        """A client sees only the keys that it may read and the prefixes that lead to them."""
        self.grid.does(raise_level=journal.RaiseLevel(level=LATEST))
        for folder in ("/b/ann/x", "/b/ann-2", "/b/bob"):
            self.grid.make(folder, parents=True)
            self.grid.put(f"{folder}/f")
        self.grid.put("/b/f")
        for folder in ("/b/ann", "/b/ann-2"):
            self.grid.once(set_grant=SetGrant(path=folder, who="ann", right=RIGHT_READ))
        page = page_of(self.grid, ListKeys(prefix="/"), "ann")
        self.assertEqual([one.path for one in page.nodes], ["/b/ann-2/f", "/b/ann/x/f"])
        page = page_of(self.grid, ListKeys(prefix="/b/", delimiter="/"), "ann")
        self.assertEqual((page.groups, len(page.nodes)), (["/b/ann-2/", "/b/ann/"], 0))
        for name, prefix in (("ann", "/b/bob"), ("ann", "/b/f"), ("bob", "/")):
            self.assertEqual(page_of(self.grid, ListKeys(prefix=prefix), name), Keys())
