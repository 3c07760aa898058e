"""Parse the JSON requests of the web page and build its JSON responses."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

from filegrid.gateway.options import verified_body
from filegrid.http.messages import Answer, HttpError, Request, read_whole

MAX_JSON_BYTES = 64 * 1024
"""The maximum size of a JSON request body, enough for two paths of maximum length."""

SAME_ORIGIN = [("Referrer-Policy", "same-origin"), ("Cross-Origin-Resource-Policy", "same-origin")]
"""Headers that keep other sites from learning the page's URLs or embedding its resources."""
NO_SNIFF = ("X-Content-Type-Options", "nosniff")


def json_response(document: Mapping[str, Any]) -> Answer:
    kind = ("Content-Type", "application/json")
    headers = [kind, NO_SNIFF, ("Cache-Control", "no-store"), *SAME_ORIGIN]
    return Answer(headers=headers, body=json.dumps(document).encode())


async def read_json(request: Request, *names: str) -> dict[str, Any]:
    """Read the JSON object in the body.

    :raises HttpError: 400 if the body is something else, or has a key that is not in `names`.
    """
    try:
        found = json.loads(await read_whole(verified_body(request), MAX_JSON_BYTES))
    except (ValueError, RecursionError):
        found = None
    if not isinstance(found, dict):
        raise HttpError(400, "the request body must be a JSON object")
    if unknown := found.keys() - names:
        raise HttpError(400, f"unknown key {min(unknown)[:60]!r}; use {', '.join(names)}")
    return found


async def read_strings(request: Request, *names: str) -> Sequence[str]:
    """Read the JSON body and return the strings under the keys `names`.

    :raises HttpError: 400 if one is missing.
    """
    found = await read_json(request, *names)
    return [text_in(found, name) for name in names]


def flag_in(found: Mapping[str, Any], name: str) -> bool:
    """Return the optional boolean field `name` of a JSON request, or False if it is absent.

    :raises HttpError: 400 if the value has another type.
    """
    flag = found.get(name, False)
    if not isinstance(flag, bool):
        raise HttpError(400, f"{name} must be true or false")
    return flag


def text_in(found: Mapping[str, Any], name: str) -> str:
    """Return the required string field `name` of a JSON request.

    :raises HttpError: 400 if it is missing or not a string.
    """
    try:
        text: str = found[name].encode().decode()  # rejects lone surrogates
    except (KeyError, AttributeError, ValueError):
        raise HttpError(400, f"the request body must have a string named {name}") from None
    return text


def number_in(found: Mapping[str, Any], name: str) -> int:
    """Return the required positive integer field `name` of a JSON request.

    :raises HttpError: 400 if it is missing or does not fit a signed 64-bit integer.
    """
    number = found.get(name)
    if type(number) is not int or not 0 < number < 1 << 63:
        raise HttpError(400, f"the request body must have a positive integer named {name}")
    return number
