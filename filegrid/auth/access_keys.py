"""Keys for programs and people without a certificate, as S3's clients use them.

An *access key* says who asks, a *secret key* proves it. What a client signs is checked with a key
that is derived from the secret and is good for one day, region and service: "Signature Version 4",
https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html. So only
heads know secrets; a gateway is told what it needs for a day.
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
"""Some 238 bits. Letters and digits alone: nothing has to be quoted in a shell or a URL."""

_OF_ACCESS_KEYS = string.ascii_uppercase + string.digits
_OF_SECRETS = string.ascii_letters + string.digits

_LINK = "link:"
"""What no access key begins with."""

_HOLDER = re.compile(r"([A-Za-z0-9._-]{1,64})@([0-9]{1,12})")


class Key(NamedTuple):
    """What its holder needs."""

    name: str
    access_key: str
    secret_key: str


def make_key(name: str) -> Key:
    """A new one, which nobody can guess."""
    return Key(
        name,
        access_key="".join(secrets.choice(_OF_ACCESS_KEYS) for _ in range(ACCESS_KEY_LETTERS)),
        secret_key="".join(secrets.choice(_OF_SECRETS) for _ in range(SECRET_KEY_LETTERS)),
    )


def signing_key(secret_key: str, date: str, region: str, service: str) -> bytes:
    """What requests of this day (``YYYYMMDD``) are signed with; 32 bytes.

    Whoever is shown a secret itself, as in HTTP's basic authentication, checks it by comparing this
    with what a head says.
    """
    key = f"AWS4{secret_key}".encode()
    for part in (date, region, service, "aws4_request"):
        key = hmac.digest(key, part.encode(), sha256().name)
    return key


def as_asker(holder: Identity) -> str:
    """What a gateway says in the place of an access key of somebody who showed it a certificate."""
    return f"{holder.name}@{holder.valid_from}"


def holder_of(asker: str, grid_id: str) -> Identity | None:
    """Whom :func:`as_asker` said; None where it is an access key.

    Through a gateway he is a client, whatever his certificate is: it lends nobody the rights of an
    operator.
    """
    found = _HOLDER.fullmatch(asker)
    if found is None:
        return None
    return Identity(grid_id, Role.CLIENT, found[1], valid_from=int(found[2]))


def as_link(token: str) -> str:
    """What a gateway says in the place of an access key of somebody who has a link."""
    return f"{_LINK}{token}"


def token_of(asker: str) -> str | None:
    """What :func:`as_link` was told; None where it is something else."""
    return asker.removeprefix(_LINK) if asker.startswith(_LINK) else None
