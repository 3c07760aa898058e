"""Admission control: reject revoked peers, and keep clients from using up all descriptors."""

from __future__ import annotations

import math

from twisted.logger import Logger

from filegrid.errors import Busy, GridError, NotPermitted
from filegrid.net.rpc.link import Link
from filegrid.runtime import Runtime
from filegrid.storage.descriptors import check_reserve

LOG_INTERVAL_SECONDS = 60.0
"""The minimum interval between log lines about rejections, because rejected peers keep retrying."""

_log = Logger()


class Admission:
    """The check that a listening port applies to each new connection: it rejects revoked
    certificates, and peers for which too few file descriptors are left.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._logged_at = -math.inf

    def check(self, link: Link) -> None:
        """Check that a link's peer may connect.

        :raises Busy: if there is no capacity for another connection from this peer.
        :raises NotPermitted: if the peer's certificate is revoked.
        """
        assert link.transport is not None
        try:
            self._runtime.revocations.check(link.peer)
            check_reserve(link.transport.descriptor, self._runtime.most_open, link.peer)
        except (Busy, NotPermitted) as error:
            now = self._runtime.clock.seconds()
            if now - self._logged_at >= LOG_INTERVAL_SECONDS:
                self._logged_at = now
                _log.warn("rejected a connection from {peer}: {error}", peer=link.peer, error=error)
            raise


class AcceptedLink(Link):
    """The server end of an RPC connection.

    A rejected peer receives the reason and a retry delay instead of the opening HELLO message.
    After a HELLO, it would consider the connection successful and reconnect without backoff (R23).

    :ivar rejected: whether the peer was rejected. The admission check logs rejections.
    """

    admission: Admission
    rejected = False

    def connectionMade(self) -> None:
        try:
            self.admission.check(self)
        except GridError as error:
            self.rejected = True
            self.close(error)
        else:
            super().connectionMade()
