"""Invitations: one line of text that lets a new machine request a certificate from the grid.

An invitation contains a certificate with the role ``invited``, which permits only one kind of
request, its private key, the addresses of the heads, and the CA's public key. The certificate's
name is its key id, under which the log records whom the invitation is for. The new node generates a
separate private key on its own machine.

Three certificates would take 1,500 characters, so the text holds only a :class:`Token` with their
keys, dates and signatures. The certificates are rebuilt from it, which works because DER is
canonical. The text is alphanumeric so that it survives chat programs and can be selected with a
double click.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from hashlib import sha256

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from google.protobuf.message import DecodeError

from filegrid.errors import InvalidRequest
from filegrid.model import Address, Identity, Role
from filegrid.net.pki.certificates import (
    Key,
    PublicKey,
    authority_builder,
    from_point,
    grid_of,
    holder_builder,
    key_id,
    key_to_pem,
    to_pem,
    to_point,
)
from filegrid.protocol.wire.joining_pb2 import Token

GRACE = timedelta(days=1)
"""The certificate outlives the invitation by this much, so that a late user gets a clear error."""

_PREFIX = "fg1"
"""The prefix of an invitation. The digit is the format version."""

_LETTERS = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
"""The base 58 alphabet, which has no look-alike characters."""

_CHECK_BYTES = 4
_MAX_LETTERS = 4096

_ECDSA_WITH_SHA256 = bytes.fromhex("300a06082a8648ce3d040302")
"""AlgorithmIdentifier, RFC 5758."""

_ADVICE = "copy the whole line again, or ask for a new invitation"


@dataclass(frozen=True, slots=True, kw_only=True)
class Invitation:
    """The credentials and addresses that a new machine needs to join the grid.

    :ivar role: the role of the joining node or user. The log's record of it is authoritative.
    :ivar delegate: the intermediate CA that signed the certificate.
    :ivar authority: the public key of the grid's root CA.
    """

    role: Role
    certificate: x509.Certificate
    key: Key = field(compare=False)  # implied by the certificate
    delegate: x509.Certificate
    authority: PublicKey
    heads: tuple[Address, ...]

    @property
    def grid_id(self) -> str:
        return grid_of(self.delegate)

    @property
    def ends(self) -> datetime:
        return self.certificate.not_valid_after_utc - GRACE

    @property
    def certificate_pem(self) -> bytes:
        """The contents of a certificate file: the certificate, its issuer and its key."""
        return to_pem(self.certificate) + to_pem(self.delegate) + key_to_pem(self.key)

    def authority_pem(self) -> bytes:
        """Return a stand-in CA certificate to use until the real one has been received.

        It has the authority's name and public key but a meaningless signature, which works because
        the signature of a trust anchor is never checked.
        """
        builder = authority_builder(
            self.grid_id,
            self.authority,
            self.authority,
            first=self.delegate.not_valid_before_utc,
            last=self.delegate.not_valid_after_utc,
        )
        return to_pem(builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256()))

    def to_text(self) -> str:
        """Encode the invitation as one line of text."""
        delegate = self.delegate
        token = Token(
            role=self.role.value,
            grid_id=self.grid_id,
            heads=map(str, self.heads),
            authority=to_point(self.authority),
            delegate=to_point(_public(delegate)),
            delegate_from=_seconds(delegate.not_valid_before_utc),
            delegate_until=_seconds(delegate.not_valid_after_utc),
            delegate_signature=delegate.signature,
            key=self.key.private_numbers().private_value.to_bytes(32, "big"),
            until=_seconds(self.certificate.not_valid_after_utc),
            signature=self.certificate.signature,
        )
        text = _PREFIX + _encode(token.SerializeToString(deterministic=True))
        assert Invitation.from_text(text) == self  # otherwise it would be unusable
        return text

    @classmethod
    def from_text(cls, text: str) -> Invitation:
        """Decode an invitation.

        :raises InvalidRequest: if the text is not an invitation or is damaged.
        """
        text = "".join(text.split())
        if not text.startswith(_PREFIX) or len(text) > _MAX_LETTERS:
            raise InvalidRequest("this is not an invitation", text[:20] or "''", advice=_ADVICE)
        try:
            token = Token.FromString(_decode(text.removeprefix(_PREFIX)))
            return cls._from_token(token)
        except (DecodeError, OverflowError, ValueError):
            raise InvalidRequest("the invitation is damaged", advice=_ADVICE) from None

    @classmethod
    def _from_token(cls, token: Token) -> Invitation:
        authority, signer = from_point(token.authority), from_point(token.delegate)
        first, last = _date(token.delegate_from), _date(token.delegate_until)
        delegate = _signed(
            authority_builder(token.grid_id, signer, authority, first=first, last=last),
            token.delegate_signature,
        )
        key = ec.derive_private_key(int.from_bytes(token.key, "big"), ec.SECP256R1())
        certificate = _signed(
            invited_builder(token.grid_id, key.public_key(), signer, first, _date(token.until)),
            token.signature,
        )
        return cls(
            role=Role(token.role),
            certificate=certificate,
            key=key,
            delegate=delegate,
            authority=authority,
            heads=tuple(map(Address.parse, token.heads)),
        )


def invited_builder(
    grid_id: str,
    public: PublicKey,
    signer: PublicKey,
    first: datetime,
    last: datetime,
) -> x509.CertificateBuilder:
    """Return a builder for the unsigned temporary certificate in an invitation, with which a new
    machine requests its permanent one.

    :param public: the invitation's public key.
    :param signer: the public key of the intermediate CA that will sign the certificate.
    :param first: the start of the certificate's validity, which is that of the intermediate CA.
    """
    identity = Identity(grid_id, Role.INVITED, key_id(public).hex())
    return holder_builder(identity, public, signer, first=first, last=last)


def _signed(builder: x509.CertificateBuilder, signature: bytes) -> x509.Certificate:
    """Rebuild a certificate from its builder and an existing signature, without verifying it."""
    key = ec.generate_private_key(ec.SECP256R1())
    body = builder.sign(key, hashes.SHA256()).tbs_certificate_bytes
    return x509.load_der_x509_certificate(
        _der(0x30, body + _ECDSA_WITH_SHA256 + _der(0x03, b"\0" + signature))
    )


def _der(tag: int, content: bytes) -> bytes:
    """Encode a value in DER (X.690)."""
    length = len(content)
    if length < 0x80:
        return bytes([tag, length]) + content
    size = (length.bit_length() + 7) // 8
    return bytes([tag, 0x80 | size]) + length.to_bytes(size, "big") + content


def _encode(data: bytes) -> str:
    """Encode data and its checksum in base 58."""
    number, letters = int.from_bytes(b"\1" + data + _check_sum(data), "big"), []
    while number:
        number, place = divmod(number, len(_LETTERS))
        letters.append(_LETTERS[place])
    return "".join(reversed(letters))


def _decode(text: str) -> bytes:
    """Decode base 58 text and verify its checksum.

    :raises ValueError: if a character or the checksum is invalid.
    """
    number = 0
    for letter in text:
        number = number * len(_LETTERS) + _LETTERS.index(letter)
    data = number.to_bytes((number.bit_length() + 7) // 8, "big")[1:]
    data, check_sum = data[:-_CHECK_BYTES], data[-_CHECK_BYTES:]
    if check_sum != _check_sum(data):
        raise ValueError("checksum mismatch")
    return data


def _check_sum(data: bytes) -> bytes:
    return sha256(data).digest()[:_CHECK_BYTES]


def _public(certificate: x509.Certificate) -> PublicKey:
    key = certificate.public_key()
    assert isinstance(key, PublicKey)  # true of all keys that this module creates
    return key


def _seconds(date: datetime) -> int:
    return round(date.timestamp())


def _date(seconds: int) -> datetime:
    return datetime.fromtimestamp(seconds, timezone.utc)
