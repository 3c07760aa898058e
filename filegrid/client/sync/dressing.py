"""Permission bits, times and links of this machine, given to what is in the grid already."""

from __future__ import annotations

import os
import posixpath
from contextlib import suppress

from filegrid.client.attributes import of_local
from filegrid.client.grid import GridClient
from filegrid.client.stat import Stat
from filegrid.client.sync.hard_links import with_mark
from filegrid.client.sync.local_folder import Entry
from filegrid.client.walking import Report
from filegrid.client.writer import NOT_KEPT
from filegrid.errors import NotPermitted
from filegrid.levels import Level
from filegrid.protocol.wire.values_pb2 import MakeFolder, Node, SetAttributes


class Dressing:
    """Of one upload.

    :param keeps: whether the heads know all this; nothing is said of it otherwise.
    """

    def __init__(self, client: GridClient, *, keeps: bool) -> None:
        self._session = client.context.session
        self.keeps = keeps

    @classmethod
    async def begin(cls, client: GridClient, report: Report) -> Dressing:
        keeps = (await client.context.session.opened()).log_level >= Level.ATTRIBUTES
        if not keeps:
            report.noted(NOT_KEPT)
        return cls(client, keeps=keeps)

    async def do(self, entry: Entry, old: Stat, mark: str = "") -> None:
        """Make it look like this entry; no byte of a file is sent.

        :param mark: as of :func:`~filegrid.client.sync.hard_links.mark`.
        """
        if not self.keeps:
            return
        before = old.attributes()
        attributes = old.attributes()
        attributes.MergeFrom(of_local(entry.info, entry.link))
        attributes.ClearField("metadata")
        attributes.metadata.update(with_mark(old.metadata, mark))
        if attributes == before:
            return
        request = SetAttributes(path=old.path, attributes=attributes, base_version=old.version)
        await self._session.change(request, Node)

    async def do_folder(self, entry: Entry, old: Stat) -> None:
        """As :meth:`do`, as far as that is allowed: who may only add files can add them there."""
        with suppress(NotPermitted):
            await self.do(entry, old)

    async def make_folder(self, path: str, entry: Entry, *, parents: bool) -> None:
        """As :meth:`GridClient.mkdir`, of a folder that looks like this one."""
        attributes = of_local(entry.info) if self.keeps else None
        request = MakeFolder(path=path, parents=parents, attributes=attributes)
        await self._session.change(request, Node)


def leads_out(path: str, link: bytes, top: str) -> bool:
    """Whether a link at `path` leads to something that is not below `top`."""
    target = posixpath.join(posixpath.dirname(path), os.fsdecode(link))
    return link.startswith(b"/") or not f"{posixpath.normpath(target)}/".startswith(
        f"{top.rstrip('/')}/"
    )
