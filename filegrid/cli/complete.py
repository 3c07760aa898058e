"""What may stand at the cursor: run by the shell at every Tab.

Nobody waits for a Tab as long as protobuf, Twisted and the client take to load. So this is a script
of its own, which needs nothing but Python. Commands and options are in `commands.json`, which `make
reference` writes. For paths in the grid it sends a head the few bytes that a listing takes.
"""
# ruff: noqa: PTH110, PTH111, PTH113, PTH118, PTH120  # pathlib takes 7 ms to load

from __future__ import annotations

import os
import re
import signal
import socket
import ssl
import sys
from base64 import b64decode
from collections.abc import Callable, Iterable, Iterator
from importlib import import_module
from typing import Any

PATIENCE_SECONDS = 1.0
"""After which the shell goes on without us, whatever we wait for."""

CONNECT_SECONDS = 0.25
"""For one head, so that an unreachable machine leaves time to ask the others."""

FILES = "files"
"""What the first line says where files of this machine may stand there, too."""

IN_GRID = "grid:"

Listed = Callable[[str, str, str], Iterable[str]]
"""Names in a folder that begin so, of the grid that --grid names."""


def complete(words: list[str], commands: dict[str, Any], listed: Listed) -> tuple[bool, list[str]]:
    """Whether files of this machine may stand there; and what else.

    :param words: of the command line, up to the cursor: the last one is to be completed.
    """
    *before, current = words[1:]
    name, known, values = "", commands[""], 0
    options: dict[str, str] = {}
    wants = ""  # the option whose value comes next
    for word in before:
        if wants:
            options[wants], wants = word, ""
        elif word.startswith("-") and word != "-":
            key, _, value = word.partition("=")
            wants = key if known["options"].get(key) and not value else ""
        elif known["commands"]:
            name = f"{name} {word}".strip()
            if name not in commands:
                return False, []
            known = commands[name]
        else:
            values += 1
    if wants:
        kinds = {known["options"][wants]}
    elif current.startswith("-"):
        return False, [one for one in known["options"] if one.startswith(current)]
    elif known["commands"]:
        return False, [one for one in known["commands"] if one.startswith(current)]
    else:
        kinds = _kinds(known["arguments"], values)
    found: list[str] = []
    for kind in sorted(kinds):
        if kind.startswith("="):
            found += [one for one in kind[1:].split() if one.startswith(current)]
        elif kind == "either" and not current.startswith(IN_GRID):
            found += [f"{IN_GRID}/"] if f"{IN_GRID}/".startswith(current) else []
        elif kind in ("grid", "either"):
            start = IN_GRID if kind == "either" else ""
            paths = _paths(current.removeprefix(start), options.get("--grid", ""), listed)
            found += [start + path for path in paths]
    is_local = "file" in kinds or ("either" in kinds and not current.startswith(IN_GRID))
    return is_local, found


def _kinds(arguments: list[str], values: int) -> set[str]:
    """What the next one may be, after so many; a star is on what may come again."""
    for number, kind in enumerate(arguments):
        if kind.endswith("*"):
            last = 1 if values <= number else len(arguments) - number
            return {one.rstrip("*") for one in arguments[number : number + last]}
        if number == values:
            return {kind}
    return set()


def _paths(current: str, grid: str, listed: Listed) -> list[str]:
    if not current.startswith("/"):
        return [] if current else ["/"]
    folder, _, start = current.rpartition("/")
    names = listed(grid, folder or "/", start)
    return [f"{folder}/{name}" for name in names if name.isprintable()]


def split(line: str) -> tuple[list[str], str]:
    """Split a shell line that may end within quotes.

    :returns: the unquoted words, the last of which may be empty, and the quote that is still open.
    """
    words, quote, in_word = [""], "", False
    letters = iter(line)
    for letter in letters:
        if letter in " \t\n" and not quote:
            words += [""] * in_word
            in_word = False
            continue
        in_word = True
        if letter == "\\" and quote != "'":
            escaped = next(letters, "")
            words[-1] += escaped if not quote or escaped in '\\"$`' else letter + escaped
        elif letter == quote:
            quote = ""
        elif letter in "'\"" and not quote:
            quote = letter
        else:
            words[-1] += letter
    return words, quote


def for_bash(found: Iterable[str], line: str, replaced: str) -> list[str]:
    """Turn candidates into the exact text that bash inserts, so that it expands nothing in them.

    :param replaced: the end of `line` that readline replaces. It starts after an open quote, or
        after a word break such as ":".
    """
    if not line.endswith(replaced):
        return []
    words, quote = split(line.removesuffix(replaced))
    return [_quoted(one[len(words[-1]) :], quote) for one in found]


def _quoted(text: str, quote: str) -> str:
    if not quote:
        return re.sub(r"[^\w/.:+\-\x80-\U0010ffff]", r"\\\g<0>", text)
    # Step out of the quotes for each special character: "!" cannot be escaped within them.
    special = "'" if quote == "'" else r'["\\$`!]'
    text = re.sub(special, rf"{quote}\\\g<0>{quote}", text)
    # Readline takes a quote at either end for the one that opens or closes the word.
    return quote * text.startswith(quote) + text + quote * text.endswith(quote)


def local_paths(current: str) -> list[str]:
    """Paths on this machine that start with `current`; folders end with a slash."""
    folder, slash, start = current.rpartition("/")
    try:
        with os.scandir(folder + slash or ".") as entries:
            return [
                folder + slash + one.name + "/" * one.is_dir()
                for one in entries
                if one.name.startswith(start) and one.name.isprintable()
            ]
    except OSError:
        return []


# The protocol, as far as one question needs it: protos/ has the numbers, and a test compares them.

HELLO, CALL, REPLY = 1, 2, 3  # of a frame
VERSION, GRID, ROLE, NAME, WANTS_HEADS = 1, 2, 3, 4, 601  # of a hello
CALL_ID, TIMEOUT, LIST = 1, 2, 19  # of a call
PATH, AFTER, LIMIT = 1, 2, 3  # of a list
LISTING, FAULT = 11, 2  # of a reply
NODES = 1  # of a listing
NODE_PATH, NODE_KIND, FOLDER = 1, 2, 2  # of a node
LEADER = 6  # of a fault
ROLES = {"client": 4, "operator": 5}

MAX_NAMES = 1000

_URI = re.compile(rb"\x86\x81?(.)(?=filegrid://)", re.DOTALL)
"""Before the address that says who holds a certificate: in DER, with its length."""
_PEM = re.compile(r"-----BEGIN CERTIFICATE-----(.*?)-----END", re.DOTALL)


def field(number: int, value: int | str | bytes) -> bytes:
    """As protobuf writes it: https://protobuf.dev/programming-guides/encoding/"""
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
    """What a message says, in order; fixed numbers are of no interest."""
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


def list_grid(grid: str, folder: str, start: str) -> list[str]:
    """Names that begin so, folders with a slash behind them; none where the grid is away."""
    try:
        file = config_file(grid)
        config, tls = settings(file)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False  # only the grid's own authority is trusted
        context.load_verify_locations(tls["authority"])
        context.load_cert_chain(tls["certificate"])
        question = questions(text_of(tls["certificate"]), folder, start)
        heads = [*config["grid"]["heads"], *known_heads(file, config["grid"]["id"])]
        for _ in range(2 * len(heads)):
            answer = ask(heads[0], context, question)
            if answer is not None and (listing := first(answer, LISTING)) is not None:
                return [name for name in names(listing) if name.startswith(start)]
            leader = first(first(answer or b"", FAULT) or b"", LEADER)
            heads = [leader.decode()] if leader else heads[1:] + heads[:1]
    except Exception:  # whatever it is, a Tab is no place to say it
        pass
    return []


def config_file(grid: str | None) -> str:
    """As `filegrid.config.client.find_client_config`."""
    told = grid or os.environ.get("FILEGRID_GRID")
    if not told and os.path.exists("grid.toml"):
        return "grid.toml"
    return os.path.expanduser(told or "~/.config/filegrid/grid.toml")


def known_heads(config: str, grid_id: str) -> list[str]:
    """Return the remembered head addresses, which `filegrid.config.known_heads` writes."""
    folder = os.path.dirname(os.path.realpath(config))
    state = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    places = folder, os.path.join(state, "filegrid", "heads", folder.lstrip("/"))
    files = [os.path.join(place, f"{grid_id}.heads") for place in places]
    return [head for file in files if os.path.isfile(file) for head in text_of(file).split()]


def settings(file: str) -> tuple[dict[str, Any], dict[str, str]]:
    """What a client's configuration says, and where the files of its section `tls` are."""
    toml = import_module("tomllib" if sys.version_info >= (3, 11) else "tomli")
    config = toml.loads(text_of(file))
    here = os.path.dirname(file)
    return config, {
        name: os.path.join(here, os.path.expanduser(value)) for name, value in config["tls"].items()
    }


def text_of(file: str) -> str:
    with open(file, encoding="utf-8-sig") as opened:  # as some editors begin it
        return opened.read()


def questions(certificate: str, folder: str, start: str) -> bytes:
    """Who we are, as our certificate says, and what we want to know."""
    pem = _PEM.search(certificate)
    der = b64decode(pem[1]) if pem else b""
    found = _URI.search(der)
    assert found is not None
    uri = der[found.end() :][: found[1][0]].decode()
    wanted = list_request(folder, before(start))
    return framed(hello(uri)) + framed(call(LIST, wanted, PATIENCE_SECONDS))


def hello(holder: str, *, wants_heads: bool = False) -> bytes:
    """:param holder: the address in our certificate."""
    grid, role, name = holder.removeprefix("filegrid://").split("/")
    said = field(VERSION, 1) + field(GRID, grid) + field(ROLE, ROLES[role]) + field(NAME, name)
    return field(HELLO, said + field(WANTS_HEADS, 1) if wants_heads else said)


def call(request: int, wanted: bytes, patience_seconds: float) -> bytes:
    """:param request: its field, of which `wanted` is the content."""
    timeout_ms = round(patience_seconds * 1000)
    return field(CALL, field(CALL_ID, 1) + field(TIMEOUT, timeout_ms) + field(request, wanted))


def list_request(folder: str, after: str) -> bytes:
    return field(PATH, folder) + field(AFTER, after) + field(LIMIT, MAX_NAMES)


def framed(message: bytes) -> bytes:
    return len(message).to_bytes(4, "big") + message


def before(start: str) -> str:
    """Behind this text come the names that begin with `start`, and hardly any before them."""
    last = ord(start[-1]) - 1 if start else 0
    return start[:-1] + (chr(last) + "\U0010ffff" if 0 < last < 0xD800 else "")


def ask(head: str, context: ssl.SSLContext, question: bytes) -> bytes | None:
    """Its reply; None where it cannot be reached."""
    host, _, port = head.rpartition(":")
    try:
        plain = socket.create_connection((host.strip("[]"), int(port)), CONNECT_SECONDS)
        plain.settimeout(PATIENCE_SECONDS)
        with context.wrap_socket(plain) as tls, tls.makefile("rb") as stream:
            if "/head/" not in str(tls.getpeercert()):  # somebody else of the grid
                return None
            tls.sendall(question)
            while length := stream.read(4):
                frame = stream.read(int.from_bytes(length, "big"))
                if (reply := first(frame, REPLY)) is not None:
                    return bytes(reply)
    except OSError:
        pass
    return None


def names(listing: bytes) -> Iterator[str]:
    for number, node in fields(listing):
        if number == NODES and isinstance(node, bytes):
            name = first(node, NODE_PATH).decode().rpartition("/")[2]
            yield name + "/" * (first(node, NODE_KIND) == FOLDER)


def main() -> None:
    """`python complete.py LINE [bash REPLACED]`: print the candidates for the end of LINE.

    Zsh and fish quote candidates themselves. For bash, see :func:`for_bash`.
    """
    import json

    signal.setitimer(signal.ITIMER_REAL, PATIENCE_SECONDS)  # whose signal ends us
    line, *more = sys.argv[1:]
    words, _ = split(line)
    if len(words) < 2:
        return
    with open(os.path.join(os.path.dirname(__file__), "commands.json")) as file:
        commands = json.load(file)
    is_local, found = complete(words, commands, list_grid)
    if len(more) == 2:
        if found and is_local:
            found += local_paths(words[-1])
        found = for_bash(found, line, more[1])
    elif more:
        # A bash function that was saved from release 0.2.0 passes its word breaks, and inserts $
        # and backticks unquoted.
        skip = max((words[-1].rfind(letter) + 1 for letter in more[0]), default=0)
        found = [one[skip:] for one in found if not re.search("[$`]", one)]
    sys.stdout.write("\n".join([FILES if is_local else "", *found, ""]))


if __name__ == "__main__":
    main()
