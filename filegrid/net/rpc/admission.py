"""Who is let in: nobody who was revoked, and clients that only stay connected leave room."""

from __future__ import annotations

import math

from twisted.logger import Logger

from filegrid.errors import Busy, GridError, NotPermitted
from filegrid.net.rpc.link import Link
from filegrid.runtime import Runtime
from filegrid.storage.descriptors import check_room

TOLD_SECONDS = 60.0
"""Between two lines of the log about it: they come again and again."""

_log = Logger()


class Door:
    """Of one listener."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._told_at = -math.inf

    def check(self, link: Link) -> None:
        """:raises Busy: where there is no room for the peer.
        :raises NotPermitted: where its certificate was revoked.
        """
        assert link.transport is not None
        try:
            self._runtime.revocations.check(link.peer)
            check_room(link.transport.descriptor, self._runtime.most_open, link.peer)
        except (Busy, NotPermitted) as error:
            now = self._runtime.clock.seconds()
            if now - self._told_at >= TOLD_SECONDS:
                self._told_at = now
                _log.warn("{peer} is turned away: {error}", peer=link.peer, error=error)
            raise


class AcceptedLink(Link):
    """The end that a listener has. Whoever is not let in is told why, and when to come again, in
    the place of HELLO: after that he would believe himself in, and come again at once (R23).

    :ivar turned_away: whether that is so; the door has told the log.
    """

    door: Door
    turned_away = False

    def connectionMade(self) -> None:
        try:
            self.door.check(self)
        except GridError as error:
            self.turned_away = True
            self.close(error)
        else:
            super().connectionMade()
