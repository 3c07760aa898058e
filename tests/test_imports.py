"""Which part of the house may import which: the arrows point down."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

import filegrid
from filegrid import client

ROOT = Path(filegrid.__file__).parent

_WORDS = {"errors", "levels", "model", "protocol/wire"}
"""What all parts speak with."""
_RIM = _WORDS | {"", "disk", "formats", "net", "protocol", "revocations", "runtime"}
_RIM |= {"lru", "trace", "twisted"}
"""What a part needs that meets the world; "" is the package itself, which knows its release."""
_NODE = _RIM | {
    "ballot",
    "client_config",
    "config",
    "datafolder",
    "election",
    "monitoring",
    "node",
    "options",
}
_NODE |= {"tickets"}
"""What each service is made of."""

ALLOWED: dict[str, set[str]] = {
    "errors": {"protocol/wire"},
    "levels": {"errors", "protocol/wire"},
    "formats": {"levels"},
    "tickets": {"errors", "levels", "protocol/wire"},
    "model": {"errors", "paths", "protocol/wire"},
    "paths": {"errors"},
    "protocol": _WORDS | {""},
    "protocol/wire": set(),
    "election": {"errors", "protocol/wire"},
    "page": {"errors"},
    "text_file": {"errors"},
    "schema": {"errors", "model", "text_file"},
    "client_config": {"errors", "model", "schema"},
    "config": {"client_config", "errors", "model", "schema"},
    "keys": {"model"},
    "lru": set(),
    "revocations": {"errors", "lru", "model", "protocol/wire"},
    "known_heads": set(),
    "runtime": {
        "known_heads",
        "model",
        "monitoring",
        "revocations",
        "twisted",
    },  # Twisted's interfaces
    "trace": {"protocol/wire"},
    "descriptors": {"errors", "model"},
    "direct": {"runtime"},
    "disk": {"descriptors", "direct", "errors", "runtime"},
    "hashing": {"errors", "model", "runtime"},
    "backup": {"errors", "formats", "page", "protocol/wire"},
    "datafolder": {"disk", "errors", "formats", "model", "runtime"},
    "ballot": {"datafolder", "disk", "election", "errors", "formats", "protocol/wire", "runtime"},
    "measure": set(),
    "net": _RIM
    | {"ballot", "datafolder", "descriptors", "election", "hashing", "monitoring"}
    | {"page", "text_file"},
    "pid_file": set(),
    "service_log": {"errors", "trace", "twisted"},
    "requirements": {"errors"},
    "start": {"", "descriptors", "errors", "model", "requirements", "service_log", "twisted"},
    "options": {"config", "errors", "pid_file", "twisted"},
    "monitor": _WORDS | {"", "config", "http", "monitoring", "net", "runtime", "twisted"},
    "node": _WORDS | {"config", "known_heads", "monitor", "net", "runtime", "start", "twisted"},
    "head/state": _WORDS | {"backup", "election", "formats", "revocations", "tickets"},
    "head/log": _RIM | {"datafolder", "election", "head/state"},
    "head/worker": {"net", "protocol/wire"},
    "head/servers": _RIM | {"config", "election", "head/state", "head/worker"},
    "head/healing": _RIM | {"config", "head/servers", "head/state", "head/worker"},
    "head/recovery": _RIM
    | {"backup", "datafolder", "head/log", "head/servers", "head/state", "head/worker"},
    "head": _NODE
    | {"head/healing", "head/log", "head/recovery", "head/servers", "head/state", "keys"}
    | {"head/worker", "requirements"},
    "chunk": _NODE | {"hashing", "page"},
    "health": _NODE,
    "client": _RIM
    | {
        "backup",
        "client/sync",
        "client_config",
        "config",
        "hashing",
        "keys",
        "known_heads",
        "measure",
        "monitoring",
    },
    "client/sync": _WORDS | {"client", "disk", "net", "runtime", "twisted"},
    "fsspec": {"client", "client_config", "errors"},
    "http": {"errors", "model", "monitoring", "runtime", "trace", "twisted"},
    "monitoring": {"protocol/wire", "trace", "twisted"},
    "gateway": _NODE | {"client", "gateway/page", "gateway/s3", "http", "keys", "monitoring"},
    "gateway/page": _WORDS
    | {"client", "gateway", "gateway/s3", "http", "keys", "monitoring", "net", "twisted"},
    "gateway/s3": _WORDS | {"client", "gateway", "http", "runtime", "twisted"},
    "mount": _WORDS | {"client", "lru", "net", "runtime", "twisted"},
    "simulation": _NODE
    | {"chunk", "client", "head", "head/log", "head/servers", "head/state", "health"}
    | {"known_heads", "monitoring", "mount", "simulation/checkers"},
    "simulation/checkers": _NODE
    | {"chunk", "client", "head", "head/recovery", "head/servers", "head/state", "simulation"},
    "": {"client", "errors"},
}
"""For each folder and each module beside them what it may import; the command may import all."""

PURE = (
    "head/servers/placement.py",
    "head/servers/liveness.py",
    "head/servers/redundancy.py",
    "chunk/format.py",
    "chunk/inventory.py",
    "health/judge.py",
    "health/damping.py",
    "gateway/s3/chunked.py",
    "gateway/s3/signature.py",
)
"""In folders that know Twisted, these never do."""

ACYCLIC = ("simulation",)
"""The packages that are checked for import cycles."""


CLIENT_USERS = ("gateway", "mount", "fsspec", "client/sync")
"""The packages that reach the grid only through `filegrid.client.__all__`."""

SHARED_WITH_SYNC = {"attributes", "comparing", "download", "local", "local_source", "local_target"}
SHARED_WITH_SYNC |= {"partial", "saving", "sync", "walking"}
"""Sync may also import these modules of the client, which handle local files and walk folders."""


def part_of(file: Path) -> str:
    """What the arrows know a file by: its folder, or the module itself where that is the root."""
    place = file.relative_to(ROOT)
    if (module := place.with_suffix("").as_posix()) == "head/worker":  # below head's subfolders
        return module
    return place.parent.as_posix() if len(place.parts) > 1 else place.stem.removeprefix("__init__")


def imported(file: Path) -> Iterator[str]:
    """The dotted names that it imports, wherever in it."""
    for node in ast.walk(ast.parse(file.read_text())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def parts(file: Path) -> Iterator[str]:
    """The parts of the house, or "twisted", that a file imports from."""
    for name in imported(file):
        first, *rest = name.split(".")
        if first == "twisted":
            yield first
        elif first == "filegrid":
            place = ROOT
            while rest and (place / rest[0]).is_dir():
                place /= rest.pop(0)
            module = place / f"{rest[0]}.py" if rest else place / "__init__.py"
            yield part_of(module if module.exists() else place / "__init__.py")


class Arrows(SynchronousTestCase):
    def test_allowed(self) -> None:
        """Each part imports only from those that it may; a new part has to say which."""
        for file in sorted(ROOT.rglob("*.py")):
            part = part_of(file)
            if part == "cli":
                continue
            self.assertIn(part, ALLOWED, f"{file}: say in ALLOWED what this part may import")
            excess = set(parts(file)) - ALLOWED[part] - {part}
            self.assertEqual(excess, set(), f"{file.relative_to(ROOT)} may not import these")

    def test_no_cycles(self) -> None:
        """No module imports itself through others, not even for types or inside a function."""
        files = {
            ".".join(file.relative_to(ROOT.parent).with_suffix("").parts): file
            for package in ACYCLIC
            for file in (ROOT / package).rglob("*.py")
        }
        files = {name.removesuffix(".__init__"): file for name, file in files.items()}
        graph = {
            module: {name if name in files else name.rpartition(".")[0] for name in imported(file)}
            for module, file in files.items()
        }
        try:
            TopologicalSorter(graph).prepare()
        except CycleError as error:
            self.fail(f"import cycle: {' <- '.join(error.args[1])}")

    def test_closed_client(self) -> None:
        """The client's users import only its public names, and make no requests of their own."""
        public = {f"filegrid.client.{name}" for name in client.__all__}
        found = []
        for package in CLIENT_USERS:
            shared = SHARED_WITH_SYNC if package == "client/sync" else set()
            for file in (ROOT / package).rglob("*.py"):
                names = [
                    name
                    for name in set(imported(file)) - public
                    if "_pb2" in name
                    or (name.startswith("filegrid.client.") and name.split(".")[2] not in shared)
                ]
                names += re.findall(r"client\.(?:access|context)\b", file.read_text())
                found += [f"{file.relative_to(ROOT)}: {name}" for name in names]
        self.assertEqual(found, [])

    def test_client_has_no_cycles(self) -> None:
        """The client has no import cycle. A public name counts as the module that defines it."""
        files = {
            ".".join(file.relative_to(ROOT.parent).with_suffix("").parts): file
            for file in (ROOT / "client").rglob("*.py")
        }
        origin = {f"filegrid.client.{name}": one for name, one in client._MODULE_OF.items()}
        origin.update({module: module for module in files})
        graph = {
            module: {origin.get(name, name.rpartition(".")[0]) for name in imported(file)}
            for module, file in files.items()
        }
        TopologicalSorter(graph).prepare()

    def test_pure_parts(self) -> None:
        """The pure parts of the services do not know Twisted's reactor."""
        for place in PURE:
            self.assertNotIn("twisted", set(parts(ROOT / place)), place)

    def test_no_global_reactor(self) -> None:
        """Nothing but the rim takes the global reactor, and that inside a function."""
        for file in ROOT.rglob("*.py"):
            for node in ast.parse(file.read_text()).body:
                if isinstance(node, ast.ImportFrom) and node.module == "twisted.internet":
                    names = [alias.name for alias in node.names]
                    self.assertNotIn("reactor", names, str(file))
