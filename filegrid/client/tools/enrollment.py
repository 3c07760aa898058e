"""Create and accept invitations to join a grid, and revoke certificates."""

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
    """Create a single-use invitation for a node or a user.

    :param client: a client with an operator certificate.
    :param authority: the grid's certificate authority, if it is available locally. The first
        invitation needs it to delegate signing to the heads.
    :raises NotPermitted: if signing has not been delegated and `authority` is None.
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
                "the heads are not yet authorized to sign certificates",
                advice="create one invitation on the machine that has the grid's certificate "
                "authority, with --home DIR",
            )
        await session.call(authority.delegate().to_wire(), Done)
        invited = await session.call(request, wire.Invited)
    found = x509.load_der_x509_certificate(invited.authority).public_key()
    assert isinstance(found, ec.EllipticCurvePublicKey)  # the grid uses only EC keys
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
    """Accept an invitation. After a lost reply, the call can be repeated with the same key.

    :param client: a client with the invitation's certificate.
    :param address: the node's address. A head becomes a voting member once it runs there.
    """
    request = wire.Enroll(public_key=to_point(public), address=str(address or ""))
    return await client.context.session.call(request, wire.Enrolled)


async def revoke(
    client: GridClient, name: str, *, authority: Authority | None, lose_server: bool = False
) -> Revoked:
    """Revoke all existing certificates of a name. Certificates issued later are valid.

    :param client: a client with an operator certificate of another name.
    :param authority: the grid's certificate authority, if it is available locally. It may have
        issued certificates that the heads have never seen, and it records the revocation.
    :raises InvalidRequest: if the grid depends on the node.
    :raises NotPermitted: if the caller is not an operator.
    """
    newest = authority.newest(name) if authority is not None else None
    revoked = await client.accounts.revoke(name, until=newest or 0, lose_server=lose_server)
    if authority is not None:
        authority.note_revoked(name, revoked.until)
    return revoked._replace(was_seen=revoked.was_seen or newest is not None)
