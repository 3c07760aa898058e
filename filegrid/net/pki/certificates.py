"""Build and inspect the grid's X.509 certificates, which use ECDSA with P-256 keys.

A certificate identifies its holder by a URI among its subject alternative names:
``filegrid://GRID_ID/ROLE/NAME``. These functions do no I/O, and take the time as a parameter.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta
from hashlib import sha256

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from filegrid.errors import InvalidRequest, NotPermitted
from filegrid.model import GRID_ID, Identity, is_node_name

Key = ec.EllipticCurvePrivateKey
PublicKey = ec.EllipticCurvePublicKey

SKEW = timedelta(days=1)
"""Certificates are backdated by this much, in case a machine's clock is behind."""

_BAD_X509 = (
    ValueError,
    x509.DuplicateExtension,
    x509.ExtensionNotFound,
    x509.UnsupportedGeneralNameType,
)


def identity_of(certificate: x509.Certificate) -> Identity:
    """Return the identity of a certificate's holder.

    :raises NotPermitted: if the certificate does not name exactly one role in a grid.
    """
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except _BAD_X509:
        raise NotPermitted("the certificate does not name a role in a grid") from None
    uris = names.value.get_values_for_type(x509.UniformResourceIdentifier)
    return Identity.from_uris(uris, int(certificate.not_valid_before_utc.timestamp()))


def hosts_of(certificate: x509.Certificate) -> list[str]:
    """Return the host names and IP addresses in a FileGrid certificate."""
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    addresses = names.get_values_for_type(x509.IPAddress)
    return [*names.get_values_for_type(x509.DNSName), *map(str, addresses)]


def grid_of(authority: x509.Certificate) -> str:
    """Return the grid id in a CA certificate.

    :raises NotPermitted: if it is not the certificate of a grid's authority.
    """
    found = authority.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)
    if len(found) != 1 or not GRID_ID.fullmatch(str(found[0].value)):
        raise NotPermitted("the certificate does not belong to a FileGrid certificate authority")
    return str(found[0].value)


def signed_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    """Return whether `authority` signed `certificate` directly."""
    try:
        certificate.verify_directly_issued_by(authority)
    except (InvalidSignature, TypeError, ValueError):
        return False
    return True


def is_chain(certificates: Sequence[x509.Certificate], authority: x509.Certificate) -> bool:
    """Return whether `authority` signed the first certificate, directly or via one intermediate."""
    certificate, *delegates = certificates
    if not delegates:
        return signed_by(certificate, authority)
    return (
        len(delegates) == 1
        and _may_sign(delegates[0])
        and signed_by(delegates[0], authority)
        and signed_by(certificate, delegates[0])
    )


def _may_sign(certificate: x509.Certificate) -> bool:
    try:
        found = certificate.extensions.get_extension_for_class(x509.BasicConstraints)
    except _BAD_X509:
        return False
    return found.value.ca


def authority_name(grid_id: str) -> x509.Name:
    """Return the subject name of a grid's authority, which its intermediate CAs share."""
    return x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, grid_id),
            x509.NameAttribute(NameOID.COMMON_NAME, "FileGrid authority"),
        ]
    )


def make_authority(grid_id: str, *, now: datetime, days: int) -> tuple[x509.Certificate, Key]:
    """Create a self-signed CA certificate and key for the grid `grid_id`.

    :raises InvalidRequest: if `grid_id` is not 1 to 64 characters from a-z, 0-9 and ``-``.
    """
    if not GRID_ID.fullmatch(grid_id):
        raise InvalidRequest(
            "a grid id must be 1 to 64 characters from a-z, 0-9 and -", repr(grid_id)
        )
    key = ec.generate_private_key(ec.SECP256R1())
    public, last = key.public_key(), after(now, days)
    builder = authority_builder(grid_id, public, public, first=now - SKEW, last=last, below=1)
    return builder.sign(key, hashes.SHA256()), key


def authority_builder(
    grid_id: str,
    public: PublicKey,
    issuer: PublicKey,
    *,
    first: datetime,
    last: datetime,
    below: int = 0,
) -> x509.CertificateBuilder:
    """Return a builder for an unsigned CA certificate.

    :param issuer: the signer's public key: the certificate's own, or the root's for an
        intermediate.
    :param below: the path length constraint. A self-issued intermediate does not count towards it,
        but Go's verifier counts it anyway.
    """
    name = authority_name(grid_id)
    builder = _builder(name, public, name, issuer, first=first, last=last)
    return builder.add_extension(
        x509.BasicConstraints(ca=True, path_length=below), critical=True
    ).add_extension(_usage(signs_certificates=True), critical=True)


def certify(
    authority: x509.Certificate,
    authority_key: Key,
    identity: Identity,
    public: PublicKey,
    *,
    now: datetime,
    last: datetime,
    hosts: Iterable[str] = (),
) -> x509.Certificate:
    """Sign a certificate for a public key. It expires no later than the authority.

    :raises InvalidRequest: if a host is malformed, or if the name is not 1 to 64 characters from
        A-Z, a-z, 0-9, ``.``, ``_`` and ``-``.
    """
    last = min(last, authority.not_valid_after_utc)
    issuer = authority_key.public_key()
    builder = holder_builder(identity, public, issuer, first=now - SKEW, last=last, hosts=hosts)
    return builder.sign(authority_key, hashes.SHA256())


def holder_builder(
    identity: Identity,
    public: PublicKey,
    issuer: PublicKey,
    *,
    first: datetime,
    last: datetime,
    hosts: Iterable[str] = (),
) -> x509.CertificateBuilder:
    """Return a builder for the unsigned certificate of a node or user."""
    name = identity.name
    if not is_node_name(name):
        raise InvalidRequest(
            "a name must be 1 to 64 characters from A-Z, a-z, 0-9, ., _ and -", repr(name)
        )
    uri = f"filegrid://{identity.grid_id}/{identity.role.value}/{name}"
    names = [x509.UniformResourceIdentifier(uri), *map(_host, hosts)]
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    purposes = [ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.SERVER_AUTH]
    issuer_name = authority_name(identity.grid_id)
    return (
        _builder(subject, public, issuer_name, issuer, first=first, last=last)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(signs_certificates=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
    )


def key_id(public: PublicKey) -> bytes:
    """Return a key's unique 16-byte id, which is also the serial number of its certificates."""
    return sha256(to_point(public)).digest()[:16]


def to_point(public: PublicKey) -> bytes:
    """Encode a public key as a compressed point of 33 bytes."""
    return public.public_bytes(
        serialization.Encoding.X962, serialization.PublicFormat.CompressedPoint
    )


def from_point(point: bytes) -> PublicKey:
    """Decode a public key from an encoded point.

    :raises InvalidRequest: if `point` is not a P-256 public key.
    """
    try:
        return ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), point)
    except ValueError:
        raise InvalidRequest("not a valid P-256 public key", point.hex()[:80]) from None


def to_pem(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(serialization.Encoding.PEM)


def key_to_pem(key: Key) -> bytes:
    """Encode a private key as PEM. It is not encrypted, because nodes start unattended."""
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )


def after(now: datetime, days: int) -> datetime:
    """Return the time `days` days after `now`.

    :raises InvalidRequest: if `days` is less than 1 or too large.
    """
    try:
        if days < 1:
            raise OverflowError
        return now + timedelta(days=days)
    except OverflowError:
        raise InvalidRequest("the certificate lifetime is out of range", f"{days} days") from None


def _builder(
    subject: x509.Name,
    public: PublicKey,
    issuer: x509.Name,
    issuer_public: PublicKey,
    *,
    first: datetime,
    last: datetime,
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(public)
        .serial_number(int.from_bytes(key_id(public), "big"))
        .not_valid_before(first)
        .not_valid_after(last)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_public), critical=False
        )
    )


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _host(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        pass
    try:
        return x509.DNSName(host)
    except ValueError:
        raise InvalidRequest(
            "a host must be an ASCII host name or an IP address", repr(host)
        ) from None
