"""Where a grid's authority is on this machine, and what it issued."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from filegrid.errors import NoSuchPath, NotPermitted

if TYPE_CHECKING:
    from filegrid.cli.common.output import Invocation
    from filegrid.net.pki.authority import Authority


def authority_folder(home: Path) -> Path:
    """Where the authority of the grid in `home` is kept."""
    return home / "ca"


def certificate_file(home: Path, name: str) -> Path:
    """Where a certificate and its key go, unless the person says otherwise."""
    return home / "certificates" / f"{name}.pem"


def find_authority(home: Path | None, invocation: Invocation) -> Authority | None:
    """That of the folder `home`, whose operator.toml is the default of --grid; else what lies
    beside the certificate that the configuration knows the grid by, where this user may use it.

    :raises NoSuchPath: where `home` has none.
    :raises NotPermitted: where it is another grid's.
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
        raise NotPermitted(f"is not the authority whose certificate is {known}", str(folder))
    return authority
