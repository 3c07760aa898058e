"""Find the other heads, and pass their addresses on to chunk servers, health nodes and clients."""

from __future__ import annotations

from contextlib import suppress

from filegrid.config.settings import Settings
from filegrid.errors import InvalidRequest
from filegrid.head.log.head_log import HeadLog
from filegrid.head.servers.roster import Roster
from filegrid.head.state.view import NamespaceView
from filegrid.model import Address, Role
from filegrid.net.election_driver import ElectionDriver
from filegrid.net.known_heads import remember_heads, remembered_heads
from filegrid.net.rpc.dial import MAX_BACKOFF_SECONDS
from filegrid.net.rpc.link import Link
from filegrid.protocol.wire.frame_pb2 import CurrentHeads
from filegrid.runtime import Runtime

DIAL_BACK_SECONDS = MAX_BACKOFF_SECONDS + 1
"""How long the known addresses are tried before the address in a head's HELLO. Dialling one head
under two spellings would create two links that replace each other."""


def other_heads(runtime: Runtime, settings: Settings) -> list[Address]:
    """Return the addresses of the other heads: those in the settings, and those learned in earlier
    runs.
    """
    known = list(settings.other_heads)
    for address in remembered_heads(runtime):
        if not any(address.is_same(one) for one in (settings.address, *known)):
            known.append(address)
    return known


class HeadAddresses:
    """One head's view of where the heads listen.

    :param own: the address of this head.
    """

    def __init__(
        self,
        runtime: Runtime,
        own: Address,
        *,
        namespace: NamespaceView,
        log: HeadLog,
        election_driver: ElectionDriver,
        roster: Roster,
    ) -> None:
        self._runtime = runtime
        self._own = own
        self._namespace = namespace
        self._log = log
        self._election = election_driver
        self._roster = roster
        self._heads_linked_at: dict[Link, float] = {}
        self._sent_to_clients: dict[Link, list[str]] = {}

    def link_up(self, link: Link) -> None:
        assert link.peer_hello is not None
        if link.peer.role is Role.HEAD:
            self._heads_linked_at[link] = self._runtime.clock.seconds()
        elif link.peer_hello.wants_heads:
            self._sent_to_clients[link] = []
            self._announce(link)

    def link_down(self, link: Link) -> None:
        self._heads_linked_at.pop(link, None)
        self._sent_to_clients.pop(link, None)

    def tick(self) -> None:
        """Connect to the heads that were added to the grid, save their addresses for the next
        start, and send the current list to clients.
        """
        added = self._added()
        self._roster.learn_heads(added)
        self._election.learn(
            address for address in map(Address.parse, added) if not address.is_same(self._own)
        )
        remember_heads(self._runtime, added)
        self._dial_back()
        for link in list(self._sent_to_clients):
            self._announce(link)

    def _added(self) -> list[str]:
        """Return the addresses of the heads that the log and the metadata database list.

        A head that is being removed is included while it votes: a majority may need it.
        """
        voting = {voter.name for voter in self._log.voters}
        heads = {
            one.name: one.address
            for one in self._namespace.heads()
            if one.wanted or one.name in voting
        }
        # After a crash, an election may need these heads before their entries are applied again.
        heads |= {name: address for name, address in self._log.added.items() if name in voting}
        return [address for address in heads.values() if address]

    def _dial_back(self) -> None:
        """Connect to heads whose addresses were lost when the metadata was restored from a backup,
        using the address that each one gave when it connected to this head.
        """
        unlocated = {one.name for one in self._namespace.heads() if one.wanted and not one.address}
        now = self._runtime.clock.seconds()
        for link, linked_at in self._heads_linked_at.items():
            name = link.peer.name
            if (
                name in unlocated
                and now - linked_at >= DIAL_BACK_SECONDS
                and not self._election.last_address_of(name)
            ):
                assert link.peer_hello is not None
                with suppress(InvalidRequest):  # earlier releases send no address
                    self._election.learn([Address.parse(link.peer_hello.address)])

    def _announce(self, link: Link) -> None:
        """Send the heads' addresses to a client that lacks the current list, unless this head has
        no vote or knows no leader, and so may be out of date.
        """
        heads = self._roster.heads
        if heads == self._sent_to_clients[link]:
            return
        if self._election.leader is not None and self._election.me in self._log.voters:
            self._sent_to_clients[link] = heads
            link.tell(CurrentHeads(addresses=heads))
