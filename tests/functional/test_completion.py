"""Tab and Enter in real shells: the command receives each name unchanged, and nothing else runs."""

from __future__ import annotations

import os
import pty
import select
import shlex
import shutil
import subprocess
import sys
import time
from pathlib import Path

from click.testing import CliRunner
from twisted.trial.unittest import SkipTest, SynchronousTestCase

from filegrid.cli import complete
from filegrid.cli.commands import completion

NAMES = [
    "a`mark`.txt",
    "bOuter$Inner.class",
    "c $(mark) ;mark& |mark <x >ran (y) #z",
    "d'it's' \"so\" \\ !! ~ {1,2} *?[x] é",
    "e=f:g@h'",
    'f\\"',
    "g$dir/'`mark`",
]
"""File names, each with a distinct first letter."""

TYPED = [
    *((f"stat {quote}/{name[0]}", f"/{name}") for name in NAMES[:-1] for quote in ("", "'", '"')),
    ("stat /e=f:", "/e=f:g@h'"),
    ("stat /g\t", "/g$dir/'`mark`"),
    ("stat /g\\$dir/'", "/g$dir/'`mark`"),
    ('stat "/g\t', "/g$dir/'`mark`"),
    ("sync . grid:/a", "grid:/a`mark`.txt"),
    ("put loc", "local `mark` $x"),
]
"""The keys before the last Tab, and the last argument that results."""

SCRIPT = """\
import runpy
script = runpy.run_path({file!r})["main"].__globals__
names = {{"/": {top!r} + ["g$dir/"], "/g$dir": ["'`mark`"]}}
script["list_grid"] = lambda _, folder, start: [n for n in names[folder] if n.startswith(start)]
script["PATIENCE_SECONDS"] = 30
script["main"]()
"""
"""The completion script, with a fixed listing instead of a grid."""

PROGRAMS = {
    "mark": ": >ran",
    "filegrid": 'for last; do :; done; printf "%s\\n" "$last" >>given',
}


class Shells(SynchronousTestCase):
    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir()
        (self.folder / "local `mark` $x").touch()
        (self.folder / "given").touch()
        for name, body in PROGRAMS.items():
            (self.folder / name).write_text(f"#!/bin/sh\n{body}\n")
            (self.folder / name).chmod(0o755)
        self.script = self.folder / "it's a \\\\ script.py"
        self.script.write_text(SCRIPT.format(file=complete.__file__, top=NAMES[:-1]))
        self.patch(complete, "__file__", str(self.script))

    def check(self, command: str, setup: str = "") -> None:
        shell, *flags = shlex.split(command)
        if shutil.which(shell) is None:
            raise SkipTest(f"{shell} is not installed")
        (self.folder / "rc").write_text(CliRunner().invoke(completion.completion, [shell]).output)
        terminal, inner = pty.openpty()
        self.addCleanup(os.close, terminal)
        process = subprocess.Popen(
            ["setsid", "--ctty", shell, *flags],
            cwd=self.folder,
            env={
                "PATH": f"{self.folder}:{os.environ['PATH']}",
                "HOME": str(self.folder),
                "LANG": "C.UTF-8",
                "TERM": "dumb",
            },
            stdin=inner,
            stdout=inner,
            stderr=inner,
        )
        os.close(inner)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        self.assertEqual(self.enter(terminal, f"{setup}source ./rc; filegrid ready"), "ready")
        for keys, wanted in TYPED:
            self.assertEqual(self.enter(terminal, f"filegrid {keys}\t"), wanted, keys)
        self.assertFalse((self.folder / "ran").exists())

    def enter(self, terminal: int, keys: str) -> str:
        """Type a line, and return the last argument that the command received."""
        given, screen = self.folder / "given", b""
        given.write_text("")
        os.write(terminal, f"{keys}\n".encode())
        deadline = time.monotonic() + 30
        while not (text := given.read_text()).endswith("\n"):
            self.assertLess(time.monotonic(), deadline, screen)
            if select.select([terminal], [], [], 0.01)[0]:
                screen += os.read(terminal, 4096)
        return text[:-1]

    def test_bash(self) -> None:
        self.check("bash --norc -i")

    def test_zsh(self) -> None:
        self.check("zsh -f -i", "autoload compinit; compinit -u -D; ")

    def test_fish(self) -> None:
        self.check("fish --no-config -i")

    def test_saved_bash_function(self) -> None:
        """The function of release 0.2.0 cannot quote $ and backticks, so it gets no such names."""
        command = [sys.executable, self.script, "filegrid sync . grid:/", ":"]
        found = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        self.assertEqual(found.splitlines(), ["", *(f"/{name}" for name in NAMES[3:6])])
