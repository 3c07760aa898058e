"""Whole folders, copied within the grid: many files at a time, each without moving a byte."""

from __future__ import annotations

from functools import partial

from filegrid.client.joint import Joint
from filegrid.client.naming import Names
from filegrid.client.paths import AnyPath, normal
from filegrid.client.stat import Stat
from filegrid.client.walking import FILES_IN_FLIGHT, Report, one_file, visit_all
from filegrid.client.window import Window
from filegrid.client.writer import FileWriter
from filegrid.errors import GridError, InvalidRequest, NotAFolder, Unavailable
from filegrid.protocol.wire.values_pb2 import MakeFolder, Node


async def copy_folder(
    client: Names,
    source: AnyPath,
    target: AnyPath,
    *,
    overwrite: bool = False,
    report: Report | None = None,
) -> None:
    """Make `target` a folder that holds what `source` holds; links stay links.

    :param overwrite: whether `target` may exist: what else is in it stays, and files in the way are
        replaced.
    :param report: told of what fails, and the others go on; without it the first error ends all.
    """
    report = report or Report(expected=_ignore, moved=_ignore, failed=_fail)
    source, target = normal(source), normal(target)
    if f"{target}/".startswith(f"{source.rstrip('/')}/"):
        raise InvalidRequest("a folder cannot be copied into itself", source)
    top = await client.stat(source)
    if not top.is_folder:
        raise NotAFolder("this is a file, not a folder", source)
    work = _Copying(client, len(source.rstrip("/")), target, overwrite, report)
    async with Window(FILES_IN_FLIGHT) as files:
        await visit_all([top], partial(work.visit, files))


async def copy_entry(
    client: Names, entry: Stat, path: str, *, overwrite: bool, replication: int | None = None
) -> None:
    """Copy a file or link to `path`. A link is not followed."""
    if entry.kind == "link":
        ingest = FileWriter(
            context=client.context,
            path=path,
            replication=None,
            overwrite=overwrite,
            attributes=entry.attributes(),
        )
        await ingest.from_bytes(b"")
    else:
        joint = Joint(
            context=client.context, path=path, overwrite=overwrite, replication=replication
        )
        await joint.copy(entry.path)


def _ignore(size: int) -> None:
    pass


def _fail(error: GridError) -> None:
    raise error


class _Copying:
    """One copy of a folder.

    :param skip: how many characters of a path are those of the source itself.
    """

    def __init__(
        self, client: Names, skip: int, target: str, overwrite: bool, report: Report
    ) -> None:
        self._client = client
        self._skip = skip
        self._target = target.rstrip("/")
        self._overwrite = overwrite
        self._report = report

    async def visit(self, files: Window, folder: Stat, below: list[Stat]) -> None:
        try:
            await self._make(folder)
            async for entry in self._client.listdir(folder.path):
                if entry.is_folder:
                    below.append(entry)
                else:
                    self._report.expected(entry.size)
                    await files.add(one_file(partial(self._copy, entry), self._report))
        except Unavailable:
            raise
        except GridError as error:  # it is removed meanwhile, or a file is in the way
            self._report.failed(error)

    async def _make(self, folder: Stat) -> None:
        request = MakeFolder(
            path=self._path(folder), parents=self._overwrite, attributes=folder.attributes()
        )
        await self._client.context.session.change(request, Node)

    async def _copy(self, entry: Stat) -> None:
        await copy_entry(self._client, entry, self._path(entry), overwrite=self._overwrite)
        self._report.kept(entry.size)

    def _path(self, entry: Stat) -> str:
        return self._target + entry.path[self._skip :]
