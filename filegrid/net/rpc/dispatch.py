"""Dispatch a peer's calls to their handlers."""

from __future__ import annotations

from google.protobuf.message import Message
from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger

from filegrid.errors import Cancelled, GridError, InternalError, NotPermitted
from filegrid.model import Identity, Role
from filegrid.monitoring.tracer import Tracer
from filegrid.net.rpc.calls import Caller, Method, Service
from filegrid.net.rpc.exchange import Sink
from filegrid.net.rpc.link import Link, Reply
from filegrid.net.tasks import start_eagerly
from filegrid.protocol.connection import CallReceived, DataReceived
from filegrid.trace import Trace, enter, leave

_log = Logger()


class Dispatcher:
    """The incoming calls of one link.

    :param reply: sends the outcome of a call.
    """

    def __init__(
        self, link: Link, reply: Reply, *, service: Service, tracer: Tracer | None = None
    ) -> None:
        self._link = link
        self._tracer = tracer or Tracer()
        self._service = service
        self._reply = reply
        self._working: dict[int, Deferred[None]] = {}
        self._sinks: dict[int, Sink] = {}

    def __len__(self) -> int:
        return len(self._working)

    def link_up(self) -> None:
        self._service.link_up(self._link)

    def link_down(self, error: GridError) -> None:
        self._service.link_down(self._link, error)

    def begin(self, event: CallReceived) -> None:
        call, trace = event.call, None
        if call.trace_id:
            trace = Trace(call.trace_id, self._tracer.now, call.wants_spent)
        token = enter(trace)  # even if None, to mask the trace of another request
        work = start_eagerly(self._answer(event, trace))
        leave(token)
        if work is not None and not work.called:
            self._working[event.call.id] = work
            work.addBoth(self._ended, event.call.id)

    def _ended(self, _: object, call_id: int) -> None:
        self._working.pop(call_id, None)

    async def _answer(self, event: CallReceived, trace: Trace | None) -> None:
        peer, tracer = self._link.peer, self._tracer
        began_at = trace.began_at if trace is not None else tracer.now()
        outcome: Message | GridError
        try:
            method = self._service.methods.get(event.method)
            if method is None or peer.role not in method.roles:
                raise _not_permitted(peer, event.method, method)
            outcome = await method.handle(Caller(self._link, peer, event.call), event.request)
        except GridError as error:
            outcome = error
        except CancelledError:
            outcome = Cancelled("the call was cancelled", str(peer))
        except Exception:
            _log.failure("request {method} from {peer} failed", method=event.method, peer=peer)
            outcome = InternalError(
                f"request {event.method} failed unexpectedly",
                advice="see the node's log for details",
            )
        self._sinks.pop(event.call.id, None)
        seconds = tracer.now() - began_at
        tracer.calls.add(seconds, event.method)
        spent = tracer.end(trace, seconds, event.method, peer) if trace is not None else None
        self._reply(event.call.id, outcome, spent)

    # Data frames of incoming calls.

    def receive_into(self, call_id: int, sink: Sink) -> None:
        self._sinks[call_id] = sink

    def data_received(self, data: DataReceived) -> None:
        sink = self._sinks.get(data.call_id)
        if sink is not None:
            sink.data_received(data)
        # Otherwise the transfer was cancelled or failed while this frame was in flight.

    @property
    def held(self) -> bool:
        """Whether this end has paused the incoming data of any call."""
        return any(sink.held for sink in self._sinks.values())

    # Cancellation.

    def cancel(self, call_id: int) -> None:
        """Cancel a call at the peer's request."""
        self._lose_sink(call_id, Cancelled("the caller cancelled the request"))
        work = self._working.get(call_id)
        if work is not None:
            work.cancel()

    def end(self, error: GridError) -> None:
        """Cancel all calls because the link is lost."""
        for call_id in list(self._sinks):
            self._lose_sink(call_id, error)
        for work in list(self._working.values()):
            work.cancel()

    def _lose_sink(self, call_id: int, error: GridError) -> None:
        sink = self._sinks.pop(call_id, None)
        if sink is not None:
            sink.data_lost(error)


def _not_permitted(peer: Identity, name: str, method: Method | None) -> NotPermitted:
    advice = "use a certificate with a role that allows this request"
    if method is not None and Role.OPERATOR in method.roles:
        advice = "use an operator certificate, for example with --grid operator.toml"
    return NotPermitted(f"permission denied: {peer} may not call {name}", advice=advice)
