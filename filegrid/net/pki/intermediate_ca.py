"""The authority that the grid's own delegates to the heads, so that they can let machines join.

Its certificate has the name of the authority and another key, as when an authority changes its own.
Such a "self-issued" one does not count for the length of a path (RFC 5280, 4.2.1.9), and so peers
of every release accept what it signed, though the authority may have no others below it. Whoever is
certified shows both certificates in the handshake. docs/decisions/0007 has more on it.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_der_private_key,
)

from filegrid.errors import InvalidRequest
from filegrid.model import Identity
from filegrid.net.pki.certificates import (
    SKEW,
    Key,
    PublicKey,
    authority_builder,
    certify,
    grid_of,
    is_chain,
)
from filegrid.net.pki.invitation import invited_builder
from filegrid.protocol.wire import joining_pb2 as wire


@dataclass(frozen=True, slots=True, kw_only=True)
class Delegate:
    """Who signs in the place of `authority`."""

    authority: x509.Certificate
    certificate: x509.Certificate
    key: Key

    @classmethod
    def make(cls, authority: x509.Certificate, authority_key: Key, now: datetime) -> Delegate:
        """A new one, which ends with the authority."""
        key = ec.generate_private_key(ec.SECP256R1())
        builder = authority_builder(
            grid_of(authority),
            key.public_key(),
            authority_key.public_key(),
            first=now - SKEW,
            last=authority.not_valid_after_utc,
        )
        certificate = builder.sign(authority_key, hashes.SHA256())
        return cls(authority=authority, certificate=certificate, key=key)

    @classmethod
    def from_wire(cls, message: wire.Delegate) -> Delegate:
        """:raises InvalidRequest: where the three do not belong together."""
        try:
            authority = x509.load_der_x509_certificate(message.authority)
            certificate = x509.load_der_x509_certificate(message.certificate)
            key = load_der_private_key(message.key, None)
        except (TypeError, ValueError) as error:
            raise InvalidRequest(f"not a delegated authority: {error}") from None
        if (
            not isinstance(key, ec.EllipticCurvePrivateKey)
            or key.public_key() != certificate.public_key()
            or not is_chain([certificate], authority)
        ):
            raise InvalidRequest("the delegated authority is of another one, or not its key's")
        return cls(authority=authority, certificate=certificate, key=key)

    def to_wire(self) -> wire.Delegate:
        return wire.Delegate(
            authority=self.authority.public_bytes(Encoding.DER),
            certificate=self.certificate.public_bytes(Encoding.DER),
            key=self.key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()),
        )

    def certify(
        self,
        identity: Identity,
        public: PublicKey,
        *,
        now: datetime,
        last: datetime,
        hosts: Iterable[str] = (),
    ) -> list[x509.Certificate]:
        """The certificate for a key, and this authority's own behind it."""
        made = certify(
            self.certificate, self.key, identity, public, now=now, last=last, hosts=hosts
        )
        return [made, self.certificate]

    def invite(self, public: PublicKey, last: datetime) -> x509.Certificate:
        """The certificate of an invitation."""
        first = self.certificate.not_valid_before_utc
        builder = invited_builder(
            grid_of(self.authority), public, self.key.public_key(), first, last
        )
        return builder.sign(self.key, hashes.SHA256())
