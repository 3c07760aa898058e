"""Check that the reference matches the code's settings, commands and JSON output.

With FILEGRID_WRITE_REFERENCE=1, as set by ``make reference``, this test rewrites docs/reference.md
and the shell completion data.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any, TypeAlias

from filegrid.cli import complete
from filegrid.cli.app import cli
from filegrid.cli.commands.completion import describe_commands
from filegrid.cli.reference import reference
from filegrid.model import Role
from tests.cli.commands.test_files import CommandCase
from tests.grid.case import CHUNK

DOCUMENT = Path(__file__).parents[2] / "docs" / "reference.md"

FOR_SHELLS = Path(complete.__file__).with_name("commands.json")

Shape: TypeAlias = "dict[str, Shape] | list[Shape] | set[str]"

COMMANDS = (
    *("status", "stat /photos/cat", "ls /photos", "du /photos", "fsck", "trash ls"),
    *("policy ls", "quota ls", "explain /photos/cat", "whatif --down chunk-4", "events"),
)

_OPENING = """
## JSON output

With `--json`, each of these commands prints one JSON document. The listings show the type of each
key, and `...` stands for further entries of the same form.
"""

_NAMES = {str: "string", int: "integer", float: "number", bool: "boolean"}


def shape(value: Any) -> Shape:
    """Return the shape of a JSON value: its keys and the types of their values."""
    if isinstance(value, dict):
        return {key: shape(one) for key, one in value.items()}
    if isinstance(value, list):
        return [merged([shape(one) for one in value])] if value else []
    return {"null" if value is None else _NAMES[type(value)]}


def merged(shapes: list[Shape]) -> Shape:
    """Return the union of several shapes, such as those of a list's entries."""
    first, *others = shapes
    for other in others:
        if isinstance(first, dict) and isinstance(other, dict):
            keys = dict.fromkeys([*first, *other])
            first = {
                key: merged([one[key] for one in (first, other) if key in one]) for key in keys
            }
        elif isinstance(first, list) and isinstance(other, list):
            first = [merged([*first, *other])] if first or other else []
        elif isinstance(first, set) and isinstance(other, set):
            first = first | other
        elif isinstance(first, set):  # prefer an object or list to null
            first = other
    return first


def drawn(found: Shape, indent: str = "") -> str:
    """Format a shape as JSON, with type names in place of values."""
    deeper = indent + "  "
    if isinstance(found, dict):
        if not found:
            return "{...}"
        lines = [f'{deeper}"{key}": {drawn(one, deeper)}' for key, one in found.items()]
        return "{\n" + ",\n".join(lines) + f"\n{indent}}}"
    if isinstance(found, list):
        return f"[{drawn(found[0], indent)}, ...]" if found else "[...]"
    return " or ".join(sorted(found, key=lambda name: (name == "null", name)))


class Reference(CommandCase):
    maxDiff = None
    role = Role.OPERATOR
    health = 3

    def printed(self, command: str) -> Shape:
        """Return the shape of a command's JSON output, ignoring its exit code."""
        _, out, _ = self.result(*command.split(), "--json")
        return shape(json.loads(out))

    def shapes(self) -> dict[str, Shape]:
        """Return each command's output shape, merged from a healthy and a degraded grid."""
        self.do("mkdir", "/photos")
        local = self.local("cat.jpg", b"cat")
        for name in ("cat", "dog"):
            self.do("put", local, f"/photos/{name}", "--replication", 5)
        self.do("rm", "/photos/dog")
        policy = ("--replication", 3, "--spread", "host", "--trash-seconds", 60)
        self.do("policy", "set", "/photos", *policy)
        self.do("quota", "set", "/photos", "--files", 10, "--bytes", "1G")
        well = {command: self.printed(command) for command in COMMANDS}
        for number in (1, 2, 3):
            self.grid.machine(f"chunk-{number}").kill()
        self.grid.advance(60)
        shapes = {command: merged([well[command], self.printed(command)]) for command in COMMANDS}
        digest = self.json("digest", local, "--chunk-bytes", CHUNK)
        return {**shapes, "digest cat.jpg": shape(digest)}

    def test_reference(self) -> None:
        """docs/reference.md is up to date; `make reference` regenerates it."""
        pieces = [reference(), _OPENING]
        for command, found in self.shapes().items():
            pieces.append(f"### {command} --json\n\n```\n{drawn(found)}\n```\n")
        text = "\n".join(pieces)
        commands = json.dumps(describe_commands(cli), indent=1) + "\n"
        for file, wanted in ((DOCUMENT, text), (FOR_SHELLS, commands)):
            if os.environ.get("FILEGRID_WRITE_REFERENCE"):
                file.write_text(wanted)
            self.assertEqual(file.read_text(), wanted, "out of date: run 'make reference'")
