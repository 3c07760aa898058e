"""The layering of the source: which package may import which, and no import cycles."""

from __future__ import annotations

import ast
import re
from functools import cache
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

import filegrid
from filegrid import client

ROOT = Path(filegrid.__file__).parent

VALUES = "errors levels model protocol/wire"
"""The value types, which do no I/O."""
IO = f"{VALUES} filegrid auth formats lru net plurals protocol runtime storage trace twisted"
"""The packages that code with I/O builds on; "filegrid" is the root, which has the version."""
SERVICE = f"{IO} config election monitoring service"
"""The packages that every service builds on."""

ALLOWED = {
    "filegrid": "client errors",
    "errors": "protocol/wire",
    "levels": "errors protocol/wire",
    "formats": "levels",
    "model": "errors paths protocol/wire",
    "paths": "errors",
    "lru": "",
    "plurals": "",
    "hashing": "errors model runtime",
    "trace": "protocol/wire",
    "runtime": "auth config model monitoring twisted",
    "start": "filegrid errors model service storage twisted",
    "auth": f"{VALUES} lru",
    "config": "errors model",
    "protocol": f"{VALUES} filegrid",
    "protocol/wire": "",
    "election": "errors protocol/wire",
    "storage": f"{VALUES} election formats runtime",
    "monitoring": "protocol/wire trace twisted",
    "http": "errors model monitoring runtime trace twisted",
    "net": f"{IO} config election hashing monitoring",
    "service": f"{IO} config http monitoring start",
    "head": f"{SERVICE} head/healing head/inline head/log head/recovery head/servers head/state "
    "head/worker",
    "head/state": f"{VALUES} auth election formats storage",
    "head/worker": "net protocol/wire",
    "head/log": f"{IO} election head/state",
    "head/servers": f"{IO} config election head/state head/worker",
    "head/healing": f"{IO} config head/servers head/state head/worker",
    "head/inline": f"{IO} config head/log head/servers head/state head/worker",
    "head/recovery": f"{IO} head/inline head/log head/servers head/state head/worker",
    "chunk": f"{SERVICE} hashing",
    "health": SERVICE,
    "client": f"{IO} client/core client/local client/rpc client/sync config hashing monitoring",
    "client/core": f"{IO} client monitoring",
    "client/rpc": f"{IO} client/core",
    "client/local": f"{IO} client client/core hashing",
    "client/sync": f"{VALUES} client client/core client/local net runtime storage twisted",
    "fsspec": "client config errors",
    "mount": f"{VALUES} client lru net runtime twisted",
    "gateway": f"{SERVICE} client gateway/page gateway/s3 http",
    "gateway/page": f"{VALUES} auth client gateway gateway/s3 http monitoring net twisted",
    "gateway/s3": f"{VALUES} client gateway http runtime twisted",
    "deploy": f"{SERVICE} chunk client client/rpc head/recovery start",
    "simulation": f"{SERVICE} chunk client client/rpc head head/log head/recovery head/servers "
    "head/state health",
}
"""The layers, and what each may import. A subpackage that is not listed belongs to its parent.
The command line may import everything, and nothing may import it."""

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
"""Modules that must not import Twisted, although their package does."""

CLIENT_USERS = ("gateway", "mount", "fsspec", "client/sync")
"""The packages that reach the grid only through `filegrid.client.__all__`."""

SHARED_WITH_SYNC = tuple(
    f"filegrid.client.{module}"
    for module in ("sync", "local", "core.attributes", "read.download", "transfer_report")
)
"""Sync may also import these modules of the client, which handle local files and walk folders."""

MODULES = {
    ".".join(file.relative_to(ROOT.parent).with_suffix("").parts).removesuffix(".__init__"): file
    for file in sorted(ROOT.rglob("*.py"))
}


@cache
def imported(file: Path) -> set[str]:
    """Return every dotted name that a file imports, including inside functions."""
    names: set[str] = set()
    for node in ast.walk(ast.parse(file.read_text())):
        if isinstance(node, ast.Import):
            names.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            names.update(f"{node.module}.{alias.name}" for alias in node.names)
    return names


def module_of(name: str) -> str:
    """Return the module from which the dotted `name` is imported."""
    return name if name in MODULES else name.rpartition(".")[0]


def layer_of(module: str) -> str:
    """Return the key of ALLOWED that covers a module of FileGrid."""
    names = module.split(".")[1:] or ["filegrid"]
    subpackage = "/".join(names[:2])
    return subpackage if subpackage in ALLOWED else names[0]


def imported_layers(file: Path) -> set[str]:
    """Return the layers that a file imports from, counting Twisted as one."""
    names = imported(file)
    layers = {layer_of(module_of(name)) for name in names if name.startswith("filegrid.")}
    return layers | {"twisted" for name in names if name.startswith("twisted")}


class Imports(SynchronousTestCase):
    def test_layers(self) -> None:
        """Each layer imports only what ALLOWED lists for it."""
        violations = {}
        for module, file in MODULES.items():
            layer = layer_of(module)
            if layer != "cli":
                self.assertIn(layer, ALLOWED, f"add the layer of {file} to ALLOWED")
                if excess := imported_layers(file) - {layer, *ALLOWED[layer].split()}:
                    violations[module] = excess
        self.assertEqual(violations, {})

    def test_no_cycles(self) -> None:
        """No module imports itself through others, not even for types or inside a function.

        The two public packages export lazily, so their names count as the defining modules.
        """
        origin = {f"filegrid.client.{name}": one for name, one in client._MODULE_OF.items()}
        graph = {
            module: {origin.get(name) or module_of(name) for name in imported(file)}
            for module, file in MODULES.items()
            if module not in ("filegrid", "filegrid.client")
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
            shared = SHARED_WITH_SYNC if package == "client/sync" else ()
            for file in (ROOT / package).rglob("*.py"):
                names = [
                    name
                    for name in imported(file) - public
                    if "_pb2" in name
                    or (name.startswith("filegrid.client.") and not name.startswith(shared))
                ]
                names += re.findall(r"client\.(?:access|context)\b", file.read_text())
                found += [f"{file.relative_to(ROOT)}: {name}" for name in names]
        self.assertEqual(found, [])

    def test_pure_modules(self) -> None:
        """The pure cores of the services do not import Twisted."""
        for place in PURE:
            self.assertNotIn("twisted", imported_layers(ROOT / place), place)

    def test_no_global_reactor(self) -> None:
        """No module imports the global reactor at its top level."""
        for file in MODULES.values():
            for node in ast.parse(file.read_text()).body:
                if isinstance(node, ast.ImportFrom) and node.module == "twisted.internet":
                    names = [alias.name for alias in node.names]
                    self.assertNotIn("reactor", names, str(file))
