"""Tickets: signed capabilities that let a chunk server authorize a client without asking a head.

If the grid has grants, chunk servers serve a client's reads and writes only with a ticket. The
leader issues a read ticket for each chunk in a manifest, and a write ticket for the session's
chunks with each allocation.

Expiry does not depend on clocks. The leader increments a counter, the *period*, in the replicated
state every few minutes, and heartbeats and tickets carry it to the chunk servers. A ticket is valid
in the period in which it was issued and in the next. Without a leader, no ticket expires and none
is issued.

Tickets are signed with a secret that heads and chunk servers share. A new secret is distributed
long before it is used, and the previous one is still accepted, so a server that has no contact with
a leader for a day keeps serving ticket holders.

======  =====  ============================================================================
offset  bytes  field
======  =====  ============================================================================
0       4      the period of issue, big-endian
4       2      the low 16 bits of the secret's number, big-endian
6       2      a BLAKE3 prefix of the holder's name, used only for a better error message
8       16     the MAC: BLAKE3, keyed with the secret
======  =====  ============================================================================

The MAC covers the length of the scope (4 bytes), the scope, the ticket's first 8 bytes, and the
name in the holder's certificate. The scope is a chunk id, or the 8-byte session prefix of chunk
ids.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from hmac import compare_digest

from blake3 import blake3

from filegrid.errors import TicketRefused, Unavailable
from filegrid.levels import RELEASES, Level
from filegrid.protocol.wire.values_pb2 import TicketKeys

SECRET_BYTES = 32
"""The key size of BLAKE3."""

LIFE_PERIODS = 2
"""The number of ticket periods for which a ticket is valid: the period in which it was issued, and
the next.
"""

_HEAD = struct.Struct(">IH2s")
_MAC_BYTES = 16
_TICKET_BYTES = _HEAD.size + _MAC_BYTES
_LENGTH = struct.Struct(">I")
_MAX_NUMBER = 1 << 16


def session_scope(chunk_id: bytes) -> bytes:
    """Return the chunk id prefix that a write ticket covers: this chunk, and all others that the
    same client session creates.
    """
    return chunk_id[:8]


@dataclass(frozen=True, slots=True, kw_only=True)
class TicketKeyring:
    """The secrets that sign and verify chunk access tickets, and the counter by which tickets
    expire.

    :ivar period: the counter, which the leader increments every few minutes.
    :ivar newest: the sequence number of the last secret.
    :ivar secrets: oldest first. If there are several, the last is not yet used for signing.
    """

    period: int = 0
    newest: int = 0
    secrets: tuple[bytes, ...] = ()

    def __bool__(self) -> bool:
        """Return whether the keyring has any secret with which to sign or verify access tickets."""
        return bool(self.secrets)

    @classmethod
    def from_wire(cls, keys: TicketKeys) -> TicketKeyring:
        return cls(period=keys.period, newest=keys.newest, secrets=tuple(keys.secrets))

    def to_wire(self) -> TicketKeys:
        return TicketKeys(period=self.period, newest=self.newest, secrets=self.secrets)

    def maker(self, name: str) -> Callable[[bytes], bytes]:
        """Return a function that issues access tickets to the certificate holder `name`. Its
        argument is the ticket's scope: a chunk id, or a session's chunk id prefix.
        """
        place = max(0, len(self.secrets) - 2)
        number = self.newest - (len(self.secrets) - 1 - place)
        who = name.encode()
        head = _HEAD.pack(self.period, number % _MAX_NUMBER, _hint(who))
        secret, rest = self.secrets[place], head + who
        return lambda what: head + _mac(secret, what, rest)

    def check(self, ticket: bytes, what: bytes, name: str) -> int:
        """Verify that `ticket` gives the certificate holder `name` access to `what`, which is a
        chunk id or the id prefix of all chunks that one client session creates.

        :returns: the value of the leader's expiry counter (the period) when the ticket was issued.
            The caller may advance its own copy of the counter to it.
        :raises TicketRefused: if the ticket is missing, expired or invalid.
        :raises Unavailable: if it was signed with a secret that this server has not received yet.
        """
        if len(ticket) != _TICKET_BYTES:
            raise TicketRefused(
                "the access ticket is missing",
                advice=f"clients send tickets from release {RELEASES[Level.RIGHTS]} on",
            )
        period: int
        period, number, hint = _HEAD.unpack_from(ticket)
        age = (self.newest - number) % _MAX_NUMBER
        if period + LIFE_PERIODS <= self.period or len(self.secrets) <= age < _MAX_NUMBER // 2:
            raise TicketRefused("the access ticket has expired")
        if age >= _MAX_NUMBER // 2:
            raise Unavailable(
                "cannot verify the access ticket because this server has had no contact with a "
                "leader for too long"
            )
        who = name.encode()
        if hint != _hint(who):
            raise TicketRefused("the access ticket was issued to another client")
        mac = _mac(self.secrets[-1 - age], what, ticket[: _HEAD.size] + who)
        if not compare_digest(mac, ticket[_HEAD.size :]):
            raise TicketRefused("the access ticket is not valid for this request")
        return period


def _mac(secret: bytes, what: bytes, rest: bytes) -> bytes:
    return blake3(_LENGTH.pack(len(what)) + what + rest, key=secret).digest(_MAC_BYTES)


@lru_cache(1000)
def _hint(who: bytes) -> bytes:
    return blake3(who).digest(2)
