"""The sample configurations, and the settings files and systemd units that are made from them."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from importlib.resources import files
from pathlib import Path

from filegrid.config.schema import Toml, literal
from filegrid.deploy.executables import twistd

_TWISTD = "/opt/filegrid/bin/twistd"
"""The path of twistd in the sample systemd unit."""

SAMPLES = {
    Path(one.name).stem: one
    for one in sorted((files("filegrid") / "samples").iterdir(), key=lambda one: one.name)
}


_SECTION = re.compile(r"\[(\w+)\]")
_KEY = re.compile(r"(\w+) = ")


def fill_sample(role: str, values: Mapping[str, Toml]) -> str:
    """Return a role's sample configuration with `values`, keyed by ``section.key``, filled in."""
    lines, section = [], ""
    _, _, text = read_sample(role).partition("\n\n")  # skip the introductory comment
    for line in text.splitlines():
        if found := _SECTION.fullmatch(line):
            section = found[1]
        elif (found := _KEY.match(line)) and f"{section}.{found[1]}" in values:
            line = f"{found[1]} = {literal(values[f'{section}.{found[1]}'])}"
        lines.append(line)
    return "\n".join(lines) + "\n"


def unit(config: Path, user: str) -> str:
    """Return a systemd unit for the service that `config` configures, running in that folder."""
    folder = str(config.parent).replace("%", "%%")
    if not folder.isprintable() or folder.endswith((" ", "\\")):
        folder = "/"  # WorkingDirectory= has no quoting, and a service does not depend on it
    ours = {
        "StateDirectory=filegrid\n": "",
        "/var/lib/filegrid": folder,
        "/etc/filegrid/%p.toml": _unit_word(str(config).replace("$", "$$")),
        "User=filegrid": f"User={user}",
        _TWISTD: _twistd_command(),
    }
    _, _, text = SAMPLES["systemd"].read_text(encoding="utf-8").partition("[Unit]\n")
    assert all(sample in text for sample in ours)
    return "[Unit]\n" + re.sub("|".join(map(re.escape, ours)), lambda found: ours[found[0]], text)


def _unit_word(text: str) -> str:
    """Quote one word of a command line in a unit, as systemd.syntax(7) describes it."""
    if re.fullmatch(r"[\w/.-]+", text):
        return text
    letters = (
        letter
        if letter.isprintable() and letter not in '"\\'
        else "".join(f"\\x{byte:02x}" for byte in os.fsencode(letter))
        for letter in text.replace("%", "%%")
    )
    return f'"{"".join(letters)}"'


def _twistd_command() -> str:
    return " ".join(map(_unit_word, twistd()))


def read_sample(what: str) -> str:
    return SAMPLES[what].read_text(encoding="utf-8").replace(_TWISTD, _twistd_command())
