"""What an earlier grid on this machine leaves to one that is restored or rebuilt.

Nothing of the old home is changed. Chunks never change either, so the new home has them as further
names of the same files (hard links), which take no space and no time; where the new home is on
another file system they are copied. Everything else of a chunk server is copied.
"""

from __future__ import annotations

import errno
import json
import os
import shutil
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from filegrid.cli.common.authority import authority_folder, certificate_file
from filegrid.cli.common.output import note
from filegrid.config.schema import expand_home, read_toml, write_toml
from filegrid.deploy.local_home import Home, Shape, has_home, load_home
from filegrid.errors import InvalidRequest, NoSuchPath, WrongGrid
from filegrid.model import Role
from filegrid.storage.data_folder import NODE_FILE
from filegrid.storage.disk import RealDisk

_LEFT_BEHIND = ("tmp", "quarantine", "lock")
"""Of a chunk server's data: what was never finished, what is damaged, and what only locks."""

_SEALED = "chunks"
"""The folder whose files never change."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PreviousHome:
    """The folder of a grid whose heads are lost.

    :ivar home: what it was made of; None where that is lost too.
    :ivar chunk_servers: the data folders of chunk servers, by name.
    :ivar made: folders of the new grid that are outside of its own.
    """

    folder: Path
    grid_id: str
    home: Home | None
    chunk_servers: dict[str, Path]
    made: list[Path] = field(default_factory=list)

    @classmethod
    def find(cls, folder: Path) -> PreviousHome:
        """:raises NoSuchPath: where there is no chunk server's data.
        :raises InvalidRequest: where a chunk server runs on its data.
        :raises WrongGrid: where the data is of several grids.
        """
        folder = expand_home(folder).resolve()
        found = dict(_data_folders(folder / "nodes"))
        servers = {name: path for name, (_, path) in found.items()}
        if not servers:
            raise NoSuchPath("holds no data of a chunk server (nodes/chunk-1, ...)", str(folder))
        grids = sorted({grid_id for grid_id, _ in found.values()})
        if len(grids) > 1:
            raise WrongGrid(f"holds data of several grids: {', '.join(grids)}", str(folder))
        return cls(
            folder=folder,
            grid_id=grids[0],
            home=load_home(folder) if has_home(folder) else None,
            chunk_servers=servers,
        )

    @property
    def shape(self) -> Shape:
        """What the new grid is made of: the same, as far as that is known."""
        if self.home is not None:
            return self.home.shape
        tails = [name.removeprefix("chunk-") for name in self.chunk_servers]
        return Shape(chunk_servers=max((int(tail) for tail in tails if tail.isdigit()), default=1))

    @property
    def ports(self) -> dict[str, int] | None:
        """The same, so that whoever knows the old grid's addresses finds the new one."""
        return self.home.ports if self.home is not None else None

    @property
    def gateways(self) -> dict[str, int]:
        """The ports of the old grid's gateways, by name; empty if ``home.json`` is lost."""
        return self.home.gateways if self.home is not None else {}

    @property
    def nodes(self) -> list[str]:
        """The names of all nodes of the new grid."""
        return [*self.shape.nodes(), *self.gateways]

    @property
    def highest_lineage(self) -> int:
        """Of the heads that a chunk server ever obeyed (R12).

        :raises IntegrityError: where that is damaged.
        """
        from filegrid.chunk.fence import Fence

        lineages = [0]
        for path in self.chunk_servers.values():
            fence = Fence(RealDisk(), str(path / "fence"))
            fence.load()
            lineages.append(fence.highest[0])
        return max(lineages)

    @property
    def had_grants(self) -> bool:
        """Whether a chunk server asked clients for tickets when it ran last.

        :raises IntegrityError: where what it kept of that is damaged.
        """
        from filegrid.chunk.ticket_check import TicketChecker

        gates = [
            TicketChecker(RealDisk(), str(path / "tickets"), lambda: 0.0)
            for path in self.chunk_servers.values()
        ]
        for gate in gates:
            gate.load()
        return any(gate.is_closed for gate in gates)

    def chunk_folders(self, home: Path) -> list[Path]:
        """All in which the new home has chunks, once they are left to it."""
        return [*(home / "nodes" / name for name in self.chunk_servers), *self.made]

    # What goes into the folder of the new grid

    def leave_certificates(self, target: Path) -> bool:
        """Whether there was an authority to leave, with certificates that it issued."""
        old = authority_folder(self.folder)
        if not (old / "ca.pem").exists():
            return False
        shutil.copytree(old, authority_folder(target))
        certificates = certificate_file(self.folder, "any").parent
        if certificates.is_dir():
            shutil.copytree(certificates, certificate_file(target, "any").parent)
        return True

    def leave_settings(self, target: Path) -> None:
        """Settings as they were last, also where somebody changed them since the grid was made."""
        if self.home is None:
            return
        nodes = [f"etc/{node}.toml" for node in self.nodes]
        for file in ("grid.toml", "operator.toml", *nodes):
            if (self.folder / file).exists():
                shutil.copy2(self.folder / file, target / file)

    def leave_chunks(self, target: Path) -> None:
        """The data of every chunk server, after the settings: none of these must name a folder of
        the old grid."""
        for name, path in self.chunk_servers.items():
            _inherit(path, target / "nodes" / name)
        for settings in sorted((target / "etc").glob("*.toml")):
            if settings.stem in self.gateways:
                continue  # a gateway has no data
            document: dict[str, dict[str, Any]] = read_toml(settings)
            own = {**document["node"], "data": f"../nodes/{settings.stem}"}
            if own.get("disks"):
                own["disks"] = self._leave_disks(settings.name)
            if own != document["node"]:
                document["node"] = own
                settings.write_text(write_toml(document), encoding="utf-8")

    def _leave_disks(self, settings: str) -> list[str]:
        """The further disks of a chunk server, each in a second folder."""
        from filegrid.config.settings import load

        left = []
        for disk in load(self.folder / "etc" / settings, Role.CHUNK.value).node.disks:
            if os.path.exists(disk / NODE_FILE):  # noqa: PTH110 - Path's raises where reading fails
                self.made.append(_folder_beside(disk))
                _inherit(disk, self.made[-1])
                left.append(str(self.made[-1]))
            else:
                note(f"warning: {disk}: this disk is not there, and is left out")
        return left

    def take_back(self) -> None:
        """There will be no new grid: remove what is outside of its folder."""
        for folder in self.made:
            shutil.rmtree(folder, ignore_errors=True)


def _data_folders(nodes: Path) -> Iterator[tuple[str, tuple[str, Path]]]:
    """The chunk servers whose data is there: name, grid id, folder."""
    for file in sorted(nodes.glob("*/node")):
        try:
            said = json.loads(file.read_text(encoding="utf-8"))
            name, role, grid_id = said["name"], said["role"], said["grid_id"]
        except (OSError, ValueError, KeyError, TypeError) as error:
            note(f"left out: {file.parent}: its file 'node' cannot be understood ({error})")
            continue
        if name != file.parent.name:
            raise InvalidRequest(f"is of {role} {name}", str(file))
        if role == Role.CHUNK.value:
            _refuse_used(file.parent)
            yield name, (grid_id, file.parent)


def _refuse_used(folder: Path) -> None:
    """:raises InvalidRequest: where a process has this data open."""
    lock = folder / "lock"
    try:
        if lock.exists():
            RealDisk().lock(str(lock)).close()
    except BlockingIOError:
        raise InvalidRequest(
            "a chunk server runs on this data", str(folder), advice="stop it first"
        ) from None


def _inherit(source: Path, target: Path) -> None:
    """All that counts of a chunk server's data, durably."""
    target.mkdir(mode=0o700, parents=True, exist_ok=True)
    for entry in sorted(source.iterdir(), key=Path.is_dir):  # who it is of comes first
        if entry.name in _LEFT_BEHIND or entry == target or (entry / NODE_FILE).exists():
            continue  # the last is the further disk of another grid
        if entry.is_dir():
            work = _link if entry.name == _SEALED else _copy
            shutil.copytree(entry, target / entry.name, copy_function=work)
        else:
            _copy(str(entry), str(target / entry.name))
    for folder, _, _ in os.walk(target):
        RealDisk().sync_folder(folder)


def _folder_beside(disk: Path) -> Path:
    """A new one on the same file system, as links need it: within, where that is mounted here."""
    parent = disk.parent
    if parent.stat().st_dev != disk.stat().st_dev or not os.access(parent, os.W_OK):
        parent = disk
    return Path(tempfile.mkdtemp(prefix=f"{disk.name}-", dir=parent))


def _link(source: str, target: str) -> None:
    try:
        os.link(source, target)
    except OSError:  # another file system, or one without links
        _copy(source, target)


def _copy(source: str, target: str) -> None:
    """Durably; what a disk cannot read is left out, as others have replicas of it."""
    try:
        shutil.copyfile(source, target)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        Path(target).unlink(missing_ok=True)
        note(f"left out: {source}: {error.strerror}")
        return
    shutil.copymode(source, target)
    descriptor = os.open(target, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
