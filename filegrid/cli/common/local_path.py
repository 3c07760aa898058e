"""Paths of this machine, as arguments of commands."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

STDIO = Path("-")


class Local(click.Path):
    """A path of this machine; - is a standard stream, and ./- the file of that name."""

    def __init__(self) -> None:
        super().__init__(path_type=Path, allow_dash=True)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Path:
        path: Path = super().convert(value, param, ctx)  # type: ignore[assignment]
        return path.absolute() if path == STDIO and str(value) != str(STDIO) else path
