"""Lengths of time on the command line, as people write them."""

from __future__ import annotations

import re

import click

_DURATION = re.compile(r"(\d+(?:\.\d+)?)\s*([smhd]?)", re.IGNORECASE)
_SECONDS = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}


def duration(ctx: click.Context, param: click.Parameter, value: str) -> float:
    """Seconds, written 90s, 30m, 1h or 7d; a bare number is seconds."""
    found = _DURATION.fullmatch(value.strip())
    if found is None:
        message = f"'{value}' is no length of time; write 90s, 30m, 1h or 7d"
        raise click.BadParameter(message, ctx, param)
    number, unit = found.groups()
    return float(number) * _SECONDS[unit.lower()]
