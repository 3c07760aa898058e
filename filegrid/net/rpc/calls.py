"""Incoming calls: the caller, the handlers of a service, and the roles that may call them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, NamedTuple, Protocol, TypeAlias, TypeVar

from google.protobuf.message import Message

from filegrid.errors import GridError
from filegrid.model import Identity, Role
from filegrid.net.rpc.exchange import REQUEST_FIELDS, Answer, Sink
from filegrid.net.rpc.link import Link
from filegrid.protocol.wire import frame_pb2 as wire

Request = TypeVar("Request", bound=Message)
Owner = TypeVar("Owner")


class Caller(NamedTuple):
    """The context of an incoming call: the peer, its link and the call envelope.

    :ivar acting_for: for a gateway, the name of the access key on whose behalf it calls. It is set
        once the key has been checked.
    """

    link: Link
    peer: Identity
    call: wire.Call
    acting_for: str = ""

    def receive_into(self, sink: Sink) -> None:
        """Route the call's data frames to `sink`. Call this before the handler's first await."""
        self.link.receive_into(self.call.id, sink)

    def attach(self, pieces: Sequence[memoryview]) -> None:
        """Send data together with the response, which must follow immediately."""
        self.link.attach(self.call.id, pieces)

    async def send(
        self,
        body: bytes | memoryview,
        section: wire.Data.Section.ValueType = wire.Data.SECTION_CONTENT,
    ) -> None:
        """Send one data frame to the caller, then wait until the transport can take more."""
        self.link.send_data(self.call.id, body, section=section)
        await self.link.drained()


Handler: TypeAlias = Callable[[Caller, Message], Awaitable[Message]]


@dataclass(frozen=True, slots=True)
class Method:
    """A request handler and the roles that may call it."""

    roles: frozenset[Role]
    handle: Handler


class answers(Generic[Request]):
    """A decorator that marks a method as the handler of `requests`, callable by `roles`."""

    def __init__(self, roles: frozenset[Role], *requests: type[Request]) -> None:
        self._roles = roles
        self._names = [REQUEST_FIELDS[request.DESCRIPTOR.full_name] for request in requests]

    def __call__(
        self, handle: Callable[[Owner, Caller, Request], Coroutine[Any, Any, Answer]]
    ) -> Callable[[Owner, Caller, Request], Coroutine[Any, Any, Answer]]:
        setattr(handle, _MARK, dict.fromkeys(self._names, self._roles))
        return handle


_MARK = "_answers"


def answered_by(service: type) -> dict[str, frozenset[Role]]:
    """Return the certificate roles that may make each RPC of a service class, keyed by the
    request's field name in the protobuf message ``Call``.
    """
    return {name: roles for _, name, roles in _marked(service)}


def methods_of(service: object) -> dict[str, Method]:
    """Return a service's RPC handlers (its methods decorated with :class:`answers`), keyed by the
    request's field name in the protobuf message ``Call``.
    """
    return {
        name: Method(roles, getattr(service, method))
        for method, name, roles in _marked(type(service))
    }


def _marked(service: type) -> Iterator[tuple[str, str, frozenset[Role]]]:
    """Yield the method name, request name and allowed roles of each handler in a service class and
    its base classes.
    """
    for part in reversed(service.__mro__):
        for method, function in vars(part).items():
            for name, roles in getattr(function, _MARK, {}).items():
                yield method, name, roles


class Service(Protocol):
    """The request handlers and link callbacks of a node."""

    @property
    def methods(self) -> Mapping[str, Method]:
        """The RPC handlers, keyed by the request's field name in the protobuf message ``Call``."""

    def link_up(self, link: Link) -> None:
        """Accept a link after both ends have sent HELLO.

        :raises GridError: to reject the link.
        """

    def link_down(self, link: Link, error: GridError) -> None:
        """Handle the loss of an established link."""


class NoService:
    """The service of an endpoint that only makes calls and handles none."""

    methods: Mapping[str, Method] = {}

    def link_up(self, link: Link) -> None:
        pass

    def link_down(self, link: Link, error: GridError) -> None:
        pass
