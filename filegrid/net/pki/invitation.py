"""Invitations: one line of text that lets a new machine ask the grid for its certificate.

An invitation is a certificate of the role ``invited``, which opens one request, with its private
key, the addresses of the heads, and what their certificates are known by. Its name is the id of
its key, by which the log knows for whom it is. The private key of the new node is made on its own
machine, and is another one.

Three certificates would make a text of 1,500 letters. So the text has a :class:`Token` with their
keys, dates and signatures, and they are made again from that: DER has one spelling for everything.
Letters and digits alone survive chat windows, and are selected by a double click.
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

LATER = timedelta(days=1)
"""The certificate is good for so much longer than the invitation: who comes late is told so."""

_PREFIX = "fg1"
"""Another number begins another kind of text."""

_LETTERS = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
"""Base 58: none of them looks like another."""

_CHECK_BYTES = 4
_MAX_LETTERS = 4096

_ECDSA_WITH_SHA256 = bytes.fromhex("300a06082a8648ce3d040302")
"""AlgorithmIdentifier, RFC 5758."""

_ANOTHER = "copy the whole line again, or ask for another invitation"


@dataclass(frozen=True, slots=True, kw_only=True)
class Invitation:
    """What the machine needs that joins.

    :ivar role: of whoever joins; what counts is what the log says of it.
    :ivar delegate: whose key signed the certificate.
    :ivar authority: the public key of the grid's authority.
    """

    role: Role
    certificate: x509.Certificate
    key: Key = field(compare=False)  # it is the certificate's
    delegate: x509.Certificate
    authority: PublicKey
    heads: tuple[Address, ...]

    @property
    def grid_id(self) -> str:
        return grid_of(self.delegate)

    @property
    def ends(self) -> datetime:
        return self.certificate.not_valid_after_utc - LATER

    @property
    def certificate_pem(self) -> bytes:
        """As files of certificates are: with its key and what signed it."""
        return to_pem(self.certificate) + to_pem(self.delegate) + key_to_pem(self.key)

    def authority_pem(self) -> bytes:
        """A certificate to know the grid's by, until the authority's own has come.

        It has the authority's name and key and is signed by nobody: of what is trusted anyway
        nobody checks the signature.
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
        """One line to hand on."""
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
        assert Invitation.from_text(text) == self  # or nobody could join with it
        return text

    @classmethod
    def from_text(cls, text: str) -> Invitation:
        """:raises InvalidRequest: where it is no invitation, or damaged."""
        text = "".join(text.split())
        if not text.startswith(_PREFIX) or len(text) > _MAX_LETTERS:
            raise InvalidRequest("is no invitation", text[:20] or "''", advice=_ANOTHER)
        try:
            token = Token.FromString(_decode(text.removeprefix(_PREFIX)))
            return cls._from_token(token)
        except (DecodeError, OverflowError, ValueError):
            raise InvalidRequest("the invitation is damaged", advice=_ANOTHER) from None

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
    """Of an invitation's certificate, all but its signature.

    :param first: when the delegate's own begins.
    """
    identity = Identity(grid_id, Role.INVITED, key_id(public).hex())
    return holder_builder(identity, public, signer, first=first, last=last)


def _signed(builder: x509.CertificateBuilder, signature: bytes) -> x509.Certificate:
    """The certificate to which this signature belongs, if it belongs to any."""
    key = ec.generate_private_key(ec.SECP256R1())
    body = builder.sign(key, hashes.SHA256()).tbs_certificate_bytes
    return x509.load_der_x509_certificate(
        _der(0x30, body + _ECDSA_WITH_SHA256 + _der(0x03, b"\0" + signature))
    )


def _der(tag: int, content: bytes) -> bytes:
    """A value in DER, X.690."""
    length = len(content)
    if length < 0x80:
        return bytes([tag, length]) + content
    size = (length.bit_length() + 7) // 8
    return bytes([tag, 0x80 | size]) + length.to_bytes(size, "big") + content


def _encode(data: bytes) -> str:
    """With its check sum, in `_LETTERS`."""
    number, letters = int.from_bytes(b"\1" + data + _check_sum(data), "big"), []
    while number:
        number, place = divmod(number, len(_LETTERS))
        letters.append(_LETTERS[place])
    return "".join(reversed(letters))


def _decode(text: str) -> bytes:
    """:raises ValueError: where it was not encoded so."""
    number = 0
    for letter in text:
        number = number * len(_LETTERS) + _LETTERS.index(letter)
    data = number.to_bytes((number.bit_length() + 7) // 8, "big")[1:]
    data, check_sum = data[:-_CHECK_BYTES], data[-_CHECK_BYTES:]
    if check_sum != _check_sum(data):
        raise ValueError("another check sum")
    return data


def _check_sum(data: bytes) -> bytes:
    return sha256(data).digest()[:_CHECK_BYTES]


def _public(certificate: x509.Certificate) -> PublicKey:
    key = certificate.public_key()
    assert isinstance(key, PublicKey)  # as all that this module makes
    return key


def _seconds(date: datetime) -> int:
    return round(date.timestamp())


def _date(seconds: int) -> datetime:
    return datetime.fromtimestamp(seconds, timezone.utc)
