"""Read and update the head addresses that this process remembers
(:mod:`filegrid.config.known_heads`).
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from twisted.logger import Logger

from filegrid.errors import InvalidRequest
from filegrid.model import Address
from filegrid.runtime import Runtime

_log = Logger()


def remembered_heads(runtime: Runtime) -> list[Address]:
    """Return the remembered addresses, without any that are malformed."""
    addresses = []
    for text in runtime.known_heads.addresses:
        with suppress(InvalidRequest):
            addresses.append(Address.parse(text))
    return addresses


def remember_heads(runtime: Runtime, addresses: Iterable[str]) -> None:
    """Store the addresses for the next start. A failure is logged, not raised."""
    try:
        runtime.known_heads.update(addresses)
    except OSError as error:
        _log.warn(
            "could not store the addresses of the heads; list them in the configuration: {error}",
            error=error,
        )
