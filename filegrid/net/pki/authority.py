"""The grid's own certificate authority.

An authority is a folder: ``ca.pem``, its key ``ca.key`` (0600), and ``issued/`` with the newest
certificate of every role and name, for the listing. Where a grid was told to revoke certificates,
``revoked/NAME`` has the second from which on, or from earlier, they are valid.

Certificate and key of a node or user live in one file, so that one rename replaces both and a
reader never sees the one without the other.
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
"""A certificate with less than this to run is listed as one that expires soon."""


class State(str, Enum):
    """How a certificate stands towards its last day."""

    VALID = "valid"
    EXPIRES_SOON = "expires soon"
    EXPIRED = "expired"
    REVOKED = "revoked"


@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate and its private key, both PEM."""

    pem: bytes
    key_pem: bytes

    def write(self, file: Path) -> None:
        """Put both into `file` (0600), in one atomic and durable step.

        :raises DiskFailed: where that cannot be done; what was there before still is.
        """
        write_whole(file, self.pem + self.key_pem, mode=0o600)


@dataclass(frozen=True, slots=True, kw_only=True)
class Issued:
    """A line of the authority's record."""

    role: Role
    name: str
    serial: str
    not_after: datetime
    state: State


class Authority:
    """The authority of one grid, kept in `folder`. Its methods block.

    :param wall_seconds: now, in seconds since 1970: certificates speak of calendar days.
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
        """What every node and user needs, to know the grid's certificates by."""
        return self.folder / "ca.pem"

    @classmethod
    def create(
        cls,
        folder: Path,
        grid_id: str,
        days: int = CA_DAYS,
        wall_seconds: Callable[[], float] = time.time,
    ) -> Authority:
        """A new authority for the grid `grid_id`.

        :raises AlreadyExists: where the folder holds an authority, or the key of one.
        :raises InvalidRequest: where `grid_id` is not 1 to 64 of a-z, 0-9 and ``-``.
        """
        for taken in (folder / "ca.pem", folder / "ca.key"):
            if taken.exists():
                raise AlreadyExists("there is an authority already", str(taken))
        certificate, key = make_authority(grid_id, now=_date(wall_seconds()), days=days)
        write_whole(folder / "ca.key", key_to_pem(key), mode=0o600)
        write_whole(folder / "ca.pem", to_pem(certificate), mode=0o644)
        return cls(folder, certificate, key, wall_seconds)

    @classmethod
    def load(cls, folder: Path, wall_seconds: Callable[[], float] = time.time) -> Authority:
        """:raises NoSuchPath: where `folder` holds no authority.
        :raises NotPermitted: where it cannot be used.
        """
        try:
            certificate = x509.load_pem_x509_certificate(
                strip_bom((folder / "ca.pem").read_bytes(), folder / "ca.pem")
            )
            key = serialization.load_pem_private_key((folder / "ca.key").read_bytes(), None)
        except FileNotFoundError as error:
            raise NoSuchPath(
                "no authority is here",
                str(error.filename),
                advice="make one with: filegrid ca init --home DIR",
            ) from None
        except OSError as error:
            raise NotPermitted(f"cannot be read: {error.strerror}", str(error.filename)) from None
        except (TypeError, ValueError) as error:
            raise NotPermitted(f"the authority is damaged: {error}", str(folder)) from None
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise NotPermitted("not the key of a grid's authority", str(folder / "ca.key"))
        if key.public_key() != certificate.public_key():
            raise NotPermitted("ca.key and ca.pem do not belong together", str(folder))
        return cls(folder, certificate, key, wall_seconds)

    def issue(
        self, role: Role, name: str, *, days: int = CERTIFICATE_DAYS, hosts: Iterable[str] = ()
    ) -> Certificate:
        """A new key and its certificate, which ends with the authority's own at the latest.

        :param name: 1 to 64 of A-Z, a-z, 0-9, ``.``, ``_`` and ``-``.
        :param hosts: host names and addresses to name as well; FileGrid itself looks at none.
        :raises InvalidRequest: for another name, or `days` below one.
        :raises NotPermitted: where the authority has expired.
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
        """As :meth:`issue`, for a key whose private half is elsewhere."""
        # After those that were revoked, also where this clock is behind the grid's.
        after_those = self._revoked_until(name) + 1 + VALID_BEFORE_SECONDS
        now = _date(max(self._wall_seconds(), after_those))
        last = self.certificate.not_valid_after_utc
        if now >= last:
            raise NotPermitted(
                f"the authority expired on {last:%Y-%m-%d}", str(self.certificate_file)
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
        write_whole(self._record(role, name), to_pem(certificate), mode=0o644)
        return certificate

    def renew(self, file: Path, *, days: int = CERTIFICATE_DAYS) -> Identity:
        """Replace the certificate and the key in `file` by new ones for the same holder.

        :raises NotPermitted: where `file` holds no certificate of this authority.
        """
        old, *delegates = _read(file)
        if not is_chain([old, *delegates], self.certificate):
            raise NotPermitted(
                f"not a certificate of the authority in {self.certificate_file}", str(file)
            )
        identity = identity_of(old)
        self.issue(identity.role, identity.name, days=days, hosts=hosts_of(old)).write(file)
        return identity

    def is_in(self, file: Path) -> bool:
        """Whether `file`, by which somebody knows a grid, is of this authority."""
        return _read(file)[0].public_key() == self.certificate.public_key()

    def delegate(self) -> Delegate:
        """Who may sign in the place of this authority, as long as it lasts."""
        return Delegate.make(self.certificate, self._key, _date(self._wall_seconds()))

    def newest(self, name: str) -> int | None:
        """From when the newest certificate of this name is valid, in seconds since 1970; None where
        none was issued here."""
        files = [self._record(role, name) for role in Role]
        return max((_valid_from(file) for file in files if file.exists()), default=None)

    def note_revoked(self, name: str, until: int) -> None:
        """The grid refuses what is valid from this second on, or from earlier.

        What is issued next is valid from later.
        """
        write_whole(self.folder / "revoked" / name, b"%d\n" % until, mode=0o644)

    def has_revoked(self, file: Path) -> bool:
        """Whether the grid refuses the certificate in `file`, as far as it was noted here."""
        return self._is_revoked(identity_of(_read(file)[0]))

    def _is_revoked(self, identity: Identity) -> bool:
        return identity.valid_from <= self._revoked_until(identity.name)

    def _revoked_until(self, name: str) -> int:
        try:
            return int((self.folder / "revoked" / name).read_text())
        except (OSError, ValueError):  # as nearly always: there is none
            return 0

    def _record(self, role: Role, name: str) -> Path:
        return self.folder / "issued" / f"{role.value}-{name}.pem"

    def listing(self) -> list[Issued]:
        """The newest certificate of every role and name, in that order."""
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
    """One at least."""
    try:
        return x509.load_pem_x509_certificates(strip_bom(file.read_bytes(), file))
    except FileNotFoundError:
        raise NoSuchPath("does not exist", str(file)) from None
    except OSError as error:
        raise NotPermitted(f"cannot be read: {error.strerror}", str(file)) from None
    except InvalidRequest:
        raise
    except ValueError:
        raise NotPermitted("holds no certificate", str(file)) from None


def write_whole(file: Path, contents: bytes, *, mode: int) -> None:
    """Make or replace `file` so that a reader sees the old contents or the new, never less."""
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
    """Renewed, a file must stay readable for the service that it belongs to, or whose group may
    read it."""
    if not file.exists():
        return
    before = file.stat()
    if before.st_uid not in (os.geteuid(), 0):  # root reads it in any case
        os.fchown(descriptor, before.st_uid, before.st_gid)
    if before.st_mode & stat.S_IRGRP:
        with suppress(PermissionError):  # it is a group of others
            os.fchown(descriptor, -1, before.st_gid)
            os.fchmod(descriptor, stat.S_IMODE(os.fstat(descriptor).st_mode) | stat.S_IRGRP)
