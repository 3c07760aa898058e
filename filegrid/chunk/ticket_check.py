"""Access control for chunks: if the grid has grants, clients need a ticket to read or write.

Tickets are described in :mod:`filegrid.auth.tickets`. The keys that verify them arrive with the
leader's heartbeats and are stored in a file, so that a server that starts while no head is up still
enforces them. The file is a header page (:mod:`filegrid.storage.header`) with the magic
``FGticket``, containing ``TicketKeys`` from ``values.proto``.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import replace

from twisted.logger import Logger

from filegrid.auth.tickets import TicketKeyring, session_scope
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
"""The roles that need no ticket, because their certificates grant access to all chunks."""

LOG_INTERVAL_SECONDS = 60.0
"""The minimum interval between log lines for one client and reason. A client may try thousands of
chunks.
"""

MAX_LOGGED = 1000
"""The number of (client, reason) pairs remembered for rate-limiting the log."""

_log = Logger()


class TicketChecker:
    """Verifies the chunk tickets that clients present to one chunk server.

    :param path: the key file in the data folder.
    :param seconds: a monotonic clock.
    """

    def __init__(self, disk: Disk, path: str, seconds: Callable[[], float]) -> None:
        self._disk = disk
        self._path = path
        self._seconds = seconds
        self._storing = threading.Lock()
        self._stored = self._keys = TicketKeyring()
        self._refusals: dict[tuple[str, str], float] = {}

    @property
    def requires_tickets(self) -> bool:
        """Whether clients must present an access ticket to read or write chunks."""
        return bool(self._keys)

    # Ticket keys.

    def load(self) -> None:
        """Load the keys that verify clients' access tickets from disk. A missing file means that
        tickets were never required.

        :raises IntegrityError: if the file is damaged.
        :raises UnsupportedVersion: if a newer release wrote the file.
        :raises DiskFailed: if the file cannot be read.
        """
        with grid_errors(self._path):
            try:
                content = read_file(self._disk, self._path)
            except FileNotFoundError:
                return
        self._stored = self._keys = _decode(content, self._path)

    def learn(self, keys: TicketKeys) -> bool:
        """Apply the leader's keys for verifying access tickets. If there are none, tickets are not
        required.

        :returns: whether :meth:`store` must be called.
        """
        current = TicketKeyring.from_wire(keys)
        if bool(current) is not bool(self._keys):
            _log.info(
                "clients now need {what} to access chunks",
                what="tickets" if current else "no tickets",
            )
        self._keys = current
        return current != self._stored

    def store(self) -> None:
        """Write the keys that verify clients' access tickets to disk, if they have changed. This
        call blocks.

        :raises NoSpace: if the disk is full.
        :raises DiskFailed: if the write failed.
        """
        with self._storing, grid_errors(self._path):
            current = self._keys
            if current != self._stored:
                replace_file(self._disk, self._path, _encode(current), beside=NODE_FILE)
                self._stored = current

    # Access checks.

    def needs_ticket(self, peer: Identity) -> bool:
        return bool(self._keys) and peer.role not in _NODES

    def check_reader(self, peer: Identity, chunk_id: bytes, ticket: bytes) -> None:
        """Check that a peer may read a chunk.

        :raises TicketRefused: if it may not. The client should ask a head for a new ticket.
        :raises Unavailable: if this server cannot verify the ticket.
        """
        if self.needs_ticket(peer):
            self._check(peer, chunk_id, ticket, chunk_id)

    def check_writer(self, peer: Identity, chunk_id: bytes, ticket: bytes) -> None:
        """Check that a peer may write a chunk. The errors are those of :meth:`check_reader`."""
        if self.needs_ticket(peer):
            self._check(peer, session_scope(chunk_id), ticket, chunk_id)

    def _check(self, peer: Identity, what: bytes, ticket: bytes, chunk_id: bytes) -> None:
        try:
            period = self._keys.check(ticket, what, peer.name)
        except GridError as error:
            self._log_refusal(peer, error)
            raise error.about(chunk_id.hex()) from None
        if period > self._keys.period:  # a valid ticket proves that its period has begun
            self._keys = replace(self._keys, period=period)

    def _log_refusal(self, peer: Identity, error: GridError) -> None:
        now, key = self._seconds(), (peer.name, error.what)
        if now - self._refusals.get(key, -LOG_INTERVAL_SECONDS) < LOG_INTERVAL_SECONDS:
            return
        if len(self._refusals) >= MAX_LOGGED:
            self._refusals.clear()
        self._refusals[key] = now
        _log.info("denied {peer} access to a chunk: {reason}", peer=peer, reason=error.what)


def _encode(keys: TicketKeyring) -> bytes:
    body = keys.to_wire().SerializeToString()
    return header.encode(_MAGIC, _FORMAT_VERSION, body, header.FRONT_BYTES + len(body))


def _decode(content: bytes, path: str) -> TicketKeyring:
    body = header.decode(
        content,
        _MAGIC,
        _FORMAT_VERSION,
        kind="ticket key file",
        subject=path,
        advice="move this file aside and restart; any client can read chunks from this server "
        "until the leader sends the keys again",
    )
    return TicketKeyring.from_wire(TicketKeys.FromString(body))
