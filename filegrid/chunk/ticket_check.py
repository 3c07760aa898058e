"""The gate: lets clients read and write chunks here, where the grid has grants only with a ticket.

:mod:`filegrid.auth.tickets` says what tickets are. What they are checked with comes with the
    heartbeats of the leading head, and is kept in a file, so that a server that starts where no
    head is there opens to nobody: a page (:mod:`filegrid.storage.header`) of ``FGticket`` with
    ``TicketKeys`` of ``values.proto``.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import replace

from twisted.logger import Logger

from filegrid.auth.tickets import Keys, session_part
from filegrid.errors import GridError
from filegrid.formats import TICKETS
from filegrid.model import CHUNK_SERVERS, HEADS, Identity
from filegrid.protocol.wire.values_pb2 import TicketKeys
from filegrid.runtime import Disk
from filegrid.storage import header
from filegrid.storage.data_folder import NODE_FILE
from filegrid.storage.disk import grid_errors, read_file, replace_file

_FORMAT_VERSION = TICKETS.newest
_MAGIC = b"FGticket"

_NODES = HEADS | CHUNK_SERVERS
"""Who needs no ticket: their certificates open chunks."""

TOLD_SECONDS = 60.0
"""Between two lines of the log about one client and one reason: he may try thousands of chunks."""

MAX_TOLD = 1000
"""Clients and reasons that are remembered for that."""

_log = Logger()


class Gate:
    """Of one chunk server.

    :param path: of its file, in a data folder.
    :param seconds: the time of a monotonic clock.
    """

    def __init__(self, disk: Disk, path: str, seconds: Callable[[], float]) -> None:
        self._disk = disk
        self._path = path
        self._seconds = seconds
        self._storing = threading.Lock()
        self._stored = self._told = Keys()
        self._refusals: dict[tuple[str, str], float] = {}

    @property
    def is_closed(self) -> bool:
        """Whether clients need tickets."""
        return bool(self._told)

    # What it is told.

    def load(self) -> None:
        """Read what was stored; without a file no tickets were ever needed.

        :raises IntegrityError: where the file is damaged.
        :raises UnsupportedVersion: where a newer release wrote it.
        :raises DiskFailed: where it cannot be read.
        """
        with grid_errors(self._path):
            try:
                content = read_file(self._disk, self._path)
            except FileNotFoundError:
                return
        self._stored = self._told = _decode(content, self._path)

    def learn(self, keys: TicketKeys) -> bool:
        """What the leading head says; without secrets nobody needs a ticket.

        :returns: whether :meth:`store` is to follow.
        """
        told = Keys.from_wire(keys)
        if bool(told) is not bool(self._told):
            _log.info("clients need {what}", what="tickets" if told else "no tickets")
        self._told = told
        return told != self._stored

    def store(self) -> None:
        """Keep what was learned. Blocks.

        :raises NoSpace: where the disk is full.
        :raises DiskFailed: where it failed.
        """
        with self._storing, grid_errors(self._path):
            told = self._told
            if told != self._stored:
                replace_file(self._disk, self._path, _encode(told), beside=NODE_FILE)
                self._stored = told

    # Who passes.

    def needs_ticket(self, peer: Identity) -> bool:
        return bool(self._told) and peer.role not in _NODES

    def check_reader(self, peer: Identity, chunk_id: bytes, ticket: bytes) -> None:
        """:raises TicketRefused: where somebody may not read a chunk; he is to ask a head.
        :raises Unavailable: where we cannot know.
        """
        if self.needs_ticket(peer):
            self._check(peer, chunk_id, ticket, chunk_id)

    def check_writer(self, peer: Identity, chunk_id: bytes, ticket: bytes) -> None:
        """As :meth:`check_reader`, for who wants to store it."""
        if self.needs_ticket(peer):
            self._check(peer, session_part(chunk_id), ticket, chunk_id)

    def _check(self, peer: Identity, what: bytes, ticket: bytes, chunk_id: bytes) -> None:
        try:
            period = self._told.check(ticket, what, peer.name)
        except GridError as error:
            self._tell(peer, error)
            raise error.about(chunk_id.hex()) from None
        if period > self._told.period:  # a head made the ticket: so late it is
            self._told = replace(self._told, period=period)

    def _tell(self, peer: Identity, error: GridError) -> None:
        now, key = self._seconds(), (peer.name, error.what)
        if now - self._refusals.get(key, -TOLD_SECONDS) < TOLD_SECONDS:
            return
        if len(self._refusals) >= MAX_TOLD:
            self._refusals.clear()
        self._refusals[key] = now
        _log.info("{peer} was refused a chunk: {reason}", peer=peer, reason=error.what)


def _encode(keys: Keys) -> bytes:
    body = keys.to_wire().SerializeToString()
    return header.encode(_MAGIC, _FORMAT_VERSION, body, header.FRONT_BYTES + len(body))


def _decode(content: bytes, path: str) -> Keys:
    body = header.decode(
        content,
        _MAGIC,
        _FORMAT_VERSION,
        kind="file with which tickets are checked",
        subject=path,
        advice="move this file aside and start again: the leading head says it anew; until then"
        " every client may read here",
    )
    return Keys.from_wire(TicketKeys.FromString(body))
