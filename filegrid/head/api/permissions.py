"""Who may ask a head for what, where anything is granted: a rule for each request of clients.

What is not in the table is for operators alone, whatever roles its method names. So who adds a
request and forgets to think of rights has closed it, not opened it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import Enum

from filegrid.errors import NotPermitted
from filegrid.head.api.caller import asker_of
from filegrid.head.api.frame_limit import cut
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.shares import HOLDER
from filegrid.model import CLIENTS, Right, Role
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire import head_pb2 as wire

MAX_LISTED = 1000
"""Grants looked at for one answer."""


class Rule(Enum):
    """What guards a request."""

    APPLIED = (
        "a change, looked at when it is applied: see filegrid/head/state/required_permissions.py"
    )
    SEEN = "it is answered from what the caller may see: see filegrid/head/state/authorized_view.py"
    WHOLE = "it tells of everybody's files, and is for those who may read all of them"
    FREE = "it tells nothing of any file"


RULES = {
    "open_session": Rule.FREE,
    "close_session": Rule.FREE,
    "keep_session": Rule.FREE,
    "stage_chunks": Rule.FREE,  # of the caller's own upload, and in no file before Publish
    "renew": Rule.FREE,
    "get_signing_key": Rule.FREE,  # for gateways alone
    "complain": Rule.FREE,
    "get_status": Rule.FREE,  # machines, and sums over the whole grid
    "make_folder": Rule.APPLIED,
    "set_attributes": Rule.APPLIED,
    "publish": Rule.APPLIED,
    "copy_file": Rule.APPLIED,
    "rename": Rule.APPLIED,
    "remove": Rule.APPLIED,
    "restore_trash": Rule.APPLIED,
    "set_grant": Rule.APPLIED,
    "change_many": Rule.APPLIED,
    "add_share": Rule.APPLIED,
    "remove_share": Rule.APPLIED,
    "stat": Rule.SEEN,
    "stat_many": Rule.SEEN,
    "list": Rule.SEEN,
    "list_keys": Rule.SEEN,
    "open_file": Rule.SEEN,
    "open_many": Rule.SEEN,
    "manifest": Rule.SEEN,
    "allocate": Rule.SEEN,
    "list_trash": Rule.SEEN,
    "list_policies": Rule.SEEN,
    "list_grants": Rule.SEEN,
    "list_shares": Rule.SEEN,
    "get_history": Rule.SEEN,
    "list_deficits": Rule.WHOLE,
    "what_if": Rule.WHOLE,
    "get_events": Rule.WHOLE,
}
"""By the request's field in ``Call``."""


def check(request: str, caller: Caller, view: Namespace) -> None:
    """See that a request may be answered, as far as that does not depend on what is in it. Whoever
    has only a link finds no grid open.

    :param request: its field in ``Call``.
    :raises NotPermitted: where it may not.
    """
    is_open = view.is_open and not caller.acting_for.startswith(HOLDER)
    if is_open or caller.peer.role not in CLIENTS:
        return
    if caller.peer.role is Role.GATEWAY and not caller.acting_for:
        return  # what it may ask for itself is looked at before
    asker, rule = asker_of(caller), RULES.get(request)
    if rule is Rule.WHOLE:
        view.seen_by(asker).need(Right.READ, "/")
    elif rule is None and not asker.is_operator:
        raise NotPermitted("this is for operators", asker.name)


class Grants:
    """Requests about the grants themselves; SetGrant is a change like others.

    :param present: the names of the clients that are connected.
    """

    def __init__(self, view: Namespace, present: Callable[[], Iterable[str]]) -> None:
        self._view = view
        self._present = present

    @answers(CLIENTS, wire.ListGrants)
    async def _list_grants(self, caller: Caller, request: wire.ListGrants) -> wire.Grants:
        after = (request.after_folder, request.after_who)
        seen = self._view.seen_by(asker_of(caller))
        found, more = seen.list_grants(request.path or "/", after, MAX_LISTED)
        present = {*self._present(), *(key.name for key in self._view.listed_keys())}
        answer = wire.Grants(more=more is not None)
        if more is not None:
            answer.next_folder, answer.next_who = more
        for one in found:
            answer.grants.add(
                path=one.path, who=one.who, right=one.right.value, is_here=one.who in present
            )
        if cut(answer.grants):
            last = found[len(answer.grants) - 1]
            answer.more, answer.next_folder, answer.next_who = True, last.folder, last.who
        return answer
