"""Locate a grid's certificate authority and issued certificates on this machine."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from filegrid.deploy.authority_files import authority_folder
from filegrid.errors import NoSuchPath, NotPermitted

if TYPE_CHECKING:
    from filegrid.cli.common.output import Invocation
    from filegrid.net.pki.authority import Authority


def find_authority(home: Path | None, invocation: Invocation) -> Authority | None:
    """Load the grid's certificate authority, if it is available on this machine.

    With `home`, the authority is loaded from there, and --grid defaults to its operator.toml.
    Otherwise it is looked for next to the CA certificate that the configuration names, and None is
    returned if it is missing or unreadable.

    :raises NoSuchPath: if `home` has no authority.
    :raises NotPermitted: if the authority belongs to a different grid.
    """
    from filegrid.config.client import load_client
    from filegrid.net.pki.authority import Authority

    if home is not None and invocation.grid is None and (home / "operator.toml").exists():
        invocation.grid = str(home / "operator.toml")
    known = load_client(invocation.config_file()).tls.authority
    folder = authority_folder(home) if home is not None else known.parent
    try:
        authority = Authority.load(folder)
    except (NoSuchPath, NotPermitted):
        if home is not None:
            raise
        return None
    if not authority.is_in(known):
        raise NotPermitted(f"this certificate authority does not match {known}", str(folder))
    return authority
