"""Who asks, and in which session."""

from __future__ import annotations

from filegrid.errors import InvalidRequest
from filegrid.head.state.view import View
from filegrid.model import Role, SessionId
from filegrid.net.rpc.calls import Caller
from filegrid.protocol.wire import journal_pb2 as journal


def asker_of(caller: Caller) -> journal.Asker:
    """Who wants it, as the log has it."""
    return journal.Asker(
        name=caller.acting_for or caller.peer.name,
        host=caller.link.peer_host,
        is_operator=caller.peer.role is Role.OPERATOR,
    )


def whereabouts(caller: Caller) -> str:
    """Many may use one certificate, on machines of their own."""
    host = caller.link.peer_host
    return f"{caller.peer.name} at {host}" if host else caller.peer.name


def need_session(view: View, caller: Caller, session_id: int) -> None:
    """:raises InvalidRequest: where it is not an open session of who asks."""
    session = view.session(SessionId(session_id))
    if session is None or session.client != caller.peer.name:
        raise InvalidRequest("the session is not open", advice="open a new one and begin again")
