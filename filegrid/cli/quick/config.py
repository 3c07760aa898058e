"""Find and read the client's configuration file without validating it."""
# ruff: noqa: PTH110, PTH111, PTH118, PTH120  # pathlib takes 7 ms to load

from __future__ import annotations

import os
import sys
from importlib import import_module
from typing import Any


def config_file(grid: str | None) -> str:
    """Return the path of the client's configuration, searching where the full client searches."""
    named = grid or os.environ.get("FILEGRID_GRID")
    if not named and os.path.exists("grid.toml"):
        return "grid.toml"
    return os.path.expanduser(named or "~/.config/filegrid/grid.toml")


def settings(file: str) -> tuple[dict[str, Any], dict[str, str]]:
    """Return the parsed configuration, and the paths of the files in its `tls` section."""
    toml = import_module("tomllib" if sys.version_info >= (3, 11) else "tomli")
    config = toml.loads(text_of(file))
    here = os.path.dirname(file)
    return config, {
        name: os.path.join(here, os.path.expanduser(value)) for name, value in config["tls"].items()
    }


def text_of(file: str) -> str:
    with open(file, encoding="utf-8-sig") as opened:  # some editors write a byte order mark
        return opened.read()
