"""A simulated TCP connection.

Bytes are never lost or reordered, but a connection can become half-open: a reset is sent only once
and is lost on a cut link, and a host that loses power sends none. The surviving end finds out when
it sends data over a working link. An end that only receives never finds out.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random

from twisted.internet.error import ConnectionDone, ConnectionLost
from twisted.internet.interfaces import IDelayedCall, IProtocol, IPushProducer, IReactorTime
from twisted.python.failure import Failure

from filegrid.model import Address
from filegrid.net.transport.socket_tls import MAX_RESEND_SECONDS
from filegrid.runtime import Bytes

BUFFER_BYTES = 128 * 1024
"""The size of the socket buffers: the bytes a sender may have in flight before it is paused."""

SEGMENT_BYTES = 64 * 1024
"""The maximum number of bytes that are delivered at once."""

SEGMENT_SECONDS = 0.2
"""On a slow link, the bytes of this interval are delivered at once instead of packet by packet."""

BYTES_PER_SECOND = 1e9
"""The bandwidth of a healthy link."""

RESEND_SECONDS = 0.2
"""The retransmission timeout. On a cut link it doubles each time, as in TCP, up to the configured
maximum.
"""

SOON_SECONDS = 0.05
MIN_BYTES_PER_SECOND = 1e6


@dataclass(slots=True, kw_only=True)
class LinkConditions:
    """The conditions of the link from one host to another. They may be changed at any time."""

    latency_seconds: float = 0.0002
    jitter_seconds: float = 0.0
    bytes_per_second: float = BYTES_PER_SECOND
    cut: bool = False
    splits: bool = False  # deliver in random small pieces
    window_bytes: int = 0
    """The TCP window: the bytes that may be in flight at once. With 0, each segment waits for the
    previous one to arrive, which suits low-latency links.
    """

    @property
    def segment_bytes(self) -> int:
        """The maximum number of bytes that this link delivers at once."""
        return max(1, min(SEGMENT_BYTES, int(self.bytes_per_second * SEGMENT_SECONDS)))

    @property
    def is_fast(self) -> bool:
        """Whether the link is up, with a latency below ``SOON_SECONDS`` and a bandwidth of at least
        ``MIN_BYTES_PER_SECOND``.
        """
        return (
            not self.cut
            and self.latency_seconds < SOON_SECONDS
            and self.bytes_per_second >= MIN_BYTES_PER_SECOND
        )


@dataclass(slots=True)
class Host:
    """A host of the simulated network, and the state of its process.

    :ivar run: a counter that distinguishes successive processes on the host.
    :ivar dark: whether the host is without power.
    :ivar connections: the local connection endpoints, ordered so that runs are deterministic.
    """

    name: str
    run: int = 0
    paused: bool = False
    dark: bool = False
    connections: dict[Endpoint, None] = field(default_factory=dict)


def _until_sent_again(lost_seconds: float) -> float:
    """Return the time until the next retransmission of data lost `lost_seconds` ago."""
    gap, again_at = RESEND_SECONDS, RESEND_SECONDS
    while again_at < lost_seconds:
        gap = min(2 * gap, MAX_RESEND_SECONDS)
        again_at += gap
    return again_at - lost_seconds


class Endpoint:
    """One end of a connection: a transport and its outgoing bytes in flight.

    :param conditions: the latency, bandwidth and faults of the link to the peer.
    """

    peer: Endpoint

    def __init__(
        self,
        clock: IReactorTime,
        random: Random,
        host: Host,
        protocol: IProtocol,
        conditions: LinkConditions,
    ) -> None:
        self.host = host
        self._clock = clock
        self._random = random
        self._conditions = conditions
        self._protocol = protocol
        self._sending: deque[bytes] = deque()  # written, not yet arrived
        self._sending_bytes = 0
        self._carrying: IDelayedCall | None = None
        self._free_at = 0.0
        self._written: deque[tuple[int, float]] = deque()  # end offset and time of each write
        self._arrived_bytes = 0
        self.received_bytes = 0
        self._lost_at: float | None = None  # when a segment first hit a cut link
        self._producer: IPushProducer | None = None
        self._producer_paused = False
        self._reading = True
        self._closing = False
        self._gone = False

    def open(self) -> None:
        self.descriptor = len(self.host.connections)
        self.host.connections[self] = None
        self._protocol.makeConnection(self)  # type: ignore[arg-type]

    # The transport interface.

    @property
    def _buffer_bytes(self) -> int:
        return max(
            BUFFER_BYTES, self._conditions.window_bytes // 2
        )  # the other half is acknowledged

    @property
    def unsent_bytes(self) -> int:
        return self._sending_bytes

    untaken_bytes = unsent_bytes

    def write(self, data: Bytes) -> None:
        if self._gone or self._closing or not data:
            return
        kept = bytes(data)
        self._sending.append(kept)
        self._sending_bytes += len(kept)
        if self._conditions.window_bytes:
            end = self._arrived_bytes + self._sending_bytes
            self._written.append((end, self._clock.seconds()))
        if (
            self._sending_bytes >= self._buffer_bytes
            and self._producer
            and not self._producer_paused
        ):
            self._producer_paused = True
            self._producer.pauseProducing()
        self.transmit()

    def writeSequence(self, data: Sequence[Bytes]) -> None:
        for piece in data:
            self.write(piece)

    def registerProducer(self, producer: IPushProducer, streaming: bool) -> None:
        assert streaming and self._producer is None
        if self._gone:
            producer.stopProducing()
            return
        self._producer = producer
        self._producer_paused = self._sending_bytes >= self._buffer_bytes
        if self._producer_paused:
            producer.pauseProducing()

    def unregisterProducer(self) -> None:
        self._producer = None
        self._producer_paused = False

    def pauseProducing(self) -> None:
        self._reading = False

    def resumeProducing(self) -> None:
        self._reading = True
        self.peer.transmit()

    def stopProducing(self) -> None:
        self.loseConnection()

    def loseConnection(self) -> None:
        self._closing = True
        self.transmit()

    def abortConnection(self) -> None:
        if not self._gone:
            self.vanish(notify_self=True)

    def getPeer(self) -> Address:
        return Address(self.peer.host.name, 0)

    def getHost(self) -> Address:
        return Address(self.host.name, 0)

    # Delivery to the peer.

    def transmit(self) -> None:
        """Send the next segment, if there is one and the link allows it."""
        if self._carrying is not None or self._gone:
            return
        if not self._sending and not self._closing:
            return
        conditions = self._conditions
        if self.peer._gone:
            self._send_to_closed_peer(conditions.latency_seconds)
            return
        now = self._clock.seconds()
        if conditions.cut:
            self._lost_at = now if self._lost_at is None else self._lost_at
            return
        if not self.peer._takes():
            return
        if self._lost_at is not None:
            delay = _until_sent_again(now - self._lost_at) + conditions.latency_seconds
            self._carrying = self._clock.callLater(delay, self._arrived)
            return
        size = len(self._sending[0]) if self._sending else 0
        if conditions.window_bytes:
            size = min(self._sending_bytes, conditions.segment_bytes)
            self._free_at = (
                max(self._written_at(), self._free_at) + size / conditions.bytes_per_second
            )
            delay = max(0.0, self._free_at + conditions.latency_seconds - now)
            self._carrying = self._clock.callLater(delay, self._arrived)
            return
        start = max(now, self._free_at)
        self._free_at = start + min(size, conditions.segment_bytes) / conditions.bytes_per_second
        delay = self._free_at - now
        # Only the first segment of a burst incurs latency; the rest are already in flight.
        if start == now:
            delay += conditions.latency_seconds
            if conditions.jitter_seconds:
                delay += self._random.uniform(0, conditions.jitter_seconds)
        self._carrying = self._clock.callLater(delay, self._arrived)

    def _written_at(self) -> float:
        """Return the time at which the next byte to arrive was written."""
        while self._written and self._written[0][0] <= self._arrived_bytes:
            self._written.popleft()
        return self._written[0][1] if self._written else self._clock.seconds()

    def _arrived(self) -> None:
        self._carrying = None
        conditions = self._conditions
        if self._gone or self.peer._gone or conditions.cut or not self.peer._takes():
            self._free_at = 0.0
            self.transmit()
            return
        self._lost_at = None
        if not self._sending:
            if self._closing:
                self._closed()
            return
        piece = self._next_piece(conditions)
        self._sending_bytes -= len(piece)
        self._arrived_bytes += len(piece)
        self.peer._receive(piece)
        if (
            self._producer_paused
            and self._sending_bytes < self._buffer_bytes // 2
            and self._producer
        ):
            self._producer_paused = False
            self._producer.resumeProducing()
        self.transmit()

    def _send_to_closed_peer(self, seconds: float) -> None:
        """Send to a peer that has closed. Its host answers with a reset as soon as it can."""
        self._carrying = self._clock.callLater(seconds, self._refused)

    def _refused(self) -> None:
        if self._is_answered():
            self._carrying = None
            self._lose(Failure(ConnectionLost()))
        else:
            self._send_to_closed_peer(RESEND_SECONDS)

    def _is_answered(self) -> bool:
        """Return whether a packet can make the round trip to the peer's host."""
        return not (self.peer.host.dark or self._conditions.cut or self.peer._conditions.cut)

    def _next_piece(self, conditions: LinkConditions) -> bytes:
        """Remove and return the next segment: several small writes, or part of a large one."""
        most = conditions.segment_bytes
        if conditions.splits:
            most = self._random.randint(1, 3000)
        parts: list[bytes] = []
        room = most
        while self._sending and room:
            first = self._sending.popleft()
            parts.append(first[:room])
            if len(first) > room:
                self._sending.appendleft(first[room:])
            room -= len(parts[-1])
        return b"".join(parts)

    def _takes(self) -> bool:
        return self._reading and not self.host.paused

    def _receive(self, piece: bytes) -> None:
        if not self._gone:
            self.received_bytes += len(piece)
            self._protocol.dataReceived(piece)

    def _closed(self) -> None:
        """Close the connection cleanly after all data was delivered, and notify both ends."""
        self.vanish(notify_self=True, clean=True)

    def vanish(
        self, *, notify_self: bool = False, clean: bool = False, notify_peer: bool = True
    ) -> None:
        """Close the connection.

        :param notify_self: whether to notify this end.
        :param notify_peer: whether to notify the peer if the link to it is up.
        """
        if self._gone:
            return
        reason = Failure(ConnectionDone() if clean else ConnectionLost())
        self._leave()
        if notify_self:
            self._clock.callLater(0, self._lose_here, reason, self.host.run)
        if notify_peer and not self._conditions.cut:
            self._clock.callLater(self._conditions.latency_seconds, self.peer._lose, reason)
        elif not self.peer._gone:
            self.peer.transmit()

    def _lose(self, reason: Failure) -> None:
        if self.host.paused:
            self._clock.callLater(RESEND_SECONDS, self._lose, reason)
        elif not self._gone:
            self._leave()
            self._protocol.connectionLost(reason)

    def _lose_here(self, reason: Failure, run: int) -> None:
        if self.host.run == run:  # otherwise the process has exited
            self._protocol.connectionLost(reason)

    def _leave(self) -> None:
        self._gone = True
        self.host.connections.pop(self, None)
        if self._carrying is not None and self._carrying.active():
            self._carrying.cancel()
        self._carrying = None
        self._sending.clear()
        self._sending_bytes = 0
        if self._producer is not None:
            self._producer.stopProducing()
