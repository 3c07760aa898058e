"""The grid's own certificate authority (CA).

An authority is a folder with ``ca.pem``, its key ``ca.key`` (mode 0600), and ``issued/``, which
holds the newest certificate for each role and name. After a revocation, ``revoked/NAME`` holds a
Unix time: certificates of NAME whose validity starts at or before that time are revoked.

The certificate and key of a node or user share one file, so that one rename replaces both and a
reader never sees a mismatched pair.
"""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from enum import Enum
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from filegrid.auth.revocations import VALID_BEFORE_SECONDS
from filegrid.config.text_file import strip_bom
from filegrid.errors import AlreadyExists, DiskFailed, InvalidRequest, NoSuchPath, NotPermitted
from filegrid.model import Identity, Role
from filegrid.net.pki.certificates import (
    Key,
    PublicKey,
    after,
    certify,
    grid_of,
    hosts_of,
    identity_of,
    is_chain,
    key_to_pem,
    make_authority,
    to_pem,
)
from filegrid.net.pki.intermediate_ca import Delegate
from filegrid.storage.disk import sync_folder

__all__ = ["Authority", "Certificate", "Issued", "State", "identity_of"]

CA_DAYS = 3650
CERTIFICATE_DAYS = 365
SOON_DAYS = 30
"""A certificate with fewer days left than this is listed as expiring soon."""


class State(str, Enum):
    """The validity state of a certificate."""

    VALID = "valid"
    EXPIRES_SOON = "expires soon"
    EXPIRED = "expired"
    REVOKED = "revoked"


@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate and its private key, both in PEM format."""

    pem: bytes
    key_pem: bytes

    def write(self, file: Path) -> None:
        """Write the certificate and key to `file` (mode 0600), atomically and durably.

        :raises DiskFailed: if the write fails. Any previous file is left intact.
        """
        write_atomically(file, self.pem + self.key_pem, mode=0o600)


@dataclass(frozen=True, slots=True, kw_only=True)
class Issued:
    """One entry in the list of issued certificates."""

    role: Role
    name: str
    serial: str
    not_after: datetime
    state: State


class Authority:
    """The certificate authority of one grid, stored in `folder`. Its methods block.

    :param wall_seconds: returns the current Unix time.
    """

    def __init__(
        self,
        folder: Path,
        certificate: x509.Certificate,
        key: Key,
        wall_seconds: Callable[[], float] = time.time,
    ) -> None:
        self.folder = folder
        self.certificate = certificate
        self.grid_id = grid_of(certificate)
        self._key = key
        self._wall_seconds = wall_seconds

    @property
    def certificate_file(self) -> Path:
        """The CA certificate, which every node and user needs to verify its peers."""
        return self.folder / "ca.pem"

    @classmethod
    def create(
        cls,
        folder: Path,
        grid_id: str,
        days: int = CA_DAYS,
        wall_seconds: Callable[[], float] = time.time,
    ) -> Authority:
        """Create a certificate authority for the grid `grid_id`.

        :raises AlreadyExists: if the folder already has a CA certificate or key.
        :raises InvalidRequest: if `grid_id` is not 1 to 64 characters from a-z, 0-9 and ``-``.
        """
        for taken in (folder / "ca.pem", folder / "ca.key"):
            if taken.exists():
                raise AlreadyExists("a certificate authority already exists", str(taken))
        certificate, key = make_authority(grid_id, now=_date(wall_seconds()), days=days)
        write_atomically(folder / "ca.key", key_to_pem(key), mode=0o600)
        write_atomically(folder / "ca.pem", to_pem(certificate), mode=0o644)
        return cls(folder, certificate, key, wall_seconds)

    @classmethod
    def load(cls, folder: Path, wall_seconds: Callable[[], float] = time.time) -> Authority:
        """Load the certificate authority in `folder`.

        :raises NoSuchPath: if the folder has no authority.
        :raises NotPermitted: if the authority is unreadable or damaged.
        """
        try:
            certificate = x509.load_pem_x509_certificate(
                strip_bom((folder / "ca.pem").read_bytes(), folder / "ca.pem")
            )
            key = serialization.load_pem_private_key((folder / "ca.key").read_bytes(), None)
        except FileNotFoundError as error:
            raise NoSuchPath(
                "no certificate authority found",
                str(error.filename),
                advice="create one with: filegrid ca init --home DIR",
            ) from None
        except OSError as error:
            raise NotPermitted(f"cannot be read: {error.strerror}", str(error.filename)) from None
        except (TypeError, ValueError) as error:
            raise NotPermitted(
                f"the certificate authority is damaged: {error}", str(folder)
            ) from None
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise NotPermitted(
                "the file is not the key of a FileGrid certificate authority",
                str(folder / "ca.key"),
            )
        if key.public_key() != certificate.public_key():
            raise NotPermitted("ca.key does not match ca.pem", str(folder))
        return cls(folder, certificate, key, wall_seconds)

    def issue(
        self, role: Role, name: str, *, days: int = CERTIFICATE_DAYS, hosts: Iterable[str] = ()
    ) -> Certificate:
        """Generate a key and issue its certificate, which expires no later than the authority.

        :param name: 1 to 64 characters from A-Z, a-z, 0-9, ``.``, ``_`` and ``-``.
        :param hosts: host names and addresses to include. FileGrid itself does not check them.
        :raises InvalidRequest: if the name is invalid or `days` is less than 1.
        :raises NotPermitted: if the authority has expired.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        certificate = self.certify(role, name, key.public_key(), days=days, hosts=hosts)
        return Certificate(to_pem(certificate), key_to_pem(key))

    def certify(
        self,
        role: Role,
        name: str,
        public: PublicKey,
        *,
        days: int = CERTIFICATE_DAYS,
        hosts: Iterable[str] = (),
    ) -> x509.Certificate:
        """Issue a certificate for an existing public key. See :meth:`issue` for the parameters."""
        # Start after any revoked certificate of this name, even if this clock is behind the grid's.
        after_those = self._revoked_until(name) + 1 + VALID_BEFORE_SECONDS
        now = _date(max(self._wall_seconds(), after_those))
        last = self.certificate.not_valid_after_utc
        if now >= last:
            raise NotPermitted(
                f"the certificate authority expired on {last:%Y-%m-%d}", str(self.certificate_file)
            )
        certificate = certify(
            self.certificate,
            self._key,
            Identity(self.grid_id, role, name),
            public,
            now=now,
            last=after(now, days),
            hosts=hosts,
        )
        write_atomically(self._record(role, name), to_pem(certificate), mode=0o644)
        return certificate

    def renew(self, file: Path, *, days: int = CERTIFICATE_DAYS) -> Identity:
        """Replace the certificate and key in `file` with new ones for the same holder.

        :raises NotPermitted: if `file` has no certificate from this authority.
        """
        old, *delegates = _read(file)
        if not is_chain([old, *delegates], self.certificate):
            raise NotPermitted(
                f"the certificate was not issued by the authority in {self.certificate_file}",
                str(file),
            )
        identity = identity_of(old)
        self.issue(identity.role, identity.name, days=days, hosts=hosts_of(old)).write(file)
        return identity

    def is_in(self, file: Path) -> bool:
        """Return whether the CA certificate in `file` has this authority's key."""
        return _read(file)[0].public_key() == self.certificate.public_key()

    def delegate(self) -> Delegate:
        """Create an intermediate CA that expires together with this authority."""
        return Delegate.make(self.certificate, self._key, _date(self._wall_seconds()))

    def newest(self, name: str) -> int | None:
        """Return the Unix time from which the newest certificate issued to the user or node `name`
        is valid, or None if there is none.
        """
        files = [self._record(role, name) for role in Role]
        return max((_valid_from(file) for file in files if file.exists()), default=None)

    def note_revoked(self, name: str, until: int) -> None:
        """Record that all certificates of the user or node `name` whose validity starts at or
        before the Unix time `until` are revoked.

        Certificates issued afterwards get a later start time.
        """
        write_atomically(self.folder / "revoked" / name, b"%d\n" % until, mode=0o644)

    def has_revoked(self, file: Path) -> bool:
        """Return whether this authority has recorded the certificate in `file` as revoked."""
        return self._is_revoked(identity_of(_read(file)[0]))

    def _is_revoked(self, identity: Identity) -> bool:
        return identity.valid_from <= self._revoked_until(identity.name)

    def _revoked_until(self, name: str) -> int:
        try:
            return int((self.folder / "revoked" / name).read_text())
        except (OSError, ValueError):  # usually, nothing has been revoked
            return 0

    def _record(self, role: Role, name: str) -> Path:
        return self.folder / "issued" / f"{role.value}-{name}.pem"

    def listing(self) -> list[Issued]:
        """Return the newest certificate for each role and name, sorted by role and then name."""
        return [
            self._line(_read(file)[0]) for file in sorted((self.folder / "issued").glob("*.pem"))
        ]

    def _line(self, certificate: x509.Certificate) -> Issued:
        identity = identity_of(certificate)
        left = certificate.not_valid_after_utc - _date(self._wall_seconds())
        return Issued(
            role=identity.role,
            name=identity.name,
            serial=f"{certificate.serial_number:x}",
            not_after=certificate.not_valid_after_utc,
            state=State.REVOKED if self._is_revoked(identity) else _state(left),
        )


def _state(left: timedelta) -> State:
    if left <= timedelta(0):
        return State.EXPIRED
    return State.EXPIRES_SOON if left < timedelta(days=SOON_DAYS) else State.VALID


def _valid_from(file: Path) -> int:
    return identity_of(_read(file)[0]).valid_from


def _date(seconds: float) -> datetime:
    return datetime.fromtimestamp(seconds, timezone.utc).replace(microsecond=0)


def _read(file: Path) -> list[x509.Certificate]:
    """Return the certificates in `file`, of which there is at least one."""
    try:
        return x509.load_pem_x509_certificates(strip_bom(file.read_bytes(), file))
    except FileNotFoundError:
        raise NoSuchPath("does not exist", str(file)) from None
    except OSError as error:
        raise NotPermitted(f"cannot be read: {error.strerror}", str(file)) from None
    except InvalidRequest:
        raise
    except ValueError:
        raise NotPermitted("the file contains no certificate", str(file)) from None


def write_atomically(file: Path, contents: bytes, *, mode: int) -> None:
    """Create or replace `file` atomically and durably."""
    temporary = file.with_name(f".{file.name}.{os.getpid()}")
    try:
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
            with open(os.open(temporary, flags, mode), "wb") as out:
                _keep_readers(file, out.fileno())
                out.write(contents)
                out.flush()
                os.fsync(out.fileno())
            temporary.replace(file)
        finally:
            temporary.unlink(missing_ok=True)
        sync_folder(file.parent)
    except OSError as error:
        raise DiskFailed(f"cannot be written: {error.strerror}", str(file)) from None


def _keep_readers(file: Path, descriptor: int) -> None:
    """Preserve the owner and group access of a replaced file, so that its service can read it."""
    if not file.exists():
        return
    before = file.stat()
    if before.st_uid not in (os.geteuid(), 0):  # root can read it anyway
        os.fchown(descriptor, before.st_uid, before.st_gid)
    if before.st_mode & stat.S_IRGRP:
        with suppress(PermissionError):  # this user is not in that group
            os.fchown(descriptor, -1, before.st_gid)
            os.fchmod(descriptor, stat.S_IMODE(os.fstat(descriptor).st_mode) | stat.S_IRGRP)
