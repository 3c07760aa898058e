"""Tests for uploading and downloading whole folders."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

from filegrid.client import namespace
from filegrid.client.local.target import LocalTarget
from filegrid.client.transfer_report import Usage
from filegrid.client.tree import TransferReport, download_folder, upload_folder, upload_into, usage
from filegrid.errors import (
    AlreadyExists,
    GridError,
    IntegrityError,
    InvalidPath,
    NoSpace,
    NoSuchPath,
    NotAFolder,
    OutcomeUnknown,
    SourceChanged,
    Unavailable,
)
from tests.grid.case import CHUNK, GridCase, content


class TreeCase(GridCase):
    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(1)  # until the heads agree on their features
        self.local = Path(self.mktemp())
        self.local.mkdir()
        self.expected = self.moved = 0
        self.failed: list[GridError] = []
        self.kept = 0
        self.noted: list[str] = []
        self.report = TransferReport(
            expected=self.expect,
            moved=self.move,
            failed=self.failed.append,
            kept=self.keep,
            noted=self.noted.append,
        )

    def expect(self, size: int) -> None:
        self.expected += size

    def move(self, size: int) -> None:
        self.moved += size

    def keep(self, size: int) -> None:
        self.kept += size

    def forget(self) -> None:
        self.expected = self.moved = self.kept = 0
        self.failed.clear()

    def names_failed(self) -> list[str]:
        return sorted(Path(error.subject).name for error in self.failed)

    def trashed(self) -> list[str]:
        async def names() -> list[str]:
            return [one.path async for one in self.client.list_trash()]

        return self.run_(names())

    def upload(self, path: str, *, overwrite: bool = False, **choices: bool) -> None:
        self.run_(
            upload_folder(
                self.client,
                self.local,
                path,
                replication=None,
                overwrite=overwrite,
                report=self.report,
                **choices,
            )
        )

    def download(
        self, path: str, target: Path, *, overwrite: bool = False, checksum: bool = False
    ) -> None:
        self.run_(
            download_folder(
                self.client,
                path,
                target,
                overwrite=overwrite,
                report=self.report,
                checksum=checksum,
            )
        )


def files_below(folder: Path) -> dict[str, bytes | None]:
    return {
        str(path.relative_to(folder)): path.read_bytes() if path.is_file() else None
        for path in folder.rglob("*")
    }


def looks(folder: Path) -> dict[str, tuple[str, int, str]]:
    """Return the type and mode, modification time and link target of a folder and everything below
    it.
    """
    found = {}
    for path in (folder, *folder.rglob("*")):
        info = path.lstat()
        leads = str(path.readlink()) if path.is_symlink() else ""
        name = str(path.relative_to(folder))
        found[name] = (stat.filemode(info.st_mode), info.st_mtime_ns, leads)
    return found


class Twins(TreeCase):
    """Round trips of permissions, modification times and symbolic links."""

    def fill(self) -> None:
        (self.local / "shut").mkdir()
        (self.local / "shut" / "secret").write_bytes(b"secret")
        (self.local / "shut" / "secret").chmod(0o600)
        (self.local / "large").write_bytes(content(2 * CHUNK))
        (self.local / "large").chmod(0o751)
        (self.local / "inside").symlink_to("shut/secret")
        (self.local / "dangling").symlink_to("no/such\udcff")
        (self.local / "outside").symlink_to("/etc/hostname")
        (self.local / "empty").mkdir(mode=0o700)
        for number, path in enumerate([*self.local.rglob("*"), self.local]):
            times = (0, 1_000_000_000_123_456_789 + number)
            os.utime(path, ns=times, follow_symlinks=False)
        (self.local / "shut").chmod(0o500)
        self.addCleanup((self.local / "shut").chmod, 0o700)

    def test_there_and_back(self) -> None:
        """A downloaded tree has the attributes of the uploaded one, including read-only folders."""
        self.fill()
        self.upload("/copy")
        back = Path(self.mktemp())
        self.download("/copy", back)
        self.addCleanup((back / "shut").chmod, 0o700)
        self.assertEqual(self.failed, [])
        self.assertEqual(looks(back), looks(self.local))
        self.assertEqual(files_below(back), files_below(self.local))
        self.assertIn("outside the uploaded folder", *self.noted)
        found = self.run_(self.client.stat("/copy/inside"))
        self.assertEqual((found.kind, found.target, found.size), ("link", "shut/secret", 0))
        self.forget()
        before = self.run_(self.client.stat("/copy"))
        self.upload("/copy", overwrite=True)
        self.download("/copy", back, overwrite=True)
        self.assertEqual((self.moved, self.failed, self.trashed()), (0, [], []))
        self.assertEqual(self.run_(self.client.stat("/copy")), before)

    def test_changed_alone(self) -> None:
        """Changed permissions, times and links are transferred without resending file contents."""
        self.fill()
        self.upload("/copy")
        back = Path(self.mktemp())
        self.download("/copy", back)
        self.addCleanup((back / "shut").chmod, 0o700)
        self.forget()
        (self.local / "shut" / "secret").chmod(0o640)
        os.utime(self.local / "large", ns=(0, 5))
        (self.local / "empty").chmod(0o750)
        (self.local / "inside").unlink()
        (self.local / "inside").symlink_to("large")
        self.upload("/copy")
        self.assertEqual((self.names_failed(), self.moved), (["inside"], 0))
        self.upload("/copy", overwrite=True)
        self.assertEqual((self.moved, self.trashed()), (0, ["/copy/inside"]))
        self.forget()
        self.download("/copy", back)  # changes no existing local file
        self.assertEqual(self.names_failed(), ["inside"])
        self.assertEqual((back / "shut" / "secret").stat().st_mode & 0o777, 0o600)
        self.download("/copy", back, overwrite=True)
        wanted, found = looks(self.local), looks(back)
        del wanted["."], found["."]  # an existing target keeps its attributes
        self.assertEqual(found, wanted)

    def test_checksum(self) -> None:
        """``checksum`` detects a changed file whose size and modification time are the same."""
        (self.local / "f").write_bytes(b"before")
        self.upload("/copy")
        info = (self.local / "f").stat()
        (self.local / "f").write_bytes(b"after!")
        os.utime(self.local / "f", ns=(0, info.st_mtime_ns))
        self.upload("/copy", overwrite=True)
        self.assertEqual(self.read("/copy/f"), b"before")
        self.upload("/copy", overwrite=True, checksum=True)
        self.assertEqual(self.read("/copy/f"), b"after!")
        back = Path(self.mktemp())
        self.download("/copy", back)
        (back / "f").write_bytes(b"other!")
        os.utime(back / "f", ns=(0, info.st_mtime_ns))
        self.download("/copy", back, overwrite=True)
        self.assertEqual((back / "f").read_bytes(), b"other!")
        self.download("/copy", back, overwrite=True, checksum=True)
        self.assertEqual((back / "f").read_bytes(), b"after!")

    def test_link_becomes_folder(self) -> None:
        """A downloaded link cannot redirect a later download outside the target folder."""
        outside = Path(self.mktemp()).absolute()
        outside.mkdir()
        (self.local / "x").symlink_to(outside)
        (self.local / "y").symlink_to(outside / "y")
        self.upload("/copy")
        back = Path(self.mktemp())
        self.download("/copy", back)
        self.assertTrue((back / "x").is_symlink())
        self.run_(self.client.remove("/copy", recursive=True))
        self.run_(self.client.mkdir("/copy/x", parents=True))
        self.put("/copy/x/file", b"theirs")
        self.put("/copy/y", b"theirs")
        self.download("/copy", back, overwrite=True)
        self.assertEqual(self.names_failed(), ["x"])
        self.assertEqual((files_below(outside), (back / "y").read_bytes()), ({}, b"theirs"))


class Trees(TreeCase):
    def fill(self) -> None:
        (self.local / "a" / "b").mkdir(parents=True)
        (self.local / "empty").mkdir()
        for number in range(40):
            (self.local / "a" / f"f{number}").write_bytes(content(number * 100, number))
        (self.local / "a" / "b" / "large").write_bytes(content(2 * CHUNK))
        (self.local / "\u00e9 \n").write_bytes(b"odd name")

    def test_pipe(self) -> None:
        """Downloading a small file to a named pipe writes into the pipe and does not replace it."""
        self.run_(self.client.write_bytes("/f", b"small"))
        pipe = self.local / "pipe"
        os.mkfifo(pipe)
        reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
        self.addCleanup(os.close, reader)
        self.run_(self.client.get("/f", pipe))
        self.assertEqual((os.read(reader, 10), pipe.is_fifo()), (b"small", True))

    def test_there_and_back(self) -> None:
        """A folder survives a round trip unchanged, and progress reports cover every byte."""
        self.fill()
        self.upload("/copy")
        self.assertEqual(self.expected, self.moved)
        self.assertEqual(
            self.moved, sum(len(one or b"") for one in files_below(self.local).values())
        )
        back = Path(self.mktemp())
        self.download("/copy", back)
        self.assertEqual(files_below(back), files_below(self.local))
        self.assertEqual(self.failed, [])
        total = self.run_(usage(self.client, "/copy"))
        self.assertEqual((total.files, total.folders), (42, 3))
        self.assertEqual(self.run_(usage(self.client, "/copy/a/f3")).bytes, 300)

    def test_far_away(self) -> None:
        """Folders are transferred concurrently: 60 one-file folders take fewer than 40 round
        trips.
        """
        for number in range(60):
            (self.local / f"d{number}").mkdir()
            (self.local / f"d{number}" / "f").write_bytes(content(100, number))
        for machine in self.grid.machines:
            for way in (("client-1", machine.name), (machine.name, "client-1")):
                self.grid.network.conditions(*way).latency_seconds = 0.01
        begun = self.grid.clock.seconds()
        self.upload("/copy")
        self.assertLess(self.grid.clock.seconds() - begun, 40 * 0.02)
        begun = self.grid.clock.seconds()
        self.download("/copy", Path(self.mktemp()))
        self.assertLess(self.grid.clock.seconds() - begun, 40 * 0.02)

    def test_into_the_root(self) -> None:
        """A folder can be uploaded to the grid's root and downloaded from it."""
        self.fill()
        self.upload("/")
        back = Path(self.mktemp())
        self.download("/", back)
        self.assertEqual(files_below(back), files_below(self.local))

    def test_up_again(self) -> None:
        """A repeated upload skips identical files, and replaces changed ones only with
        ``overwrite``.
        """
        self.fill()
        self.upload("/copy")
        self.forget()
        (self.local / "new").write_bytes(b"new")
        changed = {
            "f3": b"longer" * 100,
            "f4": content(400, seed=0),
            "b/large": content(2 * CHUNK, 2),
        }
        for name, data in changed.items():
            (self.local / "a" / name).write_bytes(data)
        self.upload("/copy")
        self.assertEqual((self.names_failed(), self.moved), (["f3", "f4", "large"], 3))
        self.assertEqual({type(error) for error in self.failed}, {AlreadyExists})
        self.assertEqual(self.read("/copy/new"), b"new")
        self.assertEqual(self.trashed(), [])
        self.forget()
        self.upload("/copy", overwrite=True)
        self.assertEqual((self.failed, self.moved), ([], sum(map(len, changed.values()))))
        self.assertEqual(self.moved + self.kept, self.expected)
        self.assertEqual(sorted(self.trashed()), ["/copy/a/b/large", "/copy/a/f3", "/copy/a/f4"])
        self.download("/copy", back := Path(self.mktemp()))
        self.assertEqual(files_below(back), files_below(self.local))

    def test_down_again(self) -> None:
        """A repeated download skips identical files, and replaces changed ones only with
        ``overwrite``.
        """
        self.fill()
        self.upload("/copy")
        self.download("/copy", back := Path(self.mktemp()))
        changed = [back / "a" / "f5", back / "a" / "b" / "large"]
        for path in changed:
            path.write_bytes(content(path.stat().st_size, seed=0))
        (back / "a" / "f6").unlink()
        self.forget()
        self.download("/copy", back)
        self.assertEqual((self.names_failed(), self.moved), (["f5", "large"], 600))
        self.assertEqual(changed[0].read_bytes(), content(500, seed=0))
        self.forget()
        self.download("/copy", back, overwrite=True)
        self.assertEqual((self.failed, self.moved), ([], 500 + 2 * CHUNK))
        self.assertEqual(files_below(back), files_below(self.local))

    def test_other_replication(self) -> None:
        """A file with the same contents is replaced if a different replication factor is
        requested.
        """
        (self.local / "f").write_bytes(b"same")
        self.upload("/copy")
        for asked, expected in ((3, 3), (2, 2)):
            self.run_(
                upload_folder(
                    self.client,
                    self.local,
                    "/copy",
                    replication=asked,
                    overwrite=True,
                    report=self.report,
                )
            )
            self.assertEqual(self.run_(self.client.stat("/copy/f")).replication, expected)
        self.assertEqual((self.kept, self.trashed()), (4, ["/copy/f"]))

    def test_large_folder(self) -> None:
        """Unchanged files are skipped in a folder whose listing has several pages and extra
        entries.
        """
        self.patch(namespace, "LIST_PAGE", 10)
        self.fill()
        self.upload("/copy")
        for name in ("a", "f10x", "zz"):
            self.put(f"/copy/a/{name}", b"only there")
        self.forget()
        self.upload("/copy", overwrite=True)
        self.assertEqual((self.failed, self.moved, self.trashed()), ([], 0, []))

    def test_names(self) -> None:
        """Names that are not UTF-8 are escaped in the grid and restored on download."""
        for name in (b"f\xff", b"d\xff/f", b"d/\xfe", b"d/good"):
            path = Path(os.fsdecode(os.fsencode(self.local) + b"/" + name))
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(b"x")
        self.upload("/copy")
        self.assertEqual(self.read("/copy/d\u201bFF/f"), b"x")
        back = Path(self.mktemp())
        self.download("/copy", back)
        self.assertEqual((self.failed, files_below(back)), ([], files_below(self.local)))

    def test_long_paths(self) -> None:
        """A file whose path would be too long fails with InvalidPath, and the others are
        uploaded.
        """
        for name in ("a" * 100, "f"):
            (self.local / name).write_bytes(b"x")
        folder = 16 * f"/{'d' * 250}"
        self.run_(self.client.mkdir(folder, parents=True))
        self.upload(folder)
        self.assertEqual([type(error) for error in self.failed], [InvalidPath])
        self.assertEqual(self.read(f"{folder}/f"), b"x")

    def test_unfinished(self) -> None:
        """Partial files left by a killed download are not uploaded."""
        LocalTarget(self.local / "f", overwrite=False, token="0123abcd")
        (self.local / ".f.filegrid-part-no").write_bytes(b"no such")
        self.assertEqual(len(files_below(self.local)), 2)
        self.upload("/copy")
        found = self.run_(self.client.list_page("/copy"))[0]
        self.assertEqual([entry.name for entry in found], [".f.filegrid-part-no"])

    def test_grows_meanwhile(self) -> None:
        """A growing file is stored as it was when the upload began, with a notice; a rewritten file
        is rejected.
        """
        log = self.local / "log"
        log.write_bytes(before := content(2 * CHUNK + 100))
        told: list[str] = []

        def put(path: str, moved: Callable[[int], None]) -> None:
            self.run_(self.client.put(log, path, moved=moved, noted=told.append))

        def write(where: int) -> None:
            with log.open("r+b") as file:
                file.seek(where, os.SEEK_END)
                file.write(b"more")

        put("/log", lambda _: write(0))
        self.assertEqual(self.read("/log"), before)
        self.assertIn(f"its first {len(before)} bytes", *told)
        self.assertGreater(log.stat().st_size, len(before))

        def rewrite(_: int) -> None:
            write(-log.stat().st_size)
            write(0)

        with self.assertRaises(SourceChanged):
            put("/rewritten", rewrite)
        self.assertRaises(NoSuchPath, self.read, "/rewritten")

    def test_links_lead_nowhere(self) -> None:
        """Nothing is written through links inside the target, because they may have come from the
        grid.
        """
        outside = self.local / "outside"
        outside.mkdir()
        (outside / "file").write_bytes(b"mine")
        target = self.local / "target"
        target.mkdir()
        (target / "folder").symlink_to("../outside")
        (target / "link").symlink_to("../outside/file")
        (target / "large").symlink_to("../outside/file")
        self.run_(self.client.mkdir("/d/folder", parents=True))
        self.put("/d/folder/file", b"theirs")
        self.put("/d/link", b"theirs")
        self.put("/d/large", content(CHUNK))
        self.download("/d", target)
        self.assertEqual(self.names_failed(), ["folder", "large", "link"])
        self.forget()
        self.download("/d", target, overwrite=True)
        self.assertEqual(self.names_failed(), ["folder"])
        self.assertEqual((target / "link").read_bytes(), b"theirs")
        self.assertEqual(files_below(outside), {"file": b"mine"})

    def test_left_out(self) -> None:
        """When links are followed, broken links and links to folders are reported and skipped.
        Pipes always are.
        """
        (self.local / "real").write_bytes(b"real")
        (self.local / "link").symlink_to("real")
        (self.local / "broken").symlink_to("nowhere")
        (self.local / "loop").symlink_to(".")
        os.mkfifo(self.local / "pipe")
        counted: list[Usage] = []
        self.report = replace(self.report, counted=counted.append)
        self.upload("/copy", follow=True)
        self.assertEqual(self.names_failed(), ["broken", "loop", "pipe"])
        self.assertEqual(counted, [Usage(files=2, bytes=8)])
        self.assertEqual(self.run_(self.client.stat("/copy/link")).kind, "file")
        self.forget()
        self.upload("/links")
        self.assertEqual(self.names_failed(), ["pipe"])
        self.assertEqual(self.read("/links/link"), b"real")
        self.run_(self.client.append("/links/link", b"ly"))
        self.assertEqual(self.read("/links/real"), b"really")

    def test_sources_that_cannot_be_looked_at(self) -> None:
        """A source that cannot be examined does not keep the other sources from being uploaded."""
        (self.local / "good").write_bytes(b"good")
        sources = [self.local / ("long" * 100), self.local / "good"]
        self.run_(
            upload_into(
                self.client,
                sources,
                "/",
                recursive=False,
                replication=None,
                overwrite=False,
                report=self.report,
            )
        )
        self.assertEqual([error.subject for error in self.failed], [str(sources[0])])
        self.assertEqual(self.read("/good"), b"good")

    def test_over_a_file(self) -> None:
        """A folder does not replace a file, in either direction."""
        self.put("/f", b"x")
        with self.assertRaises(NotAFolder):
            self.upload("/f")
        (self.local / "sub").mkdir()
        self.upload("/copy")
        target = Path(self.mktemp())
        target.mkdir()
        (target / "sub").write_bytes(b"a file")
        self.download("/copy", target)
        self.assertIn("sub", str(self.failed[0]))

    def test_one_damaged_file(self) -> None:
        """A corrupt file is reported, and the other files are downloaded."""
        self.put("/good", b"good")
        self.put("/bad", b"bad")
        for server in self.holders("/bad"):
            self.flip("/bad", server, offset=0)
        target = Path(self.mktemp())
        self.download("/", target)
        self.assertEqual(files_below(target), {"good": b"good"})
        self.assertEqual([type(error) for error in self.failed], [IntegrityError])

    def test_folder_removed_meanwhile(self) -> None:
        """A folder that is removed during a download is reported, and the rest is downloaded."""
        for folder in "abc":
            self.run_(self.client.mkdir(f"/d/{folder}", parents=True))
            self.put(f"/d/{folder}/f", content(100))
        real = self.client.list_contents

        async def list_contents(path: str, after: str = "") -> Any:
            found = await real(path, after)
            if path == "/d":
                await self.client.remove("/d/b", recursive=True)
            return found

        self.patch(self.client, "list_contents", list_contents)
        self.download("/d", self.local / "copy")
        self.assertEqual(sorted(files_below(self.local / "copy"))[-2:], ["c", "c/f"])
        self.assertEqual([type(error) for error in self.failed], [NoSuchPath])

    def test_full(self) -> None:
        """On a full grid, each file is reported by name, even if one response rejected a whole
        batch.
        """
        for machine in self.grid.chunk_servers:
            machine.disk.capacity_bytes = 2000
        for number in range(3):
            (self.local / f"small{number}").write_bytes(b"small")
        (self.local / "large").write_bytes(content(2 * CHUNK))
        self.client = self.new_client("client-2", timeout_seconds=2)
        self.upload("/copy")
        names = ["large", "small0", "small1", "small2"]
        self.assertEqual(
            sorted(error.subject for error in self.failed), [f"/copy/{n}" for n in names]
        )
        self.assertEqual({type(error) for error in self.failed}, {NoSpace})

    def test_grid_goes_away(self) -> None:
        """If the grid is unreachable, the upload stops instead of timing out on each file."""
        self.fill()
        self.client = self.new_client("client-2", timeout_seconds=2)
        self.upload("/copy")
        self.grid.head.kill()
        begun = self.grid.clock.seconds()
        with self.assertRaises((Unavailable, OutcomeUnknown)):
            self.upload("/copy", overwrite=True)
        self.assertLess(self.grid.clock.seconds() - begun, 10)
