"""Whose certificates open nothing any more, as one process knows it.

A revocation is a name and a time: it holds for every certificate of this name that is valid from
then on, or from earlier. So it also meets copies that nobody remembers, and what is issued later
under the same name opens again. Every connection is judged by it when it is made, whether TLS
resumed a session for it or not, and those that are up when the list changes.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from blake3 import blake3

from filegrid.errors import GridError, NotPermitted
from filegrid.lru import LruCache
from filegrid.model import Identity
from filegrid.protocol.wire import access_pb2 as wire

VALID_BEFORE_SECONDS = 24 * 3600
"""Certificates are valid from so long before they were issued on: clocks may be behind."""

GOODBYE_SECONDS = 1.0
"""What a peer that is cut off has to read why; less than it could do harm in."""

MAX_SEEN = 4096
"""Names that are remembered; for more, the clocks alone say which certificates are old."""

_NO_STATE = 0


class Ended(Protocol):
    """A connection, as far as it is judged here."""

    @property
    def peer(self) -> Identity: ...

    def close(self, error: GridError, *, within_seconds: float) -> None: ...


class Revocations:
    """The list, and the connections of this process.

    :ivar state: tells this list from others; 0 of an empty one.
    """

    def __init__(self) -> None:
        self.state = _NO_STATE
        self._until: dict[str, int] = {}
        self._links: dict[Ended, None] = {}  # in order: every run is alike
        self._seen: LruCache[str, int] = LruCache(MAX_SEEN)

    def check(self, peer: Identity) -> None:
        """:raises NotPermitted: where the peer's certificate was revoked."""
        self._remember(peer)
        until = self._until.get(peer.name)
        if until is not None and peer.valid_from <= until:
            raise NotPermitted(
                f"the certificate of {peer.name} was revoked",
                advice="ask an operator for a new one",
            )

    def watch(self, link: Ended) -> None:
        """Close this connection once its peer is revoked; until :meth:`forget`."""
        self._links[link] = None

    def forget(self, link: Ended) -> None:
        self._links.pop(link, None)

    def newest(self, name: str) -> int | None:
        """From when the newest certificate of this name is valid that came here; None: none did."""
        return self._seen.peek(name)

    def take(self, revocations: Iterable[wire.Revocation]) -> None:
        """Put this list in place of the one before, and close the connections that it ends."""
        self._until = {one.name: one.until for one in revocations}
        self.state = _state_of(self._until)
        for link in list(self._links):
            try:
                self.check(link.peer)
            except NotPermitted as error:
                link.close(error, within_seconds=GOODBYE_SECONDS)

    def _remember(self, peer: Identity) -> None:
        seen = self._seen.peek(peer.name)
        self._seen.put(peer.name, peer.valid_from if seen is None else max(seen, peer.valid_from))


def _state_of(until: dict[str, int]) -> int:
    """The same number for the same list, at every node."""
    if not until:
        return _NO_STATE
    text = "".join(f"{name} {seconds}\n" for name, seconds in sorted(until.items()))
    return int.from_bytes(blake3(text.encode()).digest(8), "big") or 1
