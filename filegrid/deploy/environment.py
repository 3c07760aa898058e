"""What programs need to use a grid on this machine through its gateway, as files for a shell.

``set -a; . DIR/s3.env`` and every program that speaks S3 finds the grid.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from shlex import quote, split
from typing import TYPE_CHECKING

from filegrid.cli.common.authority import authority_folder
from filegrid.cli.common.output import connect
from filegrid.errors import AlreadyExists

if TYPE_CHECKING:
    from filegrid.auth.access_keys import Key
    from filegrid.client.grid import GridClient
    from filegrid.deploy.local_grid import LocalGrid

KEY_NAME = "local"
"""Of the key that `up` makes."""

REGION = "eu-central-1"
"""Any would do. But for the oldest ones boto3 signs links by version 2, which is out of use."""

_KEY_SECONDS = 30.0


def write_environment(grid: LocalGrid) -> None:
    """Write `web.env` and `s3.env`, with the key that is there already, or a new one.

    :raises GridError: why the grid gives no key.
    """
    gateways = grid.home.gateways
    if not gateways:
        return
    address = f"https://127.0.0.1:{next(iter(gateways.values()))}"
    _write(grid.folder / "web.env", {"FILEGRID_WEB_URL": address})
    if (key := _known_key(grid)) is None:
        with connect(grid.operator_file, _KEY_SECONDS) as operator:
            made = operator.runner.run(lambda: _make_key(operator.client))
            key = made.access_key, made.secret_key
    _write(
        grid.folder / "s3.env",
        {
            "AWS_ENDPOINT_URL": address,
            "AWS_ACCESS_KEY_ID": key[0],
            "AWS_SECRET_ACCESS_KEY": key[1],
            "AWS_CA_BUNDLE": str(authority_folder(grid.folder) / "ca.pem"),
            "AWS_DEFAULT_REGION": REGION,
        },
    )


def read_environment(folder: Path) -> dict[str, str]:
    """What both files in a folder say, as far as they are there."""
    values: dict[str, str] = {}
    for name in ("web.env", "s3.env"):
        with suppress(OSError, ValueError):
            words = split((folder / name).read_text(encoding="utf-8"))
            values |= dict(word.partition("=")[::2] for word in words)
    return values


def _known_key(grid: LocalGrid) -> tuple[str, str] | None:
    """That of an earlier `up`: its secret is nowhere else."""
    values = read_environment(grid.folder)
    access_key, secret_key = map(values.get, ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"))
    return (access_key, secret_key) if access_key and secret_key else None


async def _make_key(operator: GridClient) -> Key:
    from filegrid.client.rpc.feature_gates import need
    from filegrid.levels import Level

    await need(operator.access.session, Level.RIGHTS)  # the heads of a new grid agree on it soon
    try:
        return await operator.accounts.add_key(KEY_NAME)
    except AlreadyExists:  # whoever had its secret has it no more
        return await operator.accounts.add_key(KEY_NAME, renew=True)


def _write(file: Path, values: Mapping[str, str]) -> None:
    from filegrid.net.pki.authority import write_atomically

    text = "".join(f"{name}={quote(value)}\n" for name, value in values.items())
    write_atomically(file, text.encode(), mode=0o600)
