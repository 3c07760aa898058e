"""The intermediate CA with which the heads sign certificates for joining machines.

Its certificate has the same name as the root CA but a different key, as in a key rollover. Such a
self-issued certificate does not count towards the path length (RFC 5280, 4.2.1.9), so peers of
every release accept what it signs even if the root allows no intermediates. A holder presents both
certificates in the handshake. See docs/decisions/0007.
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
    """An intermediate CA that signs on behalf of the root `authority`."""

    authority: x509.Certificate
    certificate: x509.Certificate
    key: Key

    @classmethod
    def make(cls, authority: x509.Certificate, authority_key: Key, now: datetime) -> Delegate:
        """Create an intermediate CA that expires together with the root."""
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
        """Decode an intermediate CA.

        :raises InvalidRequest: if the root, the certificate and the key do not match.
        """
        try:
            authority = x509.load_der_x509_certificate(message.authority)
            certificate = x509.load_der_x509_certificate(message.certificate)
            key = load_der_private_key(message.key, None)
        except (TypeError, ValueError) as error:
            raise InvalidRequest(f"cannot decode the intermediate CA: {error}") from None
        if (
            not isinstance(key, ec.EllipticCurvePrivateKey)
            or key.public_key() != certificate.public_key()
            or not is_chain([certificate], authority)
        ):
            raise InvalidRequest(
                "the intermediate CA does not match its root certificate or its key"
            )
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
        """Sign a certificate for a key. Return it followed by this CA's own certificate."""
        made = certify(
            self.certificate, self.key, identity, public, now=now, last=last, hosts=hosts
        )
        return [made, self.certificate]

    def invite(self, public: PublicKey, last: datetime) -> x509.Certificate:
        """Sign the temporary certificate in an invitation, with which a new machine requests its
        permanent one. It certifies the key `public` until `last`.
        """
        first = self.certificate.not_valid_before_utc
        builder = invited_builder(
            grid_of(self.authority), public, self.key.public_key(), first, last
        )
        return builder.sign(self.key, hashes.SHA256())
