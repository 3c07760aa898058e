"""Tests for access control: grants, and the permissions that each change requires."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from typing import Any

from filegrid.errors import (
    AlreadyExists,
    GridError,
    InvalidRequest,
    NoSuchPath,
    NotAFolder,
    NotPermitted,
    from_fault,
)
from filegrid.head.state.grants import MAX_GRANTS, NOBODY
from filegrid.head.state.namespace import Namespace
from filegrid.model import Right
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.protocol.wire.access_pb2 import AddKey
from tests.head.entries import NamespaceTestCase, publication


class RightsCase(NamespaceTestCase):
    """A namespace with folders /a/b/c and /z, a file in each folder, and no grants."""

    def setUp(self) -> None:
        super().setUp()
        self.raise_level()
        for path in ("/a/b/c", "/z"):
            self.grid.make(path, parents=True)
        for path in ("/a/f", "/a/b/f", "/a/b/c/f", "/z/f"):
            self.put("", path)

    def raise_level(self) -> None:
        self.grid.does(raise_level=journal.RaiseLevel(level=5))

    def asks(self, who: str, **change: Any) -> journal.Outcome:
        """Apply a change requested by `who`: "" means a head, and "operator" an operator."""
        if who:
            change["asked_by"] = journal.Asker(name=who, is_operator=who == "operator")
        return self.grid.once(**change)

    def grant(self, name: str, right: Right, path: str, by: str = "operator") -> journal.Outcome:
        change = wire.SetGrant(path=path, who=name, right=right.value)
        return self.asks(by, set_grant=change)

    def put(self, who: str, path: str, **more: Any) -> journal.Outcome:
        """Publish an empty file as `who`."""
        change = publication(path, self.grid.new_id(), (), **more)
        return self.asks(who, publish=change)

    def remove(self, who: str, path: str) -> journal.Outcome:
        return self.asks(who, remove=wire.Remove(path=path, recursive=True))

    def rename(self, who: str, source: str, target: str, **more: Any) -> journal.Outcome:
        return self.asks(who, rename=wire.Rename(source=source, target=target, **more))

    def done(self, outcome: journal.Outcome) -> None:
        self.assertNotEqual(outcome.WhichOneof("result"), "fault", outcome)

    def denied(self, outcome: journal.Outcome, path: str = "") -> str:
        """Assert that the change was denied, and return the error message."""
        self.refused(outcome, NotPermitted, path)
        return str(from_fault(outcome.fault))

    def listed(self) -> list[tuple[str, str, Right]]:
        found, _ = self.grid.namespace.seen_by(OPERATOR).list_grants("/", (0, ""), 1000)
        return [(one.who, one.path, one.right) for one in found]

    def sees(self, who: str, path: str) -> type[GridError] | None:
        """Return the type of error that `who` gets from a stat of `path`, or None."""
        try:
            self.grid.namespace.seen_by(journal.Asker(name=who)).stat(path)
        except GridError as error:
            return type(error)
        return None


OPERATOR = journal.Asker(name="operator", is_operator=True)


class Granting(RightsCase):
    def test_open_at_first(self) -> None:
        """With no grants, any client may do anything except create a grant."""
        self.assertTrue(self.grid.namespace.is_open)
        self.done(self.put("ann", "/a/new"))
        self.done(self.remove("ann", "/z"))
        self.assertIsNone(self.sees("ann", "/a/b/f"))
        self.denied(self.grant("ann", Right.MANAGE, "/", by="ann"), "/")

    def test_permission_levels(self) -> None:
        """Each permission includes the lower ones and none of the higher ones."""
        changes: tuple[Callable[[], journal.Outcome], ...] = (
            lambda: self.put("ann", "/a/b/c/f", replace=True),
            lambda: self.rename("ann", "/a/b/c/f", "/a/b/c/g"),
            lambda: self.asks("ann", set_attributes=wire.SetAttributes(path="/a/b/c/g")),
            lambda: self.remove("ann", "/a/b/c/g"),
        )
        self.grant("ann", Right.READ, "/a/b")
        self.denied(self.put("ann", "/a/b/c/new"), "/a/b/c/new")
        self.denied(self.asks("ann", make_folder=wire.MakeFolder(path="/a/b/new")), "/a/b/new")
        again = wire.MakeFolder(path="/a/b/c", parents=True)
        self.done(self.asks("ann", make_folder=again))
        self.grant("ann", Right.ADD, "/a/b")
        self.done(self.put("ann", "/a/b/c/new"))
        self.done(self.put("ann", "/a/b/c/other", replace=True))
        self.done(self.asks("ann", make_folder=wire.MakeFolder(path="/a/b/x/y", parents=True)))
        self.refused(self.put("ann", "/a/b/c/f"), AlreadyExists)
        for change in changes:
            self.denied(change())
        self.grant("ann", Right.CHANGE, "/a/b")
        for change in changes:
            self.done(change())
        self.denied(self.grant("bob", Right.READ, "/a/b", by="ann"), "/a/b")
        self.grant("ann", Right.MANAGE, "/a/b")
        self.done(self.grant("bob", Right.READ, "/a/b/c", by="ann"))
        self.denied(self.grant("bob", Right.READ, "/a", by="ann"), "/a")

    def test_add_up(self) -> None:
        """Grants on ancestors and grants to all users add to the grants on a folder."""
        self.grant("ann", Right.CHANGE, "/a")
        self.grant("ann", Right.READ, "/a/b")
        self.grant("*", Right.ADD, "/z")
        self.done(self.remove("ann", "/a/b/f"))
        self.done(self.put("ann", "/z/new"))
        self.done(self.put("bob", "/z/newer"))
        self.denied(self.remove("ann", "/z/f"), "/z/f")

    def test_the_granted_folder_itself(self) -> None:
        """Permission to change a folder's contents does not allow removing or renaming the
        folder.
        """
        self.grant("ann", Right.CHANGE, "/a/b")
        self.denied(self.remove("ann", "/a/b"), "/a/b")
        self.denied(self.rename("ann", "/a/b", "/a/x"), "/a/b")

    def test_both_ends_of_a_move(self) -> None:
        self.grant("ann", Right.CHANGE, "/a")
        self.grant("ann", Right.ADD, "/z")
        self.denied(self.rename("ann", "/a/f", "/z/g"), "/z/g")
        self.denied(self.rename("ann", "/z/f", "/a/g"), "/z/f")
        self.grant("ann", Right.CHANGE, "/z")
        self.done(self.rename("ann", "/a/f", "/z/g"))

    def test_copies(self) -> None:
        """A copy requires read permission on the source and add permission on the target; links
        cannot bypass this.
        """
        self.grant("ann", Right.READ, "/a/b")
        self.grant("ann", Right.ADD, "/z")
        self.done(self.copy("ann", "/a/b/f", "/z/copy"))
        self.refused(self.copy("ann", "/a/b/f/g/h", "/z/no"), NotAFolder, "/a/b/f")
        self.denied(self.copy("ann", "/a/b/f", "/z/f", replace=True), "/z/f")
        self.denied(self.copy("ann", "/a/b/f", "/a/b/copy"), "/a/b/copy")
        for number, target in enumerate(("../a/f", "../a/none", "../a", "../none")):
            link = f"/z/{number}"
            self.put("ann", link, attributes=wire.Attributes(link=target.encode()))
            self.denied(self.copy("ann", link, "/z/stolen"), link)
        self.put("ann", "/z/good", attributes=wire.Attributes(link=b"../a/b/c/f"))
        self.done(self.copy("ann", "/z/good", "/z/followed"))

    def copy(self, who: str, source: str, target: str, **more: Any) -> journal.Outcome:
        change = wire.CopyFile(target=target, content_id=self.grid.new_id(), **more)
        change.sources.add(path=source)
        return self.asks(who, copy_file=change)

    def test_error_names_who_can_grant(self) -> None:
        """The error names the path, the required permission and who can grant it. It names users
        only to a client that may read the path.
        """
        self.grant("bob", Right.MANAGE, "/a")
        self.grant("ann", Right.READ, "/a/b")
        told = self.denied(self.remove("ann", "/a/b/f"), "/a/b/f")
        self.assertIn("'change'", told)
        self.assertIn("bob, an operator", told)
        self.assertNotIn("bob", self.denied(self.remove("ann", "/a/f"), "/a/f"))

    def test_error_does_not_reveal_existence(self) -> None:
        """A permission error is the same whether or not the hidden path exists."""
        self.grant("ann", Right.READ, "/z")
        for there, not_there in (("/a/b/f", "/a/b/n"), ("/a/b/f", "/n/n/n"), ("/a/f/x", "/a/n")):
            told = []
            for path in (there, not_there):
                outcomes = (
                    self.put("ann", path, replace=True),
                    self.put("ann", path),
                    self.remove("ann", path),
                    self.rename("ann", path, "/z/x"),
                    self.rename("ann", "/z/f", path),
                    self.asks("ann", make_folder=wire.MakeFolder(path=path)),
                    self.asks("ann", set_attributes=wire.SetAttributes(path=path)),
                    self.grant("bob", Right.READ, path, by="ann"),
                )
                told.append([self.denied(one).replace(path, "") for one in outcomes])
                self.assertIs(self.sees("ann", path), NotPermitted)
            self.assertEqual(*told)

    def test_refused(self) -> None:
        """A grant requires an existing folder, a valid name and a known permission."""
        self.refused(self.grant("ann", Right.READ, "/a/f"), NotAFolder, "/a/f")
        self.refused(self.grant("ann", Right.READ, "/none"), NoSuchPath, "/none")
        self.refused(self.grant("ann", Right.NONE, "/a"), NoSuchPath, "/a")
        for name in ("", "a\nb", "x" * 256, "\0"):
            self.refused(self.grant(name, Right.READ, "/a"), InvalidRequest)
        unknown = wire.SetGrant(path="/a", who="ann")
        unknown.MergeFromString(b"\x18\x09")  # permission 9, which is unknown
        self.refused(self.asks("operator", set_grant=unknown), InvalidRequest)
        self.assertTrue(self.grid.namespace.is_open)

    def test_odd_names(self) -> None:
        """Names are compared exactly, and no character is special to the database."""
        odd = ["Ann", "ann ", "o'neill\"; --", "%", "łódź", "名前", "a/b", "..", "🗂"]
        for name in odd:
            self.done(self.grant(name, Right.READ, "/a/b"))
        for name in odd:
            self.assertIsNone(self.sees(name, "/a/b/f"), name)
        for name in ("ann", "ANN", "", "_", "lodz"):
            self.assertIs(self.sees(name, "/a/b/f"), NotPermitted, name)

    def test_grant_limit(self) -> None:
        """The number of grants per name is limited, but existing grants can be changed at the
        limit.
        """
        for number in range(MAX_GRANTS):
            self.grid.make(f"/z/{number}")
            self.done(self.grant("ann", Right.READ, f"/z/{number}"))
        self.refused(self.grant("ann", Right.READ, "/a"), InvalidRequest, "ann")
        self.done(self.grant("ann", Right.CHANGE, "/z/7"))
        self.done(self.grant("bob", Right.READ, "/a"))

    def test_later_grant_wins(self) -> None:
        """A later grant for the same name and folder replaces the earlier one; other grants
        coexist.
        """
        self.grant("ann", Right.MANAGE, "/a")
        self.grant("ann", Right.READ, "/a")
        self.grant("ann", Right.READ, "/z")
        self.assertEqual(self.listed(), [("ann", "/a", Right.READ), ("ann", "/z", Right.READ)])


class Moving(RightsCase):
    """A grant is attached to its folder, not to a path."""

    def test_renamed(self) -> None:
        self.grant("ann", Right.READ, "/a/b")
        self.rename("operator", "/a/b", "/z/b")
        self.grid.make("/a/b")
        self.assertEqual(self.listed(), [("ann", "/z/b", Right.READ)])
        self.assertIsNone(self.sees("ann", "/z/b/c/f"))
        self.assertIs(self.sees("ann", "/a/b"), NotPermitted)

    def test_removed_and_restored(self) -> None:
        self.grant("ann", Right.CHANGE, "/a/b")
        self.remove("operator", "/a/b")
        self.assertEqual(self.listed(), [])
        self.assertFalse(self.grid.namespace.is_open)
        self.assertIs(self.sees("ann", "/a/b/f"), NotPermitted)
        (thrown,), _ = self.grid.namespace.seen_by(journal.Asker(name="ann")).list_trash(0, 9)
        restore = wire.RestoreTrash(trash_id=thrown.id)
        self.denied(self.asks("ann", restore_trash=restore), "/a/b")  # its parent was /a
        self.done(self.asks("operator", restore_trash=restore))
        self.assertIsNone(self.sees("ann", "/a/b/f"))
        self.done(self.remove("ann", "/a/b/f"))

    def test_purged(self) -> None:
        """Purging the folder with the last grant leaves access control enabled."""
        self.grant("ann", Right.CHANGE, "/a/b")
        self.remove("operator", "/a")
        self.grid.now_ms += 10_000
        self.grid.purge()
        self.assertEqual(self.listed(), [(NOBODY, "/", Right.READ)])
        self.assertIs(self.sees("ann", "/z"), NotPermitted)

    def test_replaced_by_a_folder(self) -> None:
        """Replacing the empty folder with the last grant leaves access control enabled."""
        self.grid.make("/empty")
        self.grant("ann", Right.CHANGE, "/empty")
        self.done(self.rename("operator", "/a", "/empty", replace=True))
        self.assertEqual(self.listed(), [(NOBODY, "/", Right.READ)])
        self.assertIs(self.sees("ann", "/empty"), NotPermitted)

    def test_at_every_head(self) -> None:
        """Losing the last grant just after other grant changes gives the same state for any batch
        size.
        """
        self.grid.make("/empty")
        self.grant("ann", Right.READ, "/empty")
        self.rename("operator", "/z", "/empty", replace=True)
        self.grant("ann", Right.READ, "/a")
        self.remove("operator", "/a")
        self.grid.now_ms += 10_000
        self.done(self.grant(NOBODY, Right.NONE, "/"))
        self.grid.purge()
        self.assertEqual(self.listed(), [(NOBODY, "/", Right.READ)])
        database = sqlite3.connect(":memory:")
        self.addCleanup(database.close)
        Namespace(database).apply(self.grid.log)
        self.assertEqual(list(database.iterdump()), self.grid.dump())


class Revoking(RightsCase):
    def test_at_once(self) -> None:
        """A revocation applies to all later log entries, even within the same group."""
        self.grant("ann", Right.CHANGE, "/a")
        self.grant("bob", Right.CHANGE, "/z")
        changes: list[tuple[str, dict[str, Any]]] = [
            ("ann", {"remove": wire.Remove(path="/a/f")}),
            ("operator", {"set_grant": wire.SetGrant(path="/a", who="ann")}),
            ("ann", {"remove": wire.Remove(path="/a/b/f")}),
        ]
        first = len(self.grid.log) + 1
        group = []
        for number, (who, change) in enumerate(changes):
            command = journal.Command(
                client="ann",
                once=wire.Once(session=self.grid.session, sequence=number + 1),
                asked_by=journal.Asker(name=who, is_operator=who == "operator"),
                **change,
            )
            group.append(journal.Entry(epoch=1, index=first + number, command=command))
        before, revoked, after = self.grid.namespace.apply(group)
        self.done(before)
        self.done(revoked)
        self.denied(after, "/a/b/f")
        self.assertIs(self.sees("ann", "/a"), NotPermitted)

    def test_operators_open_a_grid(self) -> None:
        """Access control is disabled again only when an operator removes the last grant."""
        self.grant("ann", Right.MANAGE, "/a")
        self.done(self.grant("ann", Right.NONE, "/a", by="ann"))
        self.assertEqual(self.listed(), [(NOBODY, "/", Right.READ)])
        self.denied(self.put("ann", "/a/new"))
        self.done(self.grant(NOBODY, Right.NONE, "/"))
        self.assertTrue(self.grid.namespace.is_open)
        self.done(self.put("ann", "/a/new"))

    def test_operator_of_the_same_name(self) -> None:
        """An operator's access does not carry over to a key or client with the same name."""
        self.grant("ann", Right.READ, "/a")
        operator = journal.Asker(name="ann", is_operator=True)
        self.grid.namespace.seen_by(operator).list_grants("/z", (0, ""), 1000)
        self.assertIs(self.sees("ann", "/z/f"), NotPermitted)

    def test_reserved_name(self) -> None:
        """The reserved name that keeps access control enabled cannot be given to an access key."""
        key = AddKey(name=NOBODY, access_key="A" * 20, secret_key="s" * 40)
        self.refused(self.asks("operator", add_key=key), InvalidRequest)

    def test_operators_cannot_be_locked_out(self) -> None:
        """Operators may do everything, regardless of who has the manage permission."""
        self.grant("ann", Right.MANAGE, "/")
        self.grant("operator", Right.READ, "/")
        self.grant("ann", Right.NONE, "/", by="ann")
        self.done(self.grant("bob", Right.MANAGE, "/"))
        self.done(self.remove("operator", "/a"))


class Trash(RightsCase):
    def test_of_others(self) -> None:
        """Listing a trashed file requires read permission on its folder, and restoring it requires
        change permission. Its id reveals nothing to other users.
        """
        self.grant("ann", Right.CHANGE, "/a/b")
        self.grant("bob", Right.READ, "/a/b")
        self.grant("cid", Right.CHANGE, "/z")
        self.remove("ann", "/a/b/f")
        self.remove("cid", "/z/f")
        seen = {who: [one.path for one in self.trash(who)] for who in ("ann", "bob", "cid", "dan")}
        expected = {"ann": ["/a/b/f"], "bob": ["/a/b/f"], "cid": ["/z/f"], "dan": []}
        self.assertEqual(seen, expected)
        restore = wire.RestoreTrash(trash_id=self.trash("ann")[0].id, target="/z/mine")
        unknown = self.asks("cid", restore_trash=wire.RestoreTrash(trash_id=999_999))
        guessed = self.asks("cid", restore_trash=restore)
        self.refused(unknown, NoSuchPath, "999999")
        self.refused(guessed, NoSuchPath, str(restore.trash_id))
        self.assertEqual(guessed.fault.what, unknown.fault.what)
        self.denied(self.asks("bob", restore_trash=restore), "/a/b/f")
        self.denied(self.asks("ann", restore_trash=restore), "/z/mine")
        restore.target = ""
        self.done(self.asks("ann", restore_trash=restore))
        self.assertEqual(self.trash("ann"), [])

    def test_parent_trashed_later(self) -> None:
        """A trashed file is still listed under its original path after its folder is also
        trashed.
        """
        self.grant("ann", Right.READ, "/a")
        self.remove("operator", "/a/b/f")
        self.remove("operator", "/a/b")
        self.assertEqual([one.path for one in self.trash("ann")], ["/a/b", "/a/b/f"])
        self.assertEqual(self.trash("bob"), [])

    def test_trashed_before_first_grant(self) -> None:
        """Only operators see files trashed before the first grant, since their folder was not
        recorded.
        """
        self.remove("ann", "/a/f")
        self.grant("ann", Right.MANAGE, "/")
        self.assertEqual(self.trash("ann"), [])
        self.assertEqual([one.path for one in self.trash("operator")], ["/a/f"])

    def trash(self, who: str) -> list[Any]:
        asker = journal.Asker(name=who, is_operator=who == "operator")
        return self.grid.namespace.seen_by(asker).list_trash(0, 100)[0]


class Deciding(RightsCase):
    def test_heads_need_no_permission(self) -> None:
        """A change with no requester comes from a head and needs no permission."""
        self.grant("ann", Right.READ, "/z")
        self.done(self.put("", "/a/new"))
        self.done(self.asks("", set_policy=wire.SetPolicy(path="/a", replication=2)))

    def test_default_is_operator_only(self) -> None:
        """A change that declares no required permissions is restricted to operators."""
        self.grant("ann", Right.MANAGE, "/")
        policy = wire.SetPolicy(path="/a", replication=2)
        self.denied(self.asks("ann", set_policy=policy), "ann")
        self.done(self.asks("operator", set_policy=policy))
