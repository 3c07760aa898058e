"""Invitations: made by an operator, accepted on the machine that joins; and the end of those who
came, where the grid's authority is to know of it."""

from __future__ import annotations

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from filegrid.client.admin.accounts import Revoked
from filegrid.client.grid import GridClient
from filegrid.errors import NotPermitted
from filegrid.model import Address, Role
from filegrid.net.pki.authority import Authority
from filegrid.net.pki.certificates import PublicKey, to_point
from filegrid.net.pki.invitation import Invitation
from filegrid.protocol.wire import joining_pb2 as wire
from filegrid.protocol.wire.frame_pb2 import Done


async def invite(
    client: GridClient, role: Role, name: str, *, lasts_seconds: float, authority: Authority | None
) -> Invitation:
    """Let a machine or person join, once.

    :param client: with an operator's certificate.
    :param authority: the grid's own, where it is at hand: the first time it has to let the heads
        sign certificates.
    :raises NotPermitted: where it has not, and is not at hand.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    request = wire.Invite(
        role=role.value,
        name=name,
        lasts_ms=round(lasts_seconds * 1000),
        public_key=to_point(key.public_key()),
    )
    session = client.context.session
    invited = await session.call(request, wire.Invited)
    if not invited.certificate:
        if authority is None:
            raise NotPermitted(
                "the heads may not sign certificates yet",
                advice="invite once where the grid's authority is, with --home DIR",
            )
        await session.call(authority.delegate().to_wire(), Done)
        invited = await session.call(request, wire.Invited)
    found = x509.load_der_x509_certificate(invited.authority).public_key()
    assert isinstance(found, ec.EllipticCurvePublicKey)  # all of ours are
    return Invitation(
        role=role,
        certificate=x509.load_der_x509_certificate(invited.certificate),
        key=key,
        delegate=x509.load_der_x509_certificate(invited.delegate),
        authority=found,
        heads=tuple(map(Address.parse, invited.heads)),
    )


async def enroll(
    client: GridClient, public: PublicKey, address: Address | None = None
) -> wire.Enrolled:
    """Accept an invitation; again with the same key where no answer came.

    :param client: with the invitation's certificate.
    :param address: where others reach the node; of a head, which gets a vote once it runs there.
    """
    request = wire.Enroll(public_key=to_point(public), address=str(address or ""))
    return await client.context.session.call(request, wire.Enrolled)


async def revoke(
    client: GridClient, name: str, *, authority: Authority | None, lose_server: bool = False
) -> Revoked:
    """Let no certificate of this name open anything any more; one that is issued later does.

    :param client: with an operator's certificate, of another name.
    :param authority: the grid's own, where it is at hand: it may have issued newer ones than were
        ever seen, and notes the revocation.
    :raises InvalidRequest, NotPermitted: as :meth:`.accounts.Accounts.revoke`.
    """
    newest = authority.newest(name) if authority is not None else None
    revoked = await client.accounts.revoke(name, until=newest or 0, lose_server=lose_server)
    if authority is not None:
        authority.note_revoked(name, revoked.until)
    return revoked._replace(was_seen=revoked.was_seen or newest is not None)
