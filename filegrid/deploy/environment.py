"""Write the environment files that point programs at the gateway of a local grid.

After ``set -a; . DIR/s3.env``, any S3 client can use the grid.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from shlex import quote, split
from typing import TYPE_CHECKING

from filegrid import connect
from filegrid.deploy.authority_files import authority_folder
from filegrid.errors import AlreadyExists

if TYPE_CHECKING:
    from filegrid.auth.access_keys import Key
    from filegrid.client.grid import GridClient
    from filegrid.deploy.local_grid import LocalGrid

KEY_NAME = "local"
"""The name of the access key that `filegrid up` creates."""

REGION = "eu-central-1"
"""Any region works, but for the oldest regions boto3 presigns URLs with obsolete Signature V2."""

_KEY_SECONDS = 30.0


def write_environment(grid: LocalGrid) -> None:
    """Write `web.env` and `s3.env`, reusing the existing access key or creating one.

    :raises GridError: if the key cannot be created.
    """
    gateways = grid.home.gateways
    if not gateways:
        return
    address = f"https://127.0.0.1:{next(iter(gateways.values()))}"
    _write(grid.folder / "web.env", {"FILEGRID_WEB_URL": address})
    if (key := _known_key(grid)) is None:
        with connect(grid.operator_file, timeout_seconds=_KEY_SECONDS) as operator:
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
    """Return the variables in a folder's `web.env` and `s3.env`, ignoring unreadable files."""
    values: dict[str, str] = {}
    for name in ("web.env", "s3.env"):
        with suppress(OSError, ValueError):
            words = split((folder / name).read_text(encoding="utf-8"))
            values |= dict(word.partition("=")[::2] for word in words)
    return values


def _known_key(grid: LocalGrid) -> tuple[str, str] | None:
    """Return the access key that an earlier `filegrid up` saved, if any."""
    values = read_environment(grid.folder)
    access_key, secret_key = map(values.get, ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"))
    return (access_key, secret_key) if access_key and secret_key else None


async def _make_key(operator: GridClient) -> Key:
    from filegrid.client.rpc.feature_gates import wait_for_level
    from filegrid.levels import Level

    await wait_for_level(operator.access.session, Level.RIGHTS)  # a new grid reaches it soon
    try:
        return await operator.accounts.add_key(KEY_NAME)
    except AlreadyExists:  # the key exists, but its secret was lost
        return await operator.accounts.add_key(KEY_NAME, renew=True)


def _write(file: Path, values: Mapping[str, str]) -> None:
    from filegrid.net.pki.authority import write_atomically

    text = "".join(f"{name}={quote(value)}\n" for name, value in values.items())
    write_atomically(file, text.encode(), mode=0o600)
