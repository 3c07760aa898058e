"""Options of the file commands are applied or rejected in every branch."""

from __future__ import annotations

import json

from tests.cli.commands.test_files import CommandCase


class Options(CommandCase):
    def test_conflicting_flags(self):
        self.assertEqual(self.result("find", "/", "-0", "--json")[0], 2)
        self.assertEqual(self.result("drain", "chunk-1", "--wait", "--dry-run")[0], 2)

    def test_checksum_of_one_file(self):
        local = self.local("f", b"same")
        self.do("put", local, "/f")
        commands = [("put", local, "/f", "--checksum"), ("get", "/f", local, "--checksum")]
        for command in commands:
            self.do(*command)
        self.assertEqual(self.fails(*commands[0], "--type", "text/plain")[0], 4)
        local.write_bytes(b"else")
        for command in commands:
            self.assertEqual(self.fails(*command)[0], 4)

    def test_sources_of_one_name(self):
        """``--force`` replaces existing files in the target, but never one source with another."""
        self.do("mkdir", "/a", "/b", "/c")
        self.put("/a/f", b"a"), self.put("/b/f", b"b")
        for command in ("mv", "cp"):
            self.assertEqual(self.fails(command, "--force", "/a/f", "/b/f", "/c")[0], 4)
        self.assertEqual(self.do("ls", "/c"), "")

    def test_sync(self):
        self.do("mkdir", "/d")
        self.put("/d/extra", b"extra")
        options = ["--delete", "--update", "--backup-dir", "grid:/old", "-v", "--json"]
        for limit, wanted in ((0, 1), (1, 0)):
            code, out, err = self.result(
                "sync", self.folder, "grid:/d", *options, "--max-delete", limit
            )
            self.assertEqual((code, json.loads(out)["deleted"]), (wanted, limit))
        self.assertEqual((err, self.read("/old/extra")), ("delete extra\n", b"extra"))
