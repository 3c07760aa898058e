"""The authorization rule for each client request, enforced once the grid has any grant.

A request that is not in the table is restricted to operators, whatever roles its handler accepts. A
new request is therefore denied by default.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import Enum

from filegrid.errors import NotPermitted
from filegrid.head.api.caller import asker_of
from filegrid.head.api.frame_limit import truncate_to_frame
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.shares import HOLDER
from filegrid.model import CLIENTS, Right, Role
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire import head_pb2 as wire

MAX_LISTED = 1000
"""The maximum number of permission grants examined for one page of a listing."""


class Rule(Enum):
    """How a request is authorized."""

    APPLIED = (
        "a change, checked when it is applied: see filegrid/head/state/required_permissions.py"
    )
    SEEN = "answered from the caller's view: see filegrid/head/state/authorized_view.py"
    WHOLE = "reveals all users' files, and requires read permission on the root"
    FREE = "reveals nothing about any file"


RULES = {
    "open_session": Rule.FREE,
    "close_session": Rule.FREE,
    "keep_session": Rule.FREE,
    "stage_chunks": Rule.FREE,  # the caller's own upload, invisible until Publish
    "renew": Rule.FREE,
    "get_signing_key": Rule.FREE,  # only gateways may call it
    "complain": Rule.FREE,
    "get_status": Rule.FREE,  # nodes and grid-wide totals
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
"""The rule for each request, keyed by the name of its field in ``Call``."""


def check(request: str, caller: Caller, view: Namespace) -> None:
    """Apply the authorization checks that do not depend on the request's arguments.

    The holder of a share link is checked even if the grid has no grants.

    :param request: the name of the request's field in ``Call``.
    :raises NotPermitted: if the caller may not make the request.
    """
    is_open = view.is_open and not caller.acting_for.startswith(HOLDER)
    if is_open or caller.peer.role not in CLIENTS:
        return
    if caller.peer.role is Role.GATEWAY and not caller.acting_for:
        return  # a gateway's own requests were checked earlier
    asker, rule = asker_of(caller), RULES.get(request)
    if rule is Rule.WHOLE:
        view.seen_by(asker).need(Right.READ, "/")
    elif rule is None and not asker.is_operator:
        raise NotPermitted(
            "permission denied: this request requires an operator certificate", asker.name
        )


class GrantHandlers:
    """Handles requests that list permission grants. A request that sets a grant goes through the
    replicated log instead, like any namespace change.

    :param present: returns the names of the connected clients.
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
        if truncate_to_frame(answer.grants):
            last = found[len(answer.grants) - 1]
            answer.more, answer.next_folder, answer.next_who = True, last.folder, last.who
        return answer
