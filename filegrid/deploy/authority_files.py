"""The location of the certificate authority and the issued certificates in a home folder."""

from __future__ import annotations

from pathlib import Path


def authority_folder(home: Path) -> Path:
    """Return the folder of the certificate authority in a grid's home folder."""
    return home / "ca"


def certificate_file(home: Path, name: str) -> Path:
    """Return the default file for the certificate and private key of `name`."""
    return home / "certificates" / f"{name}.pem"
