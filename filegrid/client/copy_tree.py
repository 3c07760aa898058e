"""Copy a folder tree within the grid, many files at a time, by sharing their chunks."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from filegrid.client.core.paths import AnyPath, normalize_path
from filegrid.client.core.window import Window
from filegrid.client.namespace import NamespaceOperations
from filegrid.client.stat import Stat
from filegrid.client.transfer_report import (
    FILES_IN_FLIGHT,
    TransferReport,
    transfer_file,
    visit_all,
)
from filegrid.client.write.concat import Concatenation
from filegrid.client.write.writer import FileWriter
from filegrid.errors import GridError, InvalidRequest, NotAFolder, Unavailable
from filegrid.protocol.wire.values_pb2 import Attributes, MakeFolder, Node


async def copy_folder(
    client: NamespaceOperations,
    source: AnyPath,
    target: AnyPath,
    *,
    overwrite: bool = False,
    replication: int | None = None,
    attributes: Attributes | None = None,
    report: TransferReport | None = None,
) -> None:
    """Copy the folder `source` to `target`. Symbolic links are copied as links.

    :param overwrite: whether `target` may exist. Files with the same path are replaced, and its
        other entries are kept.
    :param replication: the number of replicas of every new file; None follows its folder's policy.
    :param attributes: content type and metadata for every new file, instead of its source's.
    :param report: receives each failure while the copy continues. If it is None, the first error is
        raised.
    """
    report = report or TransferReport(expected=_ignore, moved=_ignore, failed=_fail)
    source, target = normalize_path(source), normalize_path(target)
    if f"{target}/".startswith(f"{source.rstrip('/')}/"):
        raise InvalidRequest("a folder cannot be copied into itself", source)
    top = await client.stat(source)
    if not top.is_folder:
        raise NotAFolder("this is a file, not a folder", source)
    template = Concatenation(
        context=client.context,
        path=target,
        overwrite=overwrite,
        replication=replication,
        attributes=attributes,
    )
    work = _TreeCopy(client, len(source.rstrip("/")), template, report)
    async with Window(FILES_IN_FLIGHT) as files:
        await visit_all([top], partial(work.visit, files))


async def copy_entry(entry: Stat, target: Concatenation) -> None:
    """Copy a file or link. A link is not followed."""
    if entry.kind != "link":
        await target.copy(entry.path)
        return
    writer = FileWriter(
        context=target.context,
        path=target.path,
        replication=None,
        overwrite=target.overwrite,
        attributes=entry.attributes(),
    )
    await writer.from_bytes(b"")


def _ignore(size: int) -> None:
    pass


def _fail(error: GridError) -> None:
    raise error


class _TreeCopy:
    """The state of one recursive copy.

    :param skip: the length of the source folder's path, which is stripped from each entry.
    :param template: the target folder's path, and the options for every file.
    """

    def __init__(
        self,
        client: NamespaceOperations,
        skip: int,
        template: Concatenation,
        report: TransferReport,
    ) -> None:
        self._client = client
        self._skip = skip
        self._template = template
        self._report = report

    async def visit(self, files: Window, folder: Stat, below: list[Stat]) -> None:
        try:
            await self._make(folder)
            async for entry in self._client.listdir(folder.path):
                if entry.is_folder:
                    below.append(entry)
                else:
                    self._report.expected(entry.size)
                    await files.add(transfer_file(partial(self._copy, entry), self._report))
        except Unavailable:
            raise
        except GridError as error:  # the folder was removed, or a file has its target path
            self._report.failed(error)

    async def _make(self, folder: Stat) -> None:
        request = MakeFolder(
            path=self._path(folder),
            parents=self._template.overwrite,
            attributes=folder.attributes(),
        )
        await self._client.context.session.change(request, Node)

    async def _copy(self, entry: Stat) -> None:
        await copy_entry(entry, replace(self._template, path=self._path(entry)))
        self._report.kept(entry.size)

    def _path(self, entry: Stat) -> str:
        return self._template.path.rstrip("/") + entry.path[self._skip :]
