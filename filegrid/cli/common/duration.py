"""Parse durations on the command line."""

from __future__ import annotations

import re

import click

_DURATION = re.compile(r"(\d+(?:\.\d+)?)\s*([smhd]?)", re.IGNORECASE)
_SECONDS = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}


def duration(ctx: click.Context, param: click.Parameter, value: str) -> float:
    """Parse a duration such as 90s, 30m, 1h or 7d into seconds. A bare number means seconds."""
    found = _DURATION.fullmatch(value.strip())
    if found is None:
        message = f"'{value}' is not a duration; use a form such as 90s, 30m, 1h or 7d"
        raise click.BadParameter(message, ctx, param)
    number, unit = found.groups()
    return float(number) * _SECONDS[unit.lower()]
