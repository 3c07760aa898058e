"""Run Twisted's connection tests against FileGrid's TLS transport."""

from __future__ import annotations

from typing import Any

from twisted.internet._producer_helpers import _PullToPush
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTCP
from twisted.internet.protocol import Protocol, connectionDone
from twisted.internet.test.connectionmixins import ConnectionTestsMixin, EndpointCreator
from twisted.internet.test.reactormixins import ReactorBuilder
from twisted.internet.test.test_tcp import AbortConnectionMixin
from twisted.python.failure import Failure

from filegrid.model import Address
from filegrid.net.transport.handshake import TlsConnection
from filegrid.net.transport.network import TlsNetwork
from tests.net.pki_fixtures import credentials


class Port:
    def __init__(self, address: Address) -> None:
        self.address = address

    def getHost(self) -> Address:
        return self.address


class Transport:
    """A wrapper that adds the methods that Twisted's transports have beyond their interfaces."""

    def __init__(self, ours: TlsConnection) -> None:
        self._ours = ours
        self._pushing: Any = None
        self.startReading = ours.resumeProducing
        self.stopReading = ours.pauseProducing

    def __getattr__(self, name: str) -> Any:
        return getattr(self._ours, name)

    def registerProducer(self, producer: Any, streaming: bool) -> None:
        """Register a producer, adapting a pull producer to push as Twisted's TLS does."""
        if streaming:
            self._ours.registerProducer(producer, True)
            return
        self._pushing = _PullToPush(producer, self)
        self._ours.registerProducer(self._pushing, True)
        self._pushing.startStreaming()

    def unregisterProducer(self) -> None:
        if self._pushing is not None:
            self._pushing.stopStreaming()
        self._ours.unregisterProducer()


class Between(Protocol):
    """An adapter that gives a protocol from Twisted's tests a :class:`Transport`."""

    def __init__(self, tested: Any) -> None:
        self.tested = tested

    def connectionMade(self) -> None:
        assert isinstance(self.transport, TlsConnection)
        self.tested.makeConnection(Transport(self.transport))

    def dataReceived(self, data: bytes) -> None:
        self.tested.dataReceived(data)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.tested.connectionLost(reason)

    def logPrefix(self) -> str:
        return str(self.tested.logPrefix())


class Endpoint:
    """A client or server endpoint for Twisted's tests."""

    def __init__(self, reactor: Any, name: str, address: Address) -> None:
        self._network = TlsNetwork(reactor, credentials(name), reactor)
        self._address = address

    def listen(self, factory: Any) -> Deferred[Port]:
        return Deferred.fromCoroutine(self._listen(factory))

    def connect(self, factory: Any) -> Deferred[Any]:
        return Deferred.fromCoroutine(self._connect(factory))

    async def _listen(self, factory: Any) -> Port:
        listener = await self._network.listen(self._address, lambda _: _built(factory))
        return Port(listener.address)

    async def _connect(self, factory: Any) -> Any:
        connecting = self._network.connect(
            self._address, lambda _: _built(factory), timeout_seconds=30
        )
        between: Any = await connecting
        return between.tested


def _built(factory: Any) -> Between:
    return Between(factory.buildProtocol(None))


class Endpoints(EndpointCreator):
    def server(self, reactor: Any) -> Endpoint:
        return Endpoint(reactor, "head-1", Address("127.0.0.1", 0))

    def client(self, reactor: Any, serverAddress: Address) -> Endpoint:
        return Endpoint(reactor, "alice", serverAddress)


class TlsTests(ReactorBuilder, ConnectionTestsMixin, AbortConnectionMixin):
    requiredInterfaces = (IReactorTCP,)
    endpoints = Endpoints()
    _reactors = ["twisted.internet.epollreactor.EPollReactor"]


globals().update(TlsTests.makeTestCaseClasses())
