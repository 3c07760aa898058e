"""Tests for the file commands on a simulated grid."""

from __future__ import annotations

import io
import json
import os
import sys
from contextlib import redirect_stdout
from pathlib import Path
from typing import Any

import filegrid
from filegrid.cli.main import run
from filegrid.client.blocking import Grid
from filegrid.client.grid import GridClient
from filegrid.errors import InvalidPath, NoSuchPath
from filegrid.model import Role
from tests.client.blocking import BlockingCase
from tests.grid.case import CHUNK, content


class CommandCase(BlockingCase):
    """Base class for tests that run commands against a simulated grid.

    :ivar asked: the timeout that each command connected with.
    """

    role = Role.CLIENT
    """The role of the certificate that the commands use."""

    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(1)  # until the heads agree on their features
        self.folder = Path(self.mktemp())
        self.folder.mkdir()
        self.config = self.folder / "grid.toml"
        self.config.write_text("")
        self.asked: list[float | None] = []
        self.patch(filegrid, "connect", self.connect)

    def connect(self, config: object = None, *, timeout_seconds: float | None = None) -> Grid:
        self.asked.append(timeout_seconds)
        name = f"command-{len(self.asked)}"
        return Grid(self.new_client(name, timeout_seconds or 30, self.role), self.runner)

    def result(self, *arguments: object, stdin: bytes = b"") -> tuple[int, bytes, str]:
        """Run a command, and return its exit code, standard output and standard error."""
        out, err = io.TextIOWrapper(io.BytesIO(), "utf-8"), io.StringIO()
        self.patch(sys, "stdout", out)
        self.patch(sys, "stderr", err)
        self.patch(sys, "stdin", io.TextIOWrapper(io.BytesIO(stdin)))
        code = run(["--grid", str(self.config), *map(str, arguments)])
        out.flush()
        printed = out.buffer.getvalue()
        return code, printed, err.getvalue()

    def do(self, *arguments: object, stdin: bytes = b"") -> str:
        """Run a command that must succeed without warnings, and return its standard output."""
        code, out, err = self.result(*arguments, stdin=stdin)
        self.assertEqual((code, err), (0, ""))
        return out.decode()

    def json(self, *arguments: object) -> Any:
        return json.loads(self.do(*arguments, "--json"))

    def fails(self, *arguments: object) -> tuple[int, str]:
        """Run a command that must print one error line, and return its exit code and that line."""
        code, out, err = self.result(*arguments)
        self.assertEqual((out, err.count("\n")), (b"", 1))
        return code, err.rstrip("\n")

    def local(self, name: str, data: bytes) -> Path:
        path = self.folder / name
        path.write_bytes(data)
        return path


class Transfers(CommandCase):
    def test_foreign_name(self) -> None:
        """A name that is not UTF-8 survives the upload and download of a single file."""
        local = self.local(os.fsdecode(b"caf\xe9"), b"x")
        self.do("put", local, "/")
        self.assertEqual(self.do("ls", "/"), "caf\u201bE9\n")
        local.unlink()
        self.do("get", "/caf\u201bE9", self.folder)
        self.assertEqual(local.read_bytes(), b"x")

    def test_link_to_foreign_name(self) -> None:
        """A link target that is not UTF-8 can be printed as JSON."""
        (self.folder / "links").mkdir()
        target = os.fsdecode(b"caf\xe9")
        (self.folder / "links" / "link").symlink_to(target)
        self.do("put", "-r", self.folder / "links", "/links")
        (entry,) = self.json("ls", "/links")
        self.assertEqual(entry["target"], target)

    def test_put_and_get(self) -> None:
        """``put`` and ``get`` round-trip a file, and replace nothing without ``--force``."""
        data = content(2 * CHUNK + 1)
        local = self.local("f", data)
        self.do("put", local, "/f", "--replication", "2")
        self.assertEqual(self.blocking.stat("/f").replication, 2)
        code, _, err = self.result("put", local, "/many", "--replication", "9")
        self.assertEqual(code, 0)
        self.assertIn("9 replicas were requested, but the grid has only 5 usable", err)
        back = self.folder / "back"
        self.do("get", "/f", back)
        self.assertEqual(back.read_bytes(), data)
        self.assertEqual(self.fails("put", local, "/f")[0], 4)
        self.assertEqual(self.fails("get", "/f", back)[0], 4)
        local.write_bytes(b"new")
        self.do("put", "--force", local, "/f")
        self.do("get", "--force", "/f", back)
        self.assertEqual(back.read_bytes(), b"new")

    def test_into_folders(self) -> None:
        """If the target is a folder, the file is stored in it under its own name."""
        self.do("mkdir", "/d")
        local = self.local("f", b"data")
        self.do("put", local, "/d")
        self.do("put", local, "/", "--force")
        self.assertEqual(self.do("ls", "-R"), "/:\nd\nf\n\n/d:\nf\n")
        target = self.folder / "target"
        target.mkdir()
        self.do("get", "/d/f", target)
        self.assertEqual((target / "f").read_bytes(), b"data")

    def test_streams(self) -> None:
        """A dash means standard input or standard output."""
        self.do("put", "-", "/f", stdin=b"piped \xff")
        self.assertEqual(self.result("get", "/f", "-"), (0, b"piped \xff", ""))
        code, _, err = self.result("put", "-", "/f", stdin=b"again")
        self.assertEqual((code, err.count("\n")), (4, 1))
        self.do("put", "-", "/f", "--force", stdin=b"again")
        self.assertEqual(self.do("cat", "/f"), "again")

    def test_file_called_dash(self) -> None:
        """``./-`` is an ordinary file, not a standard stream."""
        before = Path.cwd()
        self.config = self.config.absolute()
        os.chdir(self.folder)
        self.addCleanup(os.chdir, before)
        dash = Path("-")
        dash.write_bytes(b"file")
        self.do("put", "./-", "/f", stdin=b"stream")
        self.assertEqual(self.do("cat", "/f"), "file")
        dash.unlink()
        self.assertEqual(self.do("get", "/f", "./-"), "")
        self.assertEqual(dash.read_bytes(), b"file")
        digest = ("digest", "--chunk-bytes", CHUNK)
        self.assertEqual(self.do(*digest, "./-"), self.do(*digest, "-", stdin=b"file"))

    def test_folders(self) -> None:
        """``-r`` uploads and downloads a folder, and continues after a file fails."""
        source = self.folder / "source"
        (source / "sub").mkdir(parents=True)
        (source / "sub" / "f").write_bytes(b"1")
        (source / "g").write_bytes(b"2")
        os.mkfifo(source / "pipe")
        code, out, err = self.result("put", "-r", source, "/copy")
        self.assertEqual((code, out, err.count("\n")), (1, b"", 1))
        self.assertIn("pipe", err)
        self.do("get", "-r", "/copy", self.folder / "back")
        self.assertEqual((self.folder / "back" / "sub" / "f").read_bytes(), b"1")
        (self.folder / "back" / "g").write_bytes(b"3")
        code, line = self.fails("get", "-r", "/copy", self.folder / "back")
        self.assertEqual((code, "back/g" in line), (4, True))
        self.do("get", "-r", "/copy", self.folder / "back", "--force")
        (source / "pipe").unlink()
        self.do("put", "-r", source, "/copy")
        self.assertEqual(self.fails("put", source, "/x")[0], 1)
        self.assertIn("-r", self.fails("get", "/copy", self.folder / "x")[1])

    def test_several(self) -> None:
        """As with cp, several sources are stored in the target folder under their own names."""
        sources = [self.local(name, name.encode()) for name in ("a.jpg", "b.jpg")]
        (self.folder / "sub").mkdir()
        (self.folder / "sub" / "a.jpg").write_bytes(b"another")
        self.assertEqual(self.fails("put", *sources, "/p")[0], 3)
        self.do("mkdir", "/p", "/q")
        self.do("put", *sources, "/p")
        self.assertEqual(self.fails("put", *sources, "/p/a.jpg")[0], 1)
        code, line = self.fails("put", *sources, self.folder / "sub", "/p")
        self.assertEqual((code, "-r" in line), (1, True))
        code, line = self.fails("put", *sources, self.folder / "sub" / "a.jpg", "/q")
        self.assertEqual((code, "sub/a.jpg" in line), (4, True))
        self.do("put", "-r", *sources, self.folder / "sub", "/p")
        self.assertEqual(self.do("ls", "-R", "/p"), "/p:\na.jpg\nb.jpg\nsub\n\n/p/sub:\na.jpg\n")
        self.assertEqual(self.fails("put", "-", sources[0], "/p")[0], 2)

        back = self.folder / "back"
        self.assertEqual(self.fails("get", "/p/a.jpg", "/p/b.jpg", back)[0], 3)
        back.mkdir()
        code, line = self.fails("get", "/p/a.jpg", "/p/sub", back)
        self.assertEqual((code, "-r" in line), (1, True))
        self.do("get", "-r", "/p/a.jpg", "/p/b.jpg", "/p/sub", back)
        found = {path.name: path.read_bytes() for path in back.rglob("*.jpg")}
        self.assertEqual((len(found), found["b.jpg"]), (2, b"b.jpg"))
        self.assertEqual((back / "sub" / "a.jpg").read_bytes(), b"another")
        code, line = self.fails("get", "/p/a.jpg", "/p/sub/a.jpg", back)
        self.assertEqual((code, "/p/sub/a.jpg" in line), (4, True))
        self.assertEqual(self.result("get", "/p/a.jpg", "/p/b.jpg", "-")[1], b"a.jpgb.jpg")

    def test_attributes(self) -> None:
        """Mode, modification time, content type and metadata are stored and shown, and ``get``
        restores the mode.
        """
        local = self.local("f", b"x")
        local.chmod(0o640)
        os.utime(local, ns=(0, 1_500_000_000_250_000_000))
        self.do("put", local, "/f", "--type", "text/plain", "--meta", "a=1=2", "--meta", "b=")
        self.do("put", "-", "/piped", "--type", "a/b", stdin=b"x")
        found = self.json("stat", "/f")
        self.assertEqual((found["mode"], found["modified"]), (0o640, 1_500_000_000.25))
        self.assertEqual(
            (found["content_type"], found["metadata"]), ("text/plain", {"a": "1=2", "b": ""})
        )
        self.assertGreater(found["mtime"], found["modified"])
        self.assertEqual(self.json("ls", "/f")[0]["mode"], 0o640)
        for text in ("-rw-r-----", "text/plain", "a=1=2"):
            self.assertIn(text, self.do("stat", "/f"))
        piped = self.json("stat", "/piped")
        self.assertEqual((piped["content_type"], piped["mode"], piped["md5"]), ("a/b", None, None))
        (self.folder / "d").mkdir(mode=0o750)
        (self.folder / "d" / "link").symlink_to("../f")
        self.assertIn(
            "outside the uploaded folder", self.result("put", "-r", self.folder / "d", "/d")[2]
        )
        lines = self.do("ls", "-l").splitlines()
        self.assertEqual([line.split()[0] for line in lines], ["drwxr-x---", "-rw-r-----", "-"])
        self.assertEqual(len({line.index(":") for line in lines}), 1)
        self.assertIn("link -> ../f", self.do("ls", "-l", "/d"))
        self.assertEqual(self.do("cat", "/d/link"), "x")
        mask = os.umask(0o027)
        self.addCleanup(os.umask, mask)
        back = self.folder / "back"
        self.do("get", "/f", back)
        self.assertEqual(back.stat().st_mode & 0o777, 0o640)
        for wrong in (
            ["--meta", "a"],
            ["--meta", "=a"],
            ["-r", self.folder / "d", "--type", "a/b"],
        ):
            self.assertEqual(self.fails("put", local, *wrong, "/x")[0], 2)
        self.assertEqual(self.fails("put", local, "/x", "--meta", f"a={'x' * 9000}")[0], 2)

    def test_missing(self) -> None:
        """A missing local or grid path is named in the error, with exit code 3."""
        for arguments in (
            ("put", self.folder / "no-such", "/f"),
            ("get", "/no-such", self.folder / "f"),
            ("put", self.local("f", b""), "/no-such/f"),
        ):
            code, line = self.fails(*arguments)
            self.assertEqual(code, 3)
            self.assertIn("no-such", line)

    def test_timeout(self) -> None:
        """``--timeout`` limits how long a command waits for the grid."""
        for machine in self.grid.chunk_servers:
            machine.kill()
        begun = self.grid.clock.seconds()
        code, line = self.fails("put", self.local("f", b"x"), "/f", "--timeout", "3")
        self.assertEqual((code, self.asked), (5, [3.0]))
        self.assertLess(self.grid.clock.seconds() - begun, 10)
        self.assertIn("chunk servers", line)


class Names(CommandCase):
    def setUp(self) -> None:
        super().setUp()
        self.do("mkdir", "-p", "/d/e")
        self.put("/d/f", b"12345")
        self.put("/d/bell\a", b"")

    def test_ls(self) -> None:
        """``ls`` sorts names and escapes control characters."""
        self.assertEqual(self.do("ls", "/d"), "bell\\x07\ne\nf\n")
        self.assertEqual(self.do("ls", "/d/f"), "/d/f\n")
        self.assertEqual(self.do("ls", "-R", "/d"), "/d:\nbell\\x07\ne\nf\n\n/d/e:\n")
        lines = self.do("ls", "-l", "/d").splitlines()
        self.assertTrue(lines[1].startswith("d "))
        self.assertRegex(lines[2], r"^-  3 +5 \d{4}-\d\d-\d\d \d\d:\d\d:\d\d f$")
        self.assertIn(" 5 bytes ", self.do("ls", "-lh", "/d"))

    def test_ls_ignores_timeout(self) -> None:
        """`ls` gives the same output and exit code with and without a shared option."""
        paths = ("/d", "/d/", "/d/f", "/d/f/g", "/none", "//", "d", "--grid")
        for words in ([], ["/d", "/d"], *([path] for path in paths)):
            self.assertEqual(self.result("ls", *words), self.result("ls", "--timeout", 30, *words))

    def test_removed_meanwhile(self) -> None:
        """Listings and walks continue if a folder is removed before they reach it."""
        self.do("mkdir", "/d/e/x", "/d/z")
        real = GridClient.list_page

        async def list_page(client: GridClient, path: str, after: str = "") -> Any:
            found = await real(client, path, after)
            if path == "/d":
                await self.client.remove("/d/e", recursive=True)
            return found

        self.patch(GridClient, "list_page", list_page)
        self.assertEqual(self.do("ls", "-R", "/d"), "/d:\nbell\\x07\ne\nf\nz\n\n/d/z:\n")
        self.run_(self.client.mkdir("/d/e"))
        self.assertEqual([one.name for one in self.blocking.walk("/d")], ["bell\a", "e", "f", "z"])
        self.run_(self.client.mkdir("/d/e"))

        async def walked() -> list[str]:
            return [one.name async for one in self.client.walk("/d")]

        self.assertEqual(self.run_(walked()), ["bell\a", "e", "f", "z"])
        self.assertRaises(NoSuchPath, list, self.blocking.walk("/d/e"))

    def test_ls_json(self) -> None:
        """``ls --json`` prints a list of objects with unescaped names."""
        listed = self.json("ls", "/d")
        self.assertEqual([one["path"] for one in listed], ["/d/bell\a", "/d/e", "/d/f"])
        self.assertEqual((listed[2]["kind"], listed[2]["size"]), ("file", 5))
        self.assertEqual(len(self.json("ls", "-R")), 4)
        self.assertEqual([one["name"] for one in self.json("ls", "/d/f")], ["f"])

    def test_stat(self) -> None:
        """``stat`` describes a file, and with ``--json`` gives the location of each replica."""
        self.put("/two", content(CHUNK + 1))
        found = self.json("stat", "/two")
        stat = self.blocking.stat("/two")
        self.assertEqual((found["digest"], found["size"]), (stat.digest, CHUNK + 1))
        self.assertEqual([chunk["length"] for chunk in found["chunks"]], [CHUNK, 1])
        for replica in found["chunks"][0]["replicas"]:
            self.assertEqual(set(replica), {"server", "state", "file", "offset", "verified"})
            disk = self.grid.machine(replica["server"]).disk
            file = disk.open(f"/data/{replica['file']}")
            self.assertEqual(file.pread(CHUNK, replica["offset"]), content(CHUNK + 1)[:CHUNK])
        self.assertIn("digest", self.do("stat", "/two"))
        self.assertIn("folder", self.do("stat", "/d"))
        self.assertEqual(self.json("stat", "/d")["chunks"], [])

    def test_stat_of_a_server_that_is_away(self) -> None:
        """A replica on an unreachable server is shown as suspect, with no location."""
        holder = self.holders("/d/f")[0]
        self.grid.machine(holder).kill()
        replicas = self.json("stat", "/d/f")["chunks"][0]["replicas"]
        (away,) = [one for one in replicas if one["server"] == holder]
        self.assertEqual((away["state"], away["file"], away["offset"]), ("suspect", None, None))

    def test_cat(self) -> None:
        """``cat`` prints a file or a range of it."""
        self.assertEqual(self.do("cat", "/d/f"), "12345")
        self.assertEqual(self.do("cat", "/d/f", "--offset", "1", "--length", "2"), "23")
        self.assertEqual(self.fails("cat", "/d")[0], 1)

    def test_mkdir(self) -> None:
        """``mkdir`` creates folders, creates parents with ``-p``, and continues after an existing
        folder.
        """
        self.assertEqual(self.fails("mkdir", "/x/y")[0], 3)
        code, _, err = self.result("mkdir", "/d", "/new")
        self.assertEqual((code, err.count("\n")), (4, 1))
        self.do("mkdir", "-p", "/d", "/x/y", "/new/")
        self.assertEqual(self.do("ls"), "d\nnew\nx\n")

    def test_mv(self) -> None:
        """``mv`` renames or moves into a folder, and replaces a file only with ``--force``."""
        self.do("mv", "/d/f", "/d/e")
        self.put("/g", b"other")
        self.assertEqual(self.fails("mv", "/g", "/d/e/f")[0], 4)
        self.do("mv", "--force", "/g", "/d/e/f")
        self.assertEqual(self.read("/d/e/f"), b"other")
        self.do("mv", "/d", "/moved")
        self.assertEqual(self.do("ls"), "moved\n")
        self.assertEqual(self.fails("mv", "/nothing", "/x")[0], 3)

    def test_mv_several(self) -> None:
        """``mv`` moves several sources into a folder, and continues after a missing one."""
        self.put("/g", b"other")
        self.assertEqual(self.fails("mv", "/d", "/g", "/x")[0], 3)
        self.assertEqual(self.fails("mv", "/d/f", "/d", "/g")[0], 1)
        self.do("mkdir", "/x")
        self.assertEqual(self.fails("mv", "/d", "/nothing", "/g", "/x")[0], 3)
        self.assertEqual(self.do("ls", "/x"), "d\ng\n")

    def test_rm(self) -> None:
        """``rm`` removes files, removes folders with ``-r``, and continues after a missing path."""
        self.assertEqual(self.fails("rm", "/d")[0], 1)
        code, _, err = self.result("rm", "/nothing", "/d/f")
        self.assertEqual((code, err), (3, "filegrid: /nothing: no such file or folder\n"))
        self.do("rm", "-r", "--now", "/d")
        self.assertEqual(self.do("ls"), "")

    def test_du(self) -> None:
        """``du`` counts bytes and files recursively."""
        self.put("/d/e/g", bytes(100))
        self.assertEqual(self.do("du"), "105\t3 files\t/\n")
        self.assertEqual(self.do("du", "-h"), "105 bytes\t3 files\t/\n")
        self.assertEqual(
            self.json("du", "/d/e"), {"path": "/d/e", "bytes": 100, "files": 1, "folders": 0}
        )

    def test_relative_paths(self) -> None:
        """A relative or malformed grid path is a usage error."""
        for arguments in (("ls", "d"), ("rm", "/ok", "d"), ("mv", "/d", "e"), ("cat", "/a//b")):
            self.assertEqual(self.fails(*arguments)[0], 2)


class Deep(CommandCase):
    """Paths that exceed the length limit because a folder was moved deeper into the tree."""

    def setUp(self) -> None:
        super().setUp()
        deep = "/a" + f"/{'l' * 250}" * 10
        self.blocking.mkdir(deep, parents=True)
        self.put(f"{deep}/f", b"reached")
        below = "/d" + f"/{'m' * 250}" * 7
        self.blocking.mkdir(below, parents=True)
        self.blocking.rename("/a", f"{below}/a")
        self.file = f"{below}{deep}/f"
        self.assertGreater(len(self.file), 4096)

    def test_walks_go_on(self) -> None:
        """Overlong paths can still be listed, counted and read."""
        self.assertIn("\nf\n", self.do("ls", "-R", "/"))
        self.assertEqual(self.json("ls", "-R")[-1]["path"], self.file)
        self.assertEqual(self.json("du")["files"], 1)
        self.assertEqual(self.do("cat", self.file), "reached")
        self.assertEqual(self.json("stat", self.file)["size"], 7)
        self.assertEqual(self.result("fsck", self.file)[0], 0)

    def test_nothing_is_made_there(self) -> None:
        """No file can be created at an overlong path, and moving an ancestor up shortens the
        existing paths.
        """
        self.assertRaises(InvalidPath, self.blocking.write_bytes, f"{self.file}-2", b"")
        self.blocking.rename("/d/" + "m" * 250, "/e")
        self.assertEqual(len(self.json("ls", "-R", "/d")), 0)
        found = self.json("ls", "-R", "/e")[-1]["path"]
        self.assertEqual(self.blocking.read_bytes(found), b"reached")


class Readme(CommandCase):
    def test_python(self) -> None:
        """The Python example in the README runs unmodified."""
        readme = Path(__file__).parents[3] / "README.md"
        example = readme.read_text().partition("```python\n")[2].partition("```")[0]
        self.assertIn("filegrid.connect", example)
        self.local("report.pdf", content(1000))
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(self.folder)
        printed = io.StringIO()
        with redirect_stdout(printed):
            exec(compile(example, str(readme), "exec"), {})
        self.assertIn("/report.pdf 1000\n", printed.getvalue())


class Digests(CommandCase):
    def test_digest(self) -> None:
        """``digest`` of a local file equals the digest that the grid reports for it."""
        data = content(2 * CHUNK + 1)
        self.put("/f", data)
        local = self.local("f", data)
        expected = self.blocking.stat("/f").digest
        self.config.write_text(
            f'[grid]\nid = "g"\nheads = ["h:1"]\nchunk_bytes = {CHUNK}\n'
            '[tls]\ncertificate = "c"\nauthority = "a"\n'
        )
        self.assertEqual(self.do("digest", local), expected + "\n")
        self.assertEqual(self.do("digest", "-", stdin=data), expected + "\n")
        found = self.json("digest", local, "--chunk-bytes", CHUNK)
        self.assertEqual((found["digest"], found["size"]), (expected, len(data)))
        self.assertNotEqual(self.do("digest", local, "--chunk-bytes", CHUNK // 4), expected + "\n")
        self.assertEqual(self.fails("digest", self.folder / "missing")[0], 3)

    def test_without_a_configuration(self) -> None:
        """``digest`` works without a configuration file, using the default chunk size."""
        self.patch(os, "environ", {"HOME": str(self.folder)})
        back = Path.cwd()
        self.addCleanup(os.chdir, back)
        local = self.local("f", b"short").resolve()
        empty = self.folder / "empty"
        empty.mkdir()
        os.chdir(empty)
        out = io.TextIOWrapper(io.BytesIO(), "utf-8")
        self.patch(sys, "stdout", out)
        self.assertEqual(run(["digest", str(local)]), 0)


class Condition(CommandCase):
    def test_status(self) -> None:
        """``status`` summarizes the grid, and ``--json`` includes the documented keys."""
        self.put("/f", content(CHUNK))
        self.grid.advance(5)
        status = self.json("status")
        self.assertEqual((status["leader"], status["files"], status["bytes"]), ("head-1", 1, CHUNK))
        promised = {"total", "healthy", "under_replicated", "missing", "corrupt", "repairing"}
        self.assertLessEqual(promised | {"short", "in_one_rack"}, set(status["chunks"]))
        self.assertEqual((status["condition"], status["because"]), ("green", []))
        promised = {"name", "address", "rack", "state", "capacity_bytes", "free_bytes", "chunks"}
        promised |= {"cpu_percent", "network_bytes_per_second"}
        for server in status["chunk_servers"]:
            self.assertLessEqual(promised, set(server))
        shown = self.do("status")
        for text in ("head-1", "chunk-5", "dc1/r1", "1 healthy"):
            self.assertIn(text, shown)

    def test_status_without_leader(self) -> None:
        """Without a leader, ``leader`` is null and the exit code is 5. Warnings go to standard
        error.
        """
        from filegrid.client.admin import operations as module
        from filegrid.client.admin.status import status_document
        from filegrid.protocol.wire import head_pb2

        def leaderless(status: head_pb2.Status) -> dict[str, Any]:
            status.leader = ""
            status.warnings.append("the certificate of head-1 expires in 3 days")
            return status_document(status)

        self.patch(module, "status_document", leaderless)
        code, out, err = self.result("status", "--json")
        self.assertEqual((code, json.loads(out)["leader"]), (5, None))
        self.assertIn("warning: the certificate of head-1", err)
        self.assertEqual(self.result("status")[0], 5)

    def test_fsck(self) -> None:
        """``fsck`` exits with 0 on a healthy grid; on corruption it names the file and exits with
        6.
        """
        self.put("/f", content(CHUNK))
        self.assertIn("no problems found", self.do("fsck"))
        well = self.json("fsck", "/f", "--verify")
        self.assertEqual((well["ok"], well["checked_replicas"], well["corrupt"]), (True, 3, []))
        self.flip("/f", self.holders("/f")[0])
        code, out, err = self.result("fsck", "--verify", "--json")
        found = json.loads(out)
        self.assertEqual((code, err, found["ok"]), (6, "", False))
        self.assertEqual([one["path"] for one in found["corrupt"]], ["/f"])
        self.grid.advance(5)
        self.until_healthy(30)
        self.flip("/f", self.holders("/f")[0])
        code, out, _ = self.result("fsck", "--verify")
        self.assertEqual(code, 6)
        self.assertIn("/f: chunk 0 is corrupt", out.decode())

    def test_fsck_under_replicated(self) -> None:
        """``fsck`` exits with 1 if chunks are only under-replicated."""
        self.put("/f", b"x", replication=5)
        self.grid.machine("chunk-1").kill()
        self.grid.advance(8)
        code, out, _ = self.result("fsck")
        self.assertEqual(code, 1)
        self.assertIn("/f: chunk 0 is under-replicated", out.decode())
        self.assertEqual(self.fails("fsck", "/nothing")[0], 3)


class Copying(CommandCase):
    def test_cp(self) -> None:
        """``cp`` copies to a path or into a folder, and replaces nothing without ``--force``."""
        self.put("/f", b"1", metadata={"k": "v"})
        self.put("/g", b"2")
        self.do("mkdir", "/d")
        self.do("cp", "/f", "/new")
        self.do("cp", "/f", "/g", "/d")
        self.assertEqual(
            (self.read("/new"), self.read("/d/f"), self.read("/d/g")), (b"1", b"1", b"2")
        )
        self.assertEqual(self.json("stat", "/d/f")["metadata"], {"k": "v"})
        self.assertEqual(self.fails("cp", "/f", "/g")[0], 4)
        self.assertEqual(self.fails("cp", "/f", "/f")[0], 4)
        self.assertEqual(self.fails("cp", "/f", "/g", "/new")[0], 1)
        self.assertEqual(self.fails("cp", "/no", "/d")[0], 3)
        self.do("cp", "--force", "/f", "/g")
        self.assertEqual(self.read("/g"), b"1")

    def test_folders(self) -> None:
        """``cp -r`` copies folders, and one failed source does not stop the others."""
        self.do("mkdir", "-p", "/d/e")
        self.put("/d/e/f", b"1")
        self.put("/f", b"2")
        self.assertIn("-r", self.fails("cp", "/d", "/new")[1])
        self.do("mkdir", "/both")
        code, _, errors = self.result("cp", "/d", "/f", "/no", "/both")
        self.assertEqual((code, errors.count("\n")), (1, 2))
        self.assertEqual(self.read("/both/f"), b"2")
        self.do("cp", "-r", "/d", "/new")
        self.do("cp", "-r", "/d", "/f", "/new")
        self.assertEqual(self.read("/new/d/e/f"), b"1")
        self.assertEqual(self.read("/new/f"), b"2")
        self.assertIn("into itself", self.fails("cp", "-r", "/d", "/d/e")[1])
