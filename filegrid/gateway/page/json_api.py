"""What the page asks and is told, apart from files themselves: JSON."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

from filegrid.gateway.options import verified_body
from filegrid.http.messages import Answer, HttpError, Request, read_whole

MAX_ASKED_BYTES = 64 * 1024
"""Two paths of the greatest length fit in."""

OWN = [("Referrer-Policy", "same-origin"), ("Cross-Origin-Resource-Policy", "same-origin")]
"""No other site learns of what is here, or makes it part of itself."""
NO_GUESS = ("X-Content-Type-Options", "nosniff")


def told(document: Mapping[str, Any]) -> Answer:
    kind = ("Content-Type", "application/json")
    headers = [kind, NO_GUESS, ("Cache-Control", "no-store"), *OWN]
    return Answer(headers=headers, body=json.dumps(document).encode())


async def asked(request: Request, *names: str) -> dict[str, Any]:
    """Read the JSON object in the body.

    :raises HttpError: 400 if the body is something else, or has a key that is not in `names`.
    """
    try:
        found = json.loads(await read_whole(verified_body(request), MAX_ASKED_BYTES))
    except (ValueError, RecursionError):
        found = None
    if not isinstance(found, dict):
        raise HttpError(400, "the body is a JSON object")
    if unknown := found.keys() - names:
        raise HttpError(400, f"unknown key {min(unknown)[:60]!r}; use {', '.join(names)}")
    return found


async def asked_texts(request: Request, *names: str) -> Sequence[str]:
    """:raises HttpError: 400 where the body does not have them all."""
    found = await asked(request, *names)
    return [text_in(found, name) for name in names]


def flag_in(found: Mapping[str, Any], name: str) -> bool:
    """Return an optional boolean, which is false by default.

    :raises HttpError: 400 if the value has another type.
    """
    flag = found.get(name, False)
    if not isinstance(flag, bool):
        raise HttpError(400, f"{name} must be true or false")
    return flag


def text_in(found: Mapping[str, Any], name: str) -> str:
    """:raises HttpError: 400 where there is none."""
    try:
        text: str = found[name].encode().decode()  # half a surrogate pair is no text
    except (KeyError, AttributeError, ValueError):
        raise HttpError(400, f"the body has a text called {name}") from None
    return text


def number_in(found: Mapping[str, Any], name: str) -> int:
    """:raises HttpError: 400 where there is none that the grid could know."""
    number = found.get(name)
    if type(number) is not int or not 0 < number < 1 << 63:
        raise HttpError(400, f"the body has a number called {name}")
    return number
