"""Issue and renew certificates for nodes and users. The heads sign them with an intermediate
certificate authority, so they do not need the grid's root key.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable
from datetime import datetime, timedelta, timezone

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from filegrid.config.settings import NAME_ALLOWED, NAME_PATTERN, Settings, grid_wide_settings
from filegrid.errors import InvalidRequest, NotPermitted, WrongGrid, from_fault
from filegrid.head.api.caller import asker_of
from filegrid.head.state.invitations import InvitationRow, unknown_invitation
from filegrid.head.state.view import NamespaceView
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
from filegrid.net.pki.invitation import GRACE
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire import frame_pb2, values_pb2
from filegrid.protocol.wire import joining_pb2 as wire
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.runtime import Runtime

CERTIFICATE_DAYS = 365

MAX_INVITATION_LIFETIME = timedelta(days=30)
"""The longest lifetime of an invitation. It is a bearer token, so it must not last indefinitely."""

_RENEW_MANUALLY = (
    "run 'filegrid ca renew FILE' on the machine that holds the grid's certificate authority"
)


class EnrollmentHandlers:
    """Handles invitation, enrollment and renewal requests on the leader.

    :param heads: returns the addresses of all heads.
    """

    def __init__(
        self,
        runtime: Runtime,
        settings: Settings,
        identity: Identity,
        *,
        namespace: NamespaceView,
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
        delegate = Delegate.from_wire(request)  # an invalid one would break all enrollment
        if grid_of(delegate.authority) != self._grid_id:
            raise WrongGrid(
                "this certificate authority belongs to another grid "
                f"({grid_of(delegate.authority)})",
                advice="use --home to name the folder that holds this grid's authority",
            )
        await self._change(caller, journal.Command(delegate=request))
        return frame_pb2.Done()

    @answers(OPERATORS, wire.Invite)
    async def _invite(self, caller: Caller, request: wire.Invite) -> wire.Invited:
        """Create an invitation, a one-time credential with which a new node or user obtains a
        certificate. This is idempotent, because the invitation's public key identifies it.
        """
        if request.role not in {role.value for role in HOLDERS}:
            raise InvalidRequest("unknown role", request.role)
        if not re.fullmatch(NAME_PATTERN, request.name):
            raise InvalidRequest(f"a node or user must have {NAME_ALLOWED}", request.name)
        lasts = timedelta(milliseconds=min(request.lasts_ms, 2**40))
        if not timedelta(seconds=1) <= lasts <= MAX_INVITATION_LIFETIME:
            raise InvalidRequest(
                f"an invitation must last between 1 second and {MAX_INVITATION_LIFETIME.days} days"
            )
        public, now = from_point(request.public_key), self._now()
        delegate = find_delegate(self._namespace)
        if delegate is None or now >= delegate.certificate.not_valid_after_utc:
            return wire.Invited()
        last = min(now + lasts + GRACE, delegate.certificate.not_valid_after_utc)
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
        """Redeem an invitation for a certificate. Only one machine can redeem it, but that machine
        may retry.
        """
        public, invitation = from_point(request.public_key), bytes.fromhex(caller.peer.name)
        welcome = wire.Welcome(invitation=invitation, public_key=request.public_key)
        if (expected := self._namespace.invitation(invitation)) is not None:
            welcome.role, welcome.name = expected.role, expected.name
        await self._change(caller, journal.Command(join=welcome))
        expected = self._require_invitation(invitation)
        if expected.role == Role.HEAD:
            await self._add_head(expected.name, request.address)
            expected = self._require_invitation(invitation)  # it may have been revoked meanwhile
        identity = Identity(self._grid_id, Role(expected.role), expected.name)
        life = timedelta(days=CERTIFICATE_DAYS)
        delegate = find_delegate(self._namespace)
        assert delegate is not None  # invitations require a delegate
        # HTTPS clients check that a gateway's certificate names its host.
        hosts = [Address.parse(request.address).host] if identity.role is Role.GATEWAY else []
        return wire.Enrolled(
            role=expected.role,
            name=expected.name,
            certificates=self._certify(delegate, identity, public, life, hosts),
            authority=delegate.authority.public_bytes(Encoding.DER),
            heads=self._heads(),
            health=map(str, self._settings.node.health),
            settings=grid_wide_settings(self._settings),
            wall_ms=round(self._runtime.wall_seconds() * 1000),
        )

    def _require_invitation(self, invitation: bytes) -> InvitationRow:
        expected = self._namespace.invitation(invitation)
        if expected is None:
            raise unknown_invitation()
        return expected

    async def _add_head(self, name: str, address: str) -> None:
        """Add a head that has just redeemed its invitation to the grid's membership, so that it
        becomes a voter.
        """
        head = values_pb2.AddHead(name=name, address=str(Address.parse(address)))
        await self._commit(journal.Command(add_head=head))

    @answers(HOLDERS, wire.Renew)
    async def _renew(self, caller: Caller, request: wire.Renew) -> wire.Renewed:
        return self.renew(caller.peer, request)

    def renew(self, holder: Identity, request: wire.Renew) -> wire.Renewed:
        """Issue a certificate with the same holder, hosts and lifetime as the old one.

        Only the leader knows of every revocation. Another head might renew a certificate that is
        being revoked.

        :raises NotPermitted: if the old certificate is not the holder's, or cannot be renewed
            automatically.
        """
        delegate = find_delegate(self._namespace)
        if delegate is None:
            raise NotPermitted(
                "the heads of this grid are not authorized to sign certificates",
                advice=_RENEW_MANUALLY,
            )
        try:
            old = [x509.load_der_x509_certificate(one) for one in request.certificates]
        except ValueError:
            old = []
        if not old or not is_chain(old, delegate.authority) or identity_of(old[0]) != holder:
            raise NotPermitted(
                "the certificate to renew does not belong to the caller", str(holder)
            )
        self._runtime.revocations.check(identity_of(old[0]))
        first, last = old[0].not_valid_before_utc, old[0].not_valid_after_utc
        if self._now() >= last:
            raise NotPermitted("the certificate has expired", str(holder), advice=_RENEW_MANUALLY)
        if len(old) == 1 and holder.role in USERS:
            raise NotPermitted(
                "a user certificate that was issued manually cannot be renewed automatically",
                str(holder),
                advice=_RENEW_MANUALLY,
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
        """Sign a certificate that starts after the holder's last revocation, even if this head's
        clock is behind.
        """
        revoked = {one.name: one.until for one in self._namespace.revocations()}
        after_those = datetime.fromtimestamp(revoked.get(holder.name, 0) + 1, timezone.utc) + SKEW
        now = max(self._now(), after_those)
        made = delegate.certify(holder, public, now=now, last=now + life, hosts=hosts)
        # Register the certificate, so that the next revocation covers it even if it was never used
        # and the operator's clock is behind.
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


def find_delegate(namespace: NamespaceView) -> Delegate | None:
    """Return the intermediate certificate authority with which heads sign certificates, or None if
    the grid has none.
    """
    found = namespace.delegate()
    return None if found is None else Delegate.from_wire(found)
