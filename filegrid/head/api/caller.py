"""Identify the caller of a request and check its session."""

from __future__ import annotations

from filegrid.errors import InvalidRequest
from filegrid.head.state.view import NamespaceView
from filegrid.model import Role, SessionId
from filegrid.net.rpc.calls import Caller
from filegrid.protocol.wire import journal_pb2 as journal


def asker_of(caller: Caller) -> journal.Asker:
    """Return the caller's identity in the form that log entries record."""
    return journal.Asker(
        name=caller.acting_for or caller.peer.name,
        host=caller.link.peer_host,
        is_operator=caller.peer.role is Role.OPERATOR,
    )


def describe_caller(caller: Caller) -> str:
    """Return the caller's name and host. Several machines may share one certificate."""
    host = caller.link.peer_host
    return f"{caller.peer.name} at {host}" if host else caller.peer.name


def require_session(view: NamespaceView, caller: Caller, session_id: int) -> None:
    """Raise InvalidRequest unless `session_id` is an open session that belongs to the caller."""
    session = view.session(SessionId(session_id))
    if session is None or session.client != caller.peer.name:
        raise InvalidRequest("the session is not open", advice="open a new session and start again")
