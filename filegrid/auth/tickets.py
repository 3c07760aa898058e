"""Tickets: what a client shows to a chunk server, which need not ask a head then.

Where the grid has grants, chunk servers give and take bytes of clients only with one. The leading
head hands them out: with a file's manifest one to read each chunk, and with the places for new
chunks one to write those of the session.

No clock says when a ticket ends. Time is a number, the *period*, which the leader raises in the
state of the heads every few minutes, and which travels with heartbeats and with the tickets
themselves. A ticket is good in the period in which it was made and in the next one. Where no head
leads no ticket ends, nor can there be new ones.

It is made with a secret that heads and chunk servers share. A new one is told to all long before it
is used, and the one before is still honoured: so a server that hears no leader for a day goes on
with whoever has a ticket.

======  =====  ============================================================================
offset  bytes  what
======  =====  ============================================================================
0       4      the period in which it was made, big-endian
4       2      the lowest bits of the number of its secret, big-endian
6       2      of BLAKE3 over the name of whom it is for: only so that an error can say more
8       16     BLAKE3, keyed with the secret, over what follows
======  =====  ============================================================================

The length of what it opens, in 4 bytes; what it opens: a chunk id, or a session's 8 bytes of the
ids of its chunks; the ticket's first 8 bytes; the name in the certificate of whom it is for.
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
"""As BLAKE3 takes them."""

LIFE_PERIODS = 2
"""In which a ticket serves: the one in which it was made, and the next."""

_HEAD = struct.Struct(">IH2s")
_MAC_BYTES = 16
_TICKET_BYTES = _HEAD.size + _MAC_BYTES
_LENGTH = struct.Struct(">I")
_MAX_NUMBER = 1 << 16


def session_part(chunk_id: bytes) -> bytes:
    """What a ticket opens that is to write this chunk, and all others of its session."""
    return chunk_id[:8]


@dataclass(frozen=True, slots=True, kw_only=True)
class Keys:
    """What tickets are made and checked with.

    :ivar newest: the number of the last secret.
    :ivar secrets: the last one is for later, as soon as there are two.
    """

    period: int = 0
    newest: int = 0
    secrets: tuple[bytes, ...] = ()

    def __bool__(self) -> bool:
        """Whether there are any secrets."""
        return bool(self.secrets)

    @classmethod
    def from_wire(cls, keys: TicketKeys) -> Keys:
        return cls(period=keys.period, newest=keys.newest, secrets=tuple(keys.secrets))

    def to_wire(self) -> TicketKeys:
        return TicketKeys(period=self.period, newest=self.newest, secrets=self.secrets)

    def maker(self, name: str) -> Callable[[bytes], bytes]:
        """What makes tickets for the holder of a certificate; told what each is to open."""
        place = max(0, len(self.secrets) - 2)
        number = self.newest - (len(self.secrets) - 1 - place)
        who = name.encode()
        head = _HEAD.pack(self.period, number % _MAX_NUMBER, _hint(who))
        secret, rest = self.secrets[place], head + who
        return lambda what: head + _mac(secret, what, rest)

    def check(self, ticket: bytes, what: bytes, name: str) -> int:
        """See that a ticket opens something to the holder of a certificate.

        :returns: the period in which it was made: that one has begun.
        :raises TicketRefused: where it does not.
        :raises Unavailable: where it was made with a secret of which we have not heard.
        """
        if len(ticket) != _TICKET_BYTES:
            raise TicketRefused(
                "a head's ticket is missing",
                advice=f"clients have them from release {RELEASES[Level.RIGHTS]} on",
            )
        period: int
        period, number, hint = _HEAD.unpack_from(ticket)
        age = (self.newest - number) % _MAX_NUMBER
        if period + LIFE_PERIODS <= self.period or len(self.secrets) <= age < _MAX_NUMBER // 2:
            raise TicketRefused("its ticket has ended")
        if age >= _MAX_NUMBER // 2:
            raise Unavailable("this server has heard no leading head for too long")
        who = name.encode()
        if hint != _hint(who):
            raise TicketRefused("its ticket is for another client")
        mac = _mac(self.secrets[-1 - age], what, ticket[: _HEAD.size] + who)
        if not compare_digest(mac, ticket[_HEAD.size :]):
            raise TicketRefused("its ticket is for something else")
        return period


def _mac(secret: bytes, what: bytes, rest: bytes) -> bytes:
    return blake3(_LENGTH.pack(len(what)) + what + rest, key=secret).digest(_MAC_BYTES)


@lru_cache(1000)
def _hint(who: bytes) -> bytes:
    return blake3(who).digest(2)
