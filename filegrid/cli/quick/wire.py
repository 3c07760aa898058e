"""Encode and decode, without protobuf, the few messages that the quick client uses.

The field numbers are copied from protos/, and tests compare the two.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

HELLO, CALL, REPLY = 1, 2, 3  # Frame
VERSION, GRID, ROLE, NAME, WANTS_HEADS = 1, 2, 3, 4, 601  # Hello
CALL_ID, TIMEOUT, STAT, LIST, CURRENT_HEADS = 1, 2, 18, 19, 600  # Call
PATH, AFTER, LIMIT = 1, 2, 3  # List
FAULT, NODE, LISTING = 2, 4, 11  # Reply
NODES, MORE = 1, 2  # Listing
NODE_PATH, NODE_KIND, FOLDER = 1, 2, 2  # Node
LEADER = 6  # Fault
ROLES = {"client": 4, "operator": 5}

MAX_NAMES = 1000


def field(number: int, value: int | str | bytes) -> bytes:
    """Encode one protobuf field: https://protobuf.dev/programming-guides/encoding/"""
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    data = value.encode() if isinstance(value, str) else value
    return varint(number << 3 | 2) + varint(len(data)) + data


def varint(number: int) -> bytes:
    groups = []
    while number > 127:
        groups.append(number & 127 | 128)
        number >>= 7
    return bytes([*groups, number])


def fields(data: bytes) -> Iterator[tuple[int, int | bytes]]:
    """Yield the number and value of each field in a message, skipping fixed-width fields."""
    at = 0

    def number() -> int:
        nonlocal at
        value = shift = 0
        while True:
            byte = data[at]
            at += 1
            value |= (byte & 127) << shift
            shift += 7
            if byte < 128:
                return value

    while at < len(data):
        tag = number()
        kind = tag & 7
        if kind == 0:
            yield tag >> 3, number()
            continue
        length = {1: 8, 5: 4}.get(kind) or number()
        if kind == 2:
            yield tag >> 3, data[at : at + length]
        at += length


def first(data: bytes, number: int) -> Any:
    return next((value for one, value in fields(data) if one == number), None)


def hello(holder: str) -> bytes:
    """Encode the HELLO frame for `holder`, the identity URI in the client's certificate."""
    grid, role, name = holder.removeprefix("filegrid://").split("/")
    identity = field(VERSION, 1) + field(GRID, grid) + field(ROLE, ROLES[role]) + field(NAME, name)
    return field(HELLO, identity + field(WANTS_HEADS, 1))


def call(request: int, wanted: bytes, timeout_seconds: float) -> bytes:
    """Encode an RPC request frame.

    :param request: the protobuf field number that selects the request type, such as stat or list.
    :param wanted: the encoded request message.
    """
    timeout_ms = round(timeout_seconds * 1000)
    return field(CALL, field(CALL_ID, 1) + field(TIMEOUT, timeout_ms) + field(request, wanted))


def list_request(folder: str, after: str) -> bytes:
    return field(PATH, folder) + field(AFTER, after) + field(LIMIT, MAX_NAMES)


def framed(message: bytes) -> bytes:
    return len(message).to_bytes(4, "big") + message


def names(listing: bytes) -> Iterator[str]:
    for number, node in fields(listing):
        if number == NODES and isinstance(node, bytes):
            name = first(node, NODE_PATH).decode().rpartition("/")[2]
            yield name + "/" * (first(node, NODE_KIND) == FOLDER)
