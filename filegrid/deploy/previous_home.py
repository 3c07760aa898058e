"""Carry the data of a lost local grid over to a restored or rebuilt one.

The old home is never modified. Chunk files are immutable, so the new home hard-links them, which
takes no time or space; across file systems they are copied. A chunk server's other files are always
copied.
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

from filegrid.config.schema import expand_home, read_toml, write_toml
from filegrid.deploy.authority_files import authority_folder, certificate_file
from filegrid.deploy.local_home import Home, Shape, has_home, load_home
from filegrid.deploy.notes import note
from filegrid.errors import InvalidRequest, NoSuchPath, WrongGrid
from filegrid.model import Role
from filegrid.storage.data_folder import NODE_FILE
from filegrid.storage.disk import RealDisk

_NOT_COPIED = ("tmp", "quarantine", "lock")
"""The entries of a chunk server's data folder that are not carried over."""

_SEALED = "chunks"
"""The subfolder of a chunk server's data folder whose files are immutable, and can therefore be
hard-linked.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class PreviousHome:
    """The home folder of a grid whose heads are lost.

    :ivar home: the contents of home.json, or None if that is lost too.
    :ivar chunk_servers: the chunk servers' data folders, by name.
    :ivar made: the folders that were created for the new grid outside its home.
    """

    folder: Path
    grid_id: str
    home: Home | None
    chunk_servers: dict[str, Path]
    made: list[Path] = field(default_factory=list)

    @classmethod
    def find(cls, folder: Path) -> PreviousHome:
        """Inspect the old home in `folder`.

        :raises NoSuchPath: if it has no chunk server data.
        :raises InvalidRequest: if a chunk server is running on the data.
        :raises WrongGrid: if the data belongs to several grids.
        """
        folder = expand_home(folder).resolve()
        found = dict(_data_folders(folder / "nodes"))
        servers = {name: path for name, (_, path) in found.items()}
        if not servers:
            raise NoSuchPath(
                "the folder contains no chunk server data (nodes/chunk-1, ...)", str(folder)
            )
        grids = sorted({grid_id for grid_id, _ in found.values()})
        if len(grids) > 1:
            raise WrongGrid(
                f"the folder contains data of several grids: {', '.join(grids)}", str(folder)
            )
        return cls(
            folder=folder,
            grid_id=grids[0],
            home=load_home(folder) if has_home(folder) else None,
            chunk_servers=servers,
        )

    @property
    def shape(self) -> Shape:
        """The node counts and settings for the new grid: those of the old grid, as far as they are
        known.
        """
        if self.home is not None:
            return self.home.shape
        tails = [name.removeprefix("chunk-") for name in self.chunk_servers]
        return Shape(chunk_servers=max((int(tail) for tail in tails if tail.isdigit()), default=1))

    @property
    def ports(self) -> dict[str, int] | None:
        """The old grid's ports, which the new grid reuses so that existing clients can find it."""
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
        """The highest lineage that any chunk server has accepted commands from (R12). The lineage
        is a number that each restore or rebuild of the grid increments.

        :raises IntegrityError: if a fence file is damaged.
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
        """Whether the old grid had access control rules (grants), judging by whether any chunk
        server required access tickets from clients when it last ran.

        :raises IntegrityError: if a ticket key file is damaged.
        """
        from filegrid.chunk.ticket_check import TicketChecker

        checkers = [
            TicketChecker(RealDisk(), str(path / "tickets"), lambda: 0.0)
            for path in self.chunk_servers.values()
        ]
        for checker in checkers:
            checker.load()
        return any(checker.requires_tickets for checker in checkers)

    def chunk_folders(self, home: Path) -> list[Path]:
        """Return all chunk folders of the new grid. Call this after :meth:`copy_chunks`."""
        return [*(home / "nodes" / name for name in self.chunk_servers), *self.made]

    # Copying into the new grid's home

    def copy_certificates(self, target: Path) -> bool:
        """Copy the authority and its certificates to `target`. Return whether there was an
        authority.
        """
        old = authority_folder(self.folder)
        if not (old / "ca.pem").exists():
            return False
        shutil.copytree(old, authority_folder(target))
        certificates = certificate_file(self.folder, "any").parent
        if certificates.is_dir():
            shutil.copytree(certificates, certificate_file(target, "any").parent)
        return True

    def copy_settings(self, target: Path) -> None:
        """Copy the current settings files, including any edits since the grid was created."""
        if self.home is None:
            return
        nodes = [f"etc/{node}.toml" for node in self.nodes]
        for file in ("grid.toml", "operator.toml", *nodes):
            if (self.folder / file).exists():
                shutil.copy2(self.folder / file, target / file)

    def copy_chunks(self, target: Path) -> None:
        """Link or copy every chunk server's data, and point the copied settings at the new folders.

        Call this after :meth:`copy_settings`.
        """
        for name, path in self.chunk_servers.items():
            _clone_data_folder(path, target / "nodes" / name)
        for settings in sorted((target / "etc").glob("*.toml")):
            if settings.stem in self.gateways:
                continue  # a gateway has no data
            document: dict[str, dict[str, Any]] = read_toml(settings)
            own = {**document["node"], "data": f"../nodes/{settings.stem}"}
            if own.get("disks"):
                own["disks"] = self._copy_disks(settings.name)
            if own != document["node"]:
                document["node"] = own
                settings.write_text(write_toml(document), encoding="utf-8")

    def _copy_disks(self, settings: str) -> list[str]:
        """Link or copy each additional disk of a chunk server into a new folder, and return the
        paths of the new folders.
        """
        from filegrid.config.settings import load

        left = []
        for disk in load(self.folder / "etc" / settings, Role.CHUNK.value).node.disks:
            if os.path.exists(disk / NODE_FILE):  # noqa: PTH110 - Path's raises where reading fails
                self.made.append(_folder_beside(disk))
                _clone_data_folder(disk, self.made[-1])
                left.append(str(self.made[-1]))
            else:
                note(f"warning: {disk}: skipped because the disk is missing")
        return left

    def roll_back(self) -> None:
        """Remove the folders created outside the new home, after a failure."""
        for folder in self.made:
            shutil.rmtree(folder, ignore_errors=True)


def _data_folders(nodes: Path) -> Iterator[tuple[str, tuple[str, Path]]]:
    """Yield the name, grid id and folder of each chunk server whose data is present."""
    for file in sorted(nodes.glob("*/node")):
        try:
            identity = json.loads(file.read_text(encoding="utf-8"))
            name, role, grid_id = identity["name"], identity["role"], identity["grid_id"]
        except (OSError, ValueError, KeyError, TypeError) as error:
            note(f"skipped {file.parent}: cannot parse its 'node' file ({error})")
            continue
        if name != file.parent.name:
            raise InvalidRequest(
                f"the folder's name does not match its owner, {role} {name}", str(file)
            )
        if role == Role.CHUNK.value:
            _require_unlocked(file.parent)
            yield name, (grid_id, file.parent)


def _require_unlocked(folder: Path) -> None:
    """Raise InvalidRequest if a process has this data folder locked."""
    lock = folder / "lock"
    try:
        if lock.exists():
            RealDisk().lock(str(lock)).close()
    except BlockingIOError:
        raise InvalidRequest(
            "a chunk server is running on this data", str(folder), advice="stop it first"
        ) from None


def _clone_data_folder(source: Path, target: Path) -> None:
    """Durably link or copy a chunk server's data folder."""
    target.mkdir(mode=0o700, parents=True, exist_ok=True)
    for entry in sorted(source.iterdir(), key=Path.is_dir):  # identity files first
        if entry.name in _NOT_COPIED or entry == target or (entry / NODE_FILE).exists():
            continue  # a folder with a node file is an additional disk of another grid
        if entry.is_dir():
            work = _link if entry.name == _SEALED else _copy
            shutil.copytree(entry, target / entry.name, copy_function=work)
        else:
            _copy(str(entry), str(target / entry.name))
    for folder, _, _ in os.walk(target):
        RealDisk().sync_folder(folder)


def _folder_beside(disk: Path) -> Path:
    """Create a folder on the same file system as `disk`, as hard links require.

    It is next to `disk` if possible, and otherwise inside it, as when `disk` is a mount point.
    """
    parent = disk.parent
    if parent.stat().st_dev != disk.stat().st_dev or not os.access(parent, os.W_OK):
        parent = disk
    return Path(tempfile.mkdtemp(prefix=f"{disk.name}-", dir=parent))


def _link(source: str, target: str) -> None:
    try:
        os.link(source, target)
    except OSError:  # a different file system, or one without hard links
        _copy(source, target)


def _copy(source: str, target: str) -> None:
    """Copy a file durably. Skip it on an I/O error, since other servers have replicas."""
    try:
        shutil.copyfile(source, target)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        Path(target).unlink(missing_ok=True)
        note(f"skipped {source}: {error.strerror}")
        return
    shutil.copymode(source, target)
    descriptor = os.open(target, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
