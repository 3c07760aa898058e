"""The argument type for local paths."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

STDIO = Path("-")


class LocalPath(click.Path):
    """A local path. ``-`` means a standard stream, and ``./-`` means the file named ``-``."""

    def __init__(self) -> None:
        super().__init__(path_type=Path, allow_dash=True)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Path:
        path: Path = super().convert(value, param, ctx)  # type: ignore[assignment]
        return path.absolute() if path == STDIO and str(value) != str(STDIO) else path
