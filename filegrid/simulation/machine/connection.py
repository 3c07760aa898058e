"""One connection of the simulated network, as TCP would have it.

No byte of it is lost or reordered. It may end at one side alone: a reset is sent once, and is lost
where the way is cut; a host that loses power says nothing at all. The other side is half-open then:
whoever sends on it is told so, once something passes again, and whoever only listens never is.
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
"""What a sender may have under way before its producer is paused, as a socket's buffers."""

SEGMENT_BYTES = 64 * 1024
"""The most that arrives at once."""

SEGMENT_SECONDS = 0.2
"""What a slow way brings within this arrives at once: a real one brings each packet by itself."""

BYTES_PER_SECOND = 1e9
"""Of a way that nothing is wrong with."""

RESEND_SECONDS = 0.2
"""What nobody takes, or answers, is sent again after so long. On a way that is cut twice as long
passes each time, as with TCP, up to what connections are told."""

SOON_SECONDS = 0.05
MIN_BYTES_PER_SECOND = 1e6


@dataclass(slots=True, kw_only=True)
class Weather:
    """How bytes fare from one host to another; change it at any time."""

    latency_seconds: float = 0.0002
    jitter_seconds: float = 0.0
    bytes_per_second: float = BYTES_PER_SECOND
    cut: bool = False
    splits: bool = False  # deliver in random small pieces
    window_bytes: int = 0
    """Under way at once, as of a TCP that knows the way: what follows does not wait for what is
    before it to arrive. 0: each segment does, which suits short ways."""

    @property
    def segment_bytes(self) -> int:
        """The most that arrives at once."""
        return max(1, min(SEGMENT_BYTES, int(self.bytes_per_second * SEGMENT_SECONDS)))

    @property
    def is_fair(self) -> bool:
        """Whether a short message arrives soon."""
        return (
            not self.cut
            and self.latency_seconds < SOON_SECONDS
            and self.bytes_per_second >= MIN_BYTES_PER_SECOND
        )


@dataclass(slots=True)
class Host:
    """A machine of the network, and the process on it.

    :ivar run: of its process.
    :ivar dark: whether it is without power.
    :ivar connections: their ends here, in order: every run is alike.
    """

    name: str
    run: int = 0
    paused: bool = False
    dark: bool = False
    connections: dict[End, None] = field(default_factory=dict)


def _until_sent_again(lost_seconds: float) -> float:
    """How long it takes yet until what was lost so long ago is sent once more."""
    gap, again_at = RESEND_SECONDS, RESEND_SECONDS
    while again_at < lost_seconds:
        gap = min(2 * gap, MAX_RESEND_SECONDS)
        again_at += gap
    return again_at - lost_seconds


class End:
    """One end of a connection: a transport, and the bytes on their way from it.

    :param weather: on the way to the peer.
    """

    peer: End

    def __init__(
        self,
        clock: IReactorTime,
        random: Random,
        host: Host,
        protocol: IProtocol,
        weather: Weather,
    ) -> None:
        self.host = host
        self._clock = clock
        self._random = random
        self._weather = weather
        self._protocol = protocol
        self._sending: deque[bytes] = deque()  # written, not yet arrived
        self._sending_bytes = 0
        self._carrying: IDelayedCall | None = None
        self._free_at = 0.0
        self._written: deque[tuple[int, float]] = deque()  # up to which byte, and when
        self._arrived_bytes = 0
        self.received_bytes = 0
        self._lost_at: float | None = None  # when the first piece met a way that is cut
        self._producer: IPushProducer | None = None
        self._producer_paused = False
        self._reading = True
        self._closing = False
        self._gone = False

    def open(self) -> None:
        self.descriptor = len(self.host.connections)
        self.host.connections[self] = None
        self._protocol.makeConnection(self)  # type: ignore[arg-type]

    # The transport's face.

    @property
    def _buffer_bytes(self) -> int:
        return max(BUFFER_BYTES, self._weather.window_bytes // 2)  # the other half is acknowledged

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
        if self._weather.window_bytes:
            end = self._arrived_bytes + self._sending_bytes
            self._written.append((end, self._clock.seconds()))
        if (
            self._sending_bytes >= self._buffer_bytes
            and self._producer
            and not self._producer_paused
        ):
            self._producer_paused = True
            self._producer.pauseProducing()
        self.carry()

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
        self.peer.carry()

    def stopProducing(self) -> None:
        self.loseConnection()

    def loseConnection(self) -> None:
        self._closing = True
        self.carry()

    def abortConnection(self) -> None:
        if not self._gone:
            self.vanish(notify_self=True)

    def getPeer(self) -> Address:
        return Address(self.peer.host.name, 0)

    def getHost(self) -> Address:
        return Address(self.host.name, 0)

    # The way to the peer.

    def carry(self) -> None:
        """Set the next piece on its way, where there is one and the weather allows."""
        if self._carrying is not None or self._gone:
            return
        if not self._sending and not self._closing:
            return
        weather = self._weather
        if self.peer._gone:
            self._send_in_vain(weather.latency_seconds)
            return
        now = self._clock.seconds()
        if weather.cut:
            self._lost_at = now if self._lost_at is None else self._lost_at
            return
        if not self.peer._takes():
            return
        if self._lost_at is not None:
            delay = _until_sent_again(now - self._lost_at) + weather.latency_seconds
            self._carrying = self._clock.callLater(delay, self._arrived)
            return
        size = len(self._sending[0]) if self._sending else 0
        if weather.window_bytes:
            size = min(self._sending_bytes, weather.segment_bytes)
            self._free_at = max(self._written_at(), self._free_at) + size / weather.bytes_per_second
            delay = max(0.0, self._free_at + weather.latency_seconds - now)
            self._carrying = self._clock.callLater(delay, self._arrived)
            return
        start = max(now, self._free_at)
        self._free_at = start + min(size, weather.segment_bytes) / weather.bytes_per_second
        delay = self._free_at - now
        # Latency is felt by the first piece of a burst; those behind it are already under way.
        if start == now:
            delay += weather.latency_seconds
            if weather.jitter_seconds:
                delay += self._random.uniform(0, weather.jitter_seconds)
        self._carrying = self._clock.callLater(delay, self._arrived)

    def _written_at(self) -> float:
        """When the next byte to arrive was written."""
        while self._written and self._written[0][0] <= self._arrived_bytes:
            self._written.popleft()
        return self._written[0][1] if self._written else self._clock.seconds()

    def _arrived(self) -> None:
        self._carrying = None
        weather = self._weather
        if self._gone or self.peer._gone or weather.cut or not self.peer._takes():
            self._free_at = 0.0
            self.carry()
            return
        self._lost_at = None
        if not self._sending:
            if self._closing:
                self._closed()
            return
        piece = self._next_piece(weather)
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
        self.carry()

    def _send_in_vain(self, seconds: float) -> None:
        """The other end of this connection is gone: the host there says so, as soon as it can."""
        self._carrying = self._clock.callLater(seconds, self._refused)

    def _refused(self) -> None:
        if self._is_answered():
            self._carrying = None
            self._lose(Failure(ConnectionLost()))
        else:
            self._send_in_vain(RESEND_SECONDS)

    def _is_answered(self) -> bool:
        """Whether a packet gets to the other host, and an answer back."""
        return not (self.peer.host.dark or self._weather.cut or self.peer._weather.cut)

    def _next_piece(self, weather: Weather) -> bytes:
        """A segment: several small writes together, or a part of a large one."""
        most = weather.segment_bytes
        if weather.splits:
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
        """All was delivered and this side wants to end: both ends are told."""
        self.vanish(notify_self=True, clean=True)

    def vanish(self, *, notify_self: bool = False, clean: bool = False, told: bool = True) -> None:
        """End the connection.

        :param notify_self: whether this end is told.
        :param told: whether the peer is, where the way to it is open.
        """
        if self._gone:
            return
        reason = Failure(ConnectionDone() if clean else ConnectionLost())
        self._leave()
        if notify_self:
            self._clock.callLater(0, self._lose_here, reason, self.host.run)
        if told and not self._weather.cut:
            self._clock.callLater(self._weather.latency_seconds, self.peer._lose, reason)
        elif not self.peer._gone:
            self.peer.carry()

    def _lose(self, reason: Failure) -> None:
        if self.host.paused:
            self._clock.callLater(RESEND_SECONDS, self._lose, reason)
        elif not self._gone:
            self._leave()
            self._protocol.connectionLost(reason)

    def _lose_here(self, reason: Failure, run: int) -> None:
        if self.host.run == run:  # else the process is gone, and nobody is there to be told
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
