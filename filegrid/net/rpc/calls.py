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
    """Who calls, over which link, and the envelope of the call.

    :ivar acting_for: of a gateway: the name of the key for which it asks, once that was looked at.
    """

    link: Link
    peer: Identity
    call: wire.Call
    acting_for: str = ""

    def receive_into(self, sink: Sink) -> None:
        """Direct the call's data frames; to be said before the handler first awaits anything."""
        self.link.receive_into(self.call.id, sink)

    def attach(self, pieces: Sequence[memoryview]) -> None:
        """Send these bytes together with the answer, which is to follow at once."""
        self.link.attach(self.call.id, pieces)

    async def send(
        self,
        body: bytes | memoryview,
        section: wire.Data.Section.ValueType = wire.Data.SECTION_CONTENT,
    ) -> None:
        """Send a piece of the transfer back, then wait until the transport takes more."""
        self.link.send_data(self.call.id, body, section=section)
        await self.link.drained()


Handler: TypeAlias = Callable[[Caller, Message], Awaitable[Message]]


@dataclass(frozen=True, slots=True)
class Method:
    """What answers a request, and for whom."""

    roles: frozenset[Role]
    handle: Handler


class answers(Generic[Request]):
    """Marks the method of a service that answers these requests, and for whom."""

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
    """Who may ask what of a service of this class: roles by the request's field in ``Call``."""
    return {name: roles for _, name, roles in _marked(service)}


def methods_of(service: object) -> dict[str, Method]:
    """All that :class:`answers` marked in the class of `service`, by the request's field."""
    return {
        name: Method(roles, getattr(service, method))
        for method, name, roles in _marked(type(service))
    }


def _marked(service: type) -> Iterator[tuple[str, str, frozenset[Role]]]:
    """Method, request and roles; what a class inherits too, where it has its own way of it."""
    for part in reversed(service.__mro__):
        for method, function in vars(part).items():
            for name, roles in getattr(function, _MARK, {}).items():
                yield method, name, roles


class Service(Protocol):
    """What a node answers on its links."""

    @property
    def methods(self) -> Mapping[str, Method]:
        """By the name of the request's field in :class:`Call`."""

    def link_up(self, link: Link) -> None:
        """The HELLOs are exchanged.

        :raises GridError: to refuse the link.
        """

    def link_down(self, link: Link, error: GridError) -> None:
        """A link that was up is gone."""


class NoService:
    """What a pure caller answers: nothing."""

    methods: Mapping[str, Method] = {}

    def link_up(self, link: Link) -> None:
        pass

    def link_down(self, link: Link, error: GridError) -> None:
        pass
