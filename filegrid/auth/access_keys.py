"""S3-style access keys for programs and people without a certificate.

The *access key* identifies the caller, and the *secret key* authenticates it. Signatures are
verified with a signing key that is derived from the secret and is valid for one day, region and
service (Signature Version 4,
https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html). Only
the heads hold secret keys; gateways receive the daily signing keys.
"""

from __future__ import annotations

import hmac
import re
import secrets
import string
from hashlib import sha256
from typing import NamedTuple

from filegrid.model import Identity, Role

ACCESS_KEY_LETTERS = 20
SECRET_KEY_LETTERS = 40
"""The length of a secret key, about 238 bits. It is alphanumeric, so it never needs quoting."""

_ACCESS_KEY_ALPHABET = string.ascii_uppercase + string.digits
_SECRET_ALPHABET = string.ascii_letters + string.digits

_LINK = "link:"
"""The prefix that marks a share link token. No access key starts with it."""

_HOLDER = re.compile(r"([A-Za-z0-9._-]{1,64})@([0-9]{1,12})")


class Key(NamedTuple):
    """An access key with its name and secret."""

    name: str
    access_key: str
    secret_key: str


def make_key(name: str) -> Key:
    """Generate a random access key and secret."""
    return Key(
        name,
        access_key="".join(secrets.choice(_ACCESS_KEY_ALPHABET) for _ in range(ACCESS_KEY_LETTERS)),
        secret_key="".join(secrets.choice(_SECRET_ALPHABET) for _ in range(SECRET_KEY_LETTERS)),
    )


def signing_key(secret_key: str, date: str, region: str, service: str) -> bytes:
    """Derive the 32-byte signing key for a day (``YYYYMMDD``), region and service.

    A gateway that receives the secret itself, as in HTTP basic authentication, verifies it by
    deriving this key and comparing it with the one from a head.
    """
    key = f"AWS4{secret_key}".encode()
    for part in (date, region, service, "aws4_request"):
        key = hmac.digest(key, part.encode(), sha256().name)
    return key


def encode_holder(holder: Identity) -> str:
    """Encode a user who authenticated with a certificate as ``NAME@VALID_FROM``. A gateway sends
    this string instead of an access key to say on whose behalf it acts.
    """
    return f"{holder.name}@{holder.valid_from}"


def decode_holder(caller: str, grid_id: str) -> Identity | None:
    """Decode the result of :func:`encode_holder`, or return None for anything else.

    The identity always has the client role, whatever the certificate says: a gateway never conveys
    operator privileges.
    """
    found = _HOLDER.fullmatch(caller)
    if found is None:
        return None
    return Identity(grid_id, Role.CLIENT, found[1], valid_from=int(found[2]))


def encode_link(token: str) -> str:
    """Encode a share link token as the string that a gateway sends instead of an access key."""
    return f"{_LINK}{token}"


def decode_link(caller: str) -> str | None:
    """Decode the result of :func:`encode_link`, or return None for anything else."""
    return caller.removeprefix(_LINK) if caller.startswith(_LINK) else None
