"""The certificate revocation list of one process.

A revocation is a name and a time. It covers every certificate with that name whose validity starts
at or before that time, including copies that are not on record. A certificate issued later under
the same name is valid. The list is checked for every new connection, including resumed TLS
sessions, and for all open connections whenever it changes.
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
"""How far certificates are backdated, to allow for clocks that are behind."""

CLOSE_GRACE_SECONDS = 1.0
"""How long a revoked peer has to read the error before its connection is cut."""

MAX_SEEN = 4096
"""The maximum number of names for which the newest certificate seen is remembered. Revocations of
other names rely on clocks alone.
"""

_NO_STATE = 0


class RevocableConnection(Protocol):
    """A connection that can be closed when its peer is revoked."""

    @property
    def peer(self) -> Identity: ...

    def close(self, error: GridError, *, within_seconds: float) -> None: ...


class Revocations:
    """The revocation list, and the open connections to check against it.

    :ivar state: a fingerprint of the list; 0 if it is empty.
    """

    def __init__(self) -> None:
        self.state = _NO_STATE
        self._until: dict[str, int] = {}
        self._links: dict[RevocableConnection, None] = {}  # ordered, for determinism
        self._seen: LruCache[str, int] = LruCache(MAX_SEEN)

    def check(self, peer: Identity) -> None:
        """Raise NotPermitted if the peer's certificate has been revoked."""
        self._remember(peer)
        until = self._until.get(peer.name)
        if until is not None and peer.valid_from <= until:
            raise NotPermitted(
                f"the certificate of {peer.name} was revoked",
                advice="ask an operator for a new one",
            )

    def watch(self, link: RevocableConnection) -> None:
        """Register an open connection, so that it is closed if its peer's certificate is revoked
        later. :meth:`forget` unregisters it.
        """
        self._links[link] = None

    def forget(self, link: RevocableConnection) -> None:
        self._links.pop(link, None)

    def newest(self, name: str) -> int | None:
        """Return the latest "not before" time among the certificates that peers named `name` have
        presented to this process, or None if none is remembered.
        """
        return self._seen.peek(name)

    def take(self, revocations: Iterable[wire.Revocation]) -> None:
        """Replace the revocation list, and close the connections of revoked peers."""
        self._until = {one.name: one.until for one in revocations}
        self.state = _fingerprint(self._until)
        for link in list(self._links):
            try:
                self.check(link.peer)
            except NotPermitted as error:
                link.close(error, within_seconds=CLOSE_GRACE_SECONDS)

    def _remember(self, peer: Identity) -> None:
        seen = self._seen.peek(peer.name)
        self._seen.put(peer.name, peer.valid_from if seen is None else max(seen, peer.valid_from))


def _fingerprint(until: dict[str, int]) -> int:
    """Return a fingerprint of a revocation list. Equal lists have the same fingerprint on every
    node.
    """
    if not until:
        return _NO_STATE
    text = "".join(f"{name} {seconds}\n" for name, seconds in sorted(until.items()))
    return int.from_bytes(blake3(text.encode()).digest(8), "big") or 1
