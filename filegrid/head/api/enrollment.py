"""How machines and people come to certificates: the heads sign them, with a delegated authority."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable
from datetime import datetime, timedelta, timezone

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from filegrid.config.settings import NAME_ALLOWED, NAME_PATTERN, Settings, shared
from filegrid.errors import InvalidRequest, NotPermitted, WrongGrid, from_fault
from filegrid.head.api.caller import asker_of
from filegrid.head.state.invitations import Expected, unknown
from filegrid.head.state.view import View
from filegrid.model import HOLDERS, OPERATORS, USERS, Address, Identity, Role
from filegrid.net.pki.certificates import (
    SKEW,
    PublicKey,
    from_point,
    grid_of,
    hosts_of,
    identity_of,
    is_chain,
)
from filegrid.net.pki.intermediate_ca import Delegate
from filegrid.net.pki.invitation import LATER
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire import frame_pb2, values_pb2
from filegrid.protocol.wire import joining_pb2 as wire
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.runtime import Runtime

CERTIFICATE_DAYS = 365

MAX_INVITED = timedelta(days=30)
"""Whoever finds an invitation may use it: it is no key to keep."""

_BY_HAND = "renew it where the grid's authority is: filegrid ca renew FILE"


class Joining:
    """The requests, all for the leader.

    :param heads: the addresses of all heads.
    """

    def __init__(
        self,
        runtime: Runtime,
        settings: Settings,
        identity: Identity,
        *,
        namespace: View,
        propose: Callable[[journal.Command], Awaitable[journal.Outcome]],
        heads: Callable[[], list[str]],
    ) -> None:
        self._runtime = runtime
        self._settings = settings
        self._grid_id = identity.grid_id
        self._namespace = namespace
        self._propose = propose
        self._heads = heads

    @answers(OPERATORS, wire.Delegate)
    async def _take_delegate(self, caller: Caller, request: wire.Delegate) -> frame_pb2.Done:
        delegate = Delegate.from_wire(request)  # or nobody could join any more
        if grid_of(delegate.authority) != self._grid_id:
            raise WrongGrid(
                f"this is the authority of grid {grid_of(delegate.authority)}",
                advice="name the folder of this grid's with --home",
            )
        await self._change(caller, journal.Command(delegate=request))
        return frame_pb2.Done()

    @answers(OPERATORS, wire.Invite)
    async def _invite(self, caller: Caller, request: wire.Invite) -> wire.Invited:
        """It may be repeated: an invitation is known by its key."""
        if request.role not in {role.value for role in HOLDERS}:
            raise InvalidRequest("there is no such role", request.role)
        if not re.fullmatch(NAME_PATTERN, request.name):
            raise InvalidRequest(f"a node or user has {NAME_ALLOWED}", request.name)
        lasts = timedelta(milliseconds=min(request.lasts_ms, 2**40))
        if not timedelta(seconds=1) <= lasts <= MAX_INVITED:
            raise InvalidRequest(f"an invitation lasts up to {MAX_INVITED.days} days")
        public, now = from_point(request.public_key), self._now()
        delegate = find_delegate(self._namespace)
        if delegate is None or now >= delegate.certificate.not_valid_after_utc:
            return wire.Invited()
        last = min(now + lasts + LATER, delegate.certificate.not_valid_after_utc)
        certificate = delegate.invite(public, last)
        expect = wire.Expect(
            invitation=bytes.fromhex(identity_of(certificate).name),
            role=request.role,
            name=request.name,
            lasts_ms=request.lasts_ms,
        )
        await self._change(caller, journal.Command(invite=expect))
        return wire.Invited(
            certificate=certificate.public_bytes(Encoding.DER),
            delegate=delegate.certificate.public_bytes(Encoding.DER),
            authority=delegate.authority.public_bytes(Encoding.DER),
            heads=self._heads(),
        )

    @answers(frozenset({Role.INVITED}), wire.Enroll)
    async def _enroll(self, caller: Caller, request: wire.Enroll) -> wire.Enrolled:
        """Once for each invitation; the same machine may ask again."""
        public, invitation = from_point(request.public_key), bytes.fromhex(caller.peer.name)
        welcome = wire.Welcome(invitation=invitation, public_key=request.public_key)
        if (expected := self._namespace.expected(invitation)) is not None:
            welcome.role, welcome.name = expected.role, expected.name
        await self._change(caller, journal.Command(join=welcome))
        expected = self._need_expected(invitation)
        if expected.role == Role.HEAD:
            await self._add_head(expected.name, request.address)
            expected = self._need_expected(invitation)  # nobody has revoked it meanwhile
        identity = Identity(self._grid_id, Role(expected.role), expected.name)
        life = timedelta(days=CERTIFICATE_DAYS)
        delegate = find_delegate(self._namespace)
        assert delegate is not None  # without one there are no invitations
        # Programs that call a gateway look whether its certificate names the host.
        hosts = [Address.parse(request.address).host] if identity.role is Role.GATEWAY else []
        return wire.Enrolled(
            role=expected.role,
            name=expected.name,
            certificates=self._certify(delegate, identity, public, life, hosts),
            authority=delegate.authority.public_bytes(Encoding.DER),
            heads=self._heads(),
            health=map(str, self._settings.node.health),
            settings=shared(self._settings),
            wall_ms=round(self._runtime.wall_seconds() * 1000),
        )

    def _need_expected(self, invitation: bytes) -> Expected:
        expected = self._namespace.expected(invitation)
        if expected is None:
            raise unknown()
        return expected

    async def _add_head(self, name: str, address: str) -> None:
        """Whoever invited it has said that it is to have a vote."""
        head = values_pb2.AddHead(name=name, address=str(Address.parse(address)))
        await self._commit(journal.Command(add_head=head))

    @answers(HOLDERS, wire.Renew)
    async def _renew(self, caller: Caller, request: wire.Renew) -> wire.Renewed:
        return self.renew(caller.peer, request)

    def renew(self, holder: Identity, request: wire.Renew) -> wire.Renewed:
        """A certificate for the same holder and hosts, for as long as the old one was.

        Only the leader knows of every revocation: another head might sign once more for somebody
        who is being cut off.

        :raises NotPermitted: where the old one is not the holder's, or is not to be renewed so.
        """
        delegate = find_delegate(self._namespace)
        if delegate is None:
            raise NotPermitted("the heads of this grid sign no certificates", advice=_BY_HAND)
        try:
            old = [x509.load_der_x509_certificate(one) for one in request.certificates]
        except ValueError:
            old = []
        if not old or not is_chain(old, delegate.authority) or identity_of(old[0]) != holder:
            raise NotPermitted("not a certificate of who asks", str(holder))
        self._runtime.revocations.check(identity_of(old[0]))
        first, last = old[0].not_valid_before_utc, old[0].not_valid_after_utc
        if self._now() >= last:
            raise NotPermitted("the certificate has ended", str(holder), advice=_BY_HAND)
        if len(old) == 1 and holder.role in USERS:
            raise NotPermitted(
                "how long this certificate is good was said by hand", str(holder), advice=_BY_HAND
            )
        public, life = from_point(request.public_key), last - first - SKEW
        return wire.Renewed(
            certificates=self._certify(delegate, holder, public, life, hosts_of(old[0]))
        )

    def _certify(
        self,
        delegate: Delegate,
        holder: Identity,
        public: PublicKey,
        life: timedelta,
        hosts: Iterable[str] = (),
    ) -> list[bytes]:
        """Valid from after what was revoked, also where this clock is behind others."""
        revoked = {one.name: one.until for one in self._namespace.revocations()}
        after_those = datetime.fromtimestamp(revoked.get(holder.name, 0) + 1, timezone.utc) + SKEW
        now = max(self._now(), after_those)
        made = delegate.certify(holder, public, now=now, last=now + life, hosts=hosts)
        # Who revokes it next does so also where it was never used, and his clock is behind.
        self._runtime.revocations.check(identity_of(made[0]))
        return [one.public_bytes(Encoding.DER) for one in made]

    def _now(self) -> datetime:
        seconds = self._runtime.wall_seconds()
        return datetime.fromtimestamp(seconds, timezone.utc).replace(microsecond=0)

    async def _change(self, caller: Caller, command: journal.Command) -> None:
        command.asked_by.CopyFrom(asker_of(caller))
        await self._commit(command)

    async def _commit(self, command: journal.Command) -> None:
        outcome = await self._propose(command)
        if outcome.WhichOneof("result") == "fault":
            raise from_fault(outcome.fault)


def find_delegate(namespace: View) -> Delegate | None:
    """By which authority heads sign; None where they may not."""
    found = namespace.delegate()
    return None if found is None else Delegate.from_wire(found)
