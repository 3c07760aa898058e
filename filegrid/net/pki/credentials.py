"""This process's certificate, key and trusted CA, and the TLS context built from them."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timezone
from pathlib import Path
from shlex import quote

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from OpenSSL import SSL
from OpenSSL.crypto import X509
from twisted.logger import Logger

from filegrid.config.text_file import strip_bom
from filegrid.errors import GridError, NoSuchPath, NotPermitted
from filegrid.model import Identity
from filegrid.net.pki.certificates import Key, grid_of, hosts_of, identity_of, is_chain

RELOAD_CHECK_SECONDS = 1.0
"""The minimum interval between checks for changed files, however many connections are made."""

CIPHERS = b"TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256"
"""The TLS 1.3 cipher suites. All three are secure, and the first is the fastest."""

VERIFY_BOTH = SSL.VERIFY_PEER | SSL.VERIFY_FAIL_IF_NO_PEER_CERT

_PARTIAL_WRITE = 1
"""SSL_MODE_ENABLE_PARTIAL_WRITE (see SSL_CTX_set_mode(3)): SSL_write returns after one record."""

_Stamp = tuple[int, int, int] | None


@dataclass(frozen=True, slots=True, kw_only=True)
class _Loaded:
    identity: Identity
    chain: tuple[x509.Certificate, ...]
    expires_at: datetime
    context: SSL.Context
    sessions: dict[str, SSL.Session] = field(default_factory=dict)  # the latest for each server


class Credentials:
    """This process's certificate and key and the grid's CA certificate, reloaded when they change.

    :param certificate_file: a PEM file with the certificate and its key.
    :param authority_file: a PEM file with the CA certificate.
    :param wall_seconds: returns the current Unix time.
    :raises filegrid.errors.NoSuchPath: if a file is missing.
    :raises filegrid.errors.NotPermitted: if a file is damaged or expired, the certificate is from
        another authority, or the key does not match the certificate.
    """

    _log = Logger()

    def __init__(
        self,
        certificate_file: str | Path,
        authority_file: str | Path,
        wall_seconds: Callable[[], float] = time.time,
    ) -> None:
        self.certificate_file = Path(certificate_file)
        self.authority_file = Path(authority_file)
        self._wall_seconds = wall_seconds
        self._check_at = float("-inf")
        self._stamps = self._file_stamps()
        self._loaded = self._load()

    @property
    def identity(self) -> Identity:
        return self._loaded.identity

    @property
    def hosts(self) -> list[str]:
        """The host names and IP addresses in the certificate."""
        return hosts_of(self._loaded.chain[0])

    @property
    def expires_at(self) -> datetime:
        """The certificate's expiry time, in UTC."""
        return self._loaded.expires_at

    def context(self, now: float) -> SSL.Context:
        """Return a TLS 1.3 context that accepts only peers certified by the grid's authority.

        Changed files are reloaded. If they are unusable, the error is logged and the old
        credentials stay in use.

        :param now: the time on the runtime's clock.
        """
        self._renew(now)
        return self._loaded.context

    def connection(self, now: float, server: str) -> SSL.Connection:
        """Create a TLS connection object that resumes the last session with `server`, if possible.

        :param now: the time on the runtime's clock.
        :param server: the server being dialled, or an empty string for an incoming connection.
        """
        connection = SSL.Connection(self.context(now))
        session = self._loaded.sessions.get(server)
        if session is not None:
            connection.set_session(session)
        return connection

    def keep_session(self, server: str, connection: SSL.Connection) -> None:
        """Save a finished connection's TLS session for the next connection to `server`.

        Saved sessions are dropped when the credentials are reloaded.
        """
        session = connection.get_session()
        if session is not None and connection.get_context() is self._loaded.context:
            self._loaded.sessions[server] = session

    def end_session(self, server: str) -> None:
        """Drop the saved TLS session, so that the next connection does a full handshake."""
        self._loaded.sessions.pop(server, None)

    def has_expired(self, certificate: x509.Certificate) -> bool:
        """Return whether a certificate has expired."""
        return self._today() >= certificate.not_valid_after_utc

    def chain(self, now: float) -> tuple[x509.Certificate, ...]:
        """Return the certificate followed by any intermediate CA, reloading changed files.

        :param now: the time on the runtime's clock.
        """
        self._renew(now)
        return self._loaded.chain

    def expires_ms(self, now: float) -> int:
        """Return the certificate's expiry in Unix milliseconds, reloading changed files.

        :param now: the time on the runtime's clock.
        """
        self._renew(now)
        return round(self.expires_at.timestamp() * 1000)

    def _renew(self, now: float) -> None:
        if now >= self._check_at:
            self._check_at = now + RELOAD_CHECK_SECONDS
            stamps = self._file_stamps()
            if stamps != self._stamps:
                self._stamps = stamps
                self._reload()

    def _reload(self) -> None:
        try:
            loaded = self._load()
            if loaded.identity != self.identity:
                raise NotPermitted(
                    f"the new certificate is for {loaded.identity}, but this process is "
                    f"{self.identity}",
                    str(self.certificate_file),
                )
        except GridError as error:
            self._log.error("could not load the renewed certificate: {reason}", reason=str(error))
        else:
            self._loaded = loaded
            self._log.info(
                "loaded the renewed certificate, which is valid until {expires}",
                expires=loaded.expires_at,
            )

    def _file_stamps(self) -> tuple[_Stamp, _Stamp]:
        return _stamp(self.certificate_file), _stamp(self.authority_file)

    def _load(self) -> _Loaded:
        pem = _read(
            self.certificate_file,
            "copy the certificate along with its configuration file, or issue one with: "
            "filegrid ca issue",
        )
        chain = _certificates(pem, self.certificate_file)
        certificate = chain[0]
        (authority, *_) = _certificates(
            _read(
                self.authority_file,
                "copy ca.pem from the machine that holds the certificate authority",
            ),
            self.authority_file,
        )
        key = self._key(pem, certificate)
        if not is_chain(chain, authority):
            raise NotPermitted(
                f"the certificate was not issued by the authority in {self.authority_file}",
                str(self.certificate_file),
                advice="use a certificate and a ca.pem from the same grid",
            )
        self._refuse_expired(
            authority, self.authority_file, "create a new certificate authority for the grid"
        )
        for one in chain:
            self._refuse_expired(
                one,
                self.certificate_file,
                f"renew it with: filegrid ca renew {quote(str(self.certificate_file))} --home DIR",
            )
        identity = identity_of(certificate)
        if identity.grid_id != grid_of(authority):
            raise NotPermitted(
                "the certificate belongs to a different grid", str(self.certificate_file)
            )
        return _Loaded(
            identity=identity,
            chain=tuple(chain),
            expires_at=min(one.not_valid_after_utc for one in [*chain, authority]),
            context=self._context(certificate, key, authority, chain[1:]),
        )

    def _context(
        self,
        certificate: x509.Certificate,
        key: Key,
        authority: x509.Certificate,
        delegates: Sequence[x509.Certificate],
    ) -> SSL.Context:
        return make_context(certificate, key, authority, delegates)

    def _key(self, pem: bytes, certificate: x509.Certificate) -> Key:
        try:
            key = load_pem_private_key(pem, None)
        except (TypeError, ValueError):
            raise NotPermitted(
                "the file contains no readable private key",
                str(self.certificate_file),
                advice="the file must contain both the certificate and its unencrypted key",
            ) from None
        if not isinstance(key, ec.EllipticCurvePrivateKey) or (
            key.public_key() != certificate.public_key()
        ):
            raise NotPermitted(
                "the private key does not match the certificate",
                str(self.certificate_file),
                advice="restore the file as it was issued, or renew the certificate",
            )
        return key

    def _today(self) -> datetime:
        return datetime.fromtimestamp(self._wall_seconds(), timezone.utc)

    def _refuse_expired(self, certificate: x509.Certificate, file: Path, advice: str) -> None:
        now = self._today()
        if now >= certificate.not_valid_after_utc:
            when = f"{certificate.not_valid_after_utc:%Y-%m-%d %H:%M} UTC"
            raise NotPermitted(f"the certificate expired on {when}", str(file), advice=advice)
        if now < certificate.not_valid_before_utc:
            when = f"{certificate.not_valid_before_utc:%Y-%m-%d %H:%M} UTC"
            raise NotPermitted(
                f"the certificate is not valid until {when}",
                str(file),
                advice="correct this machine's clock",
            )


def make_context(
    certificate: x509.Certificate,
    key: Key,
    authority: x509.Certificate,
    delegates: Sequence[x509.Certificate] = (),
) -> SSL.Context:
    """Build a mutual TLS 1.3 context, for client or server, that trusts only `authority`.

    Any intermediate CA that signed the certificate is sent with it, because peers know only the
    root.

    Sessions are resumed, which saves both ends their signatures, half the cost of a handshake.
    OpenSSL does not verify certificates on resumption, so :mod:`filegrid.net.transport.handshake`
    checks their expiry.
    """
    context = SSL.Context(SSL.TLS_METHOD)
    context.set_min_proto_version(SSL.TLS1_3_VERSION)
    context.set_tls13_ciphersuites(CIPHERS)
    context.clear_mode(_PARTIAL_WRITE)
    # session tickets keep all state on the client
    context.set_session_cache_mode(SSL.SESS_CACHE_OFF)
    context.set_session_id(b"filegrid")  # required for resumption when peers are verified
    context.use_certificate(certificate)
    context.use_privatekey(key)
    for one in delegates:
        context.add_extra_chain_cert(X509.from_cryptography(one))
    store = context.get_cert_store()
    assert store is not None  # OpenSSL creates one with every context
    store.add_cert(X509.from_cryptography(authority))
    context.set_verify(VERIFY_BOTH)
    return context


def _stamp(file: Path) -> _Stamp:
    try:
        found = file.stat()
    except OSError:
        return None
    return found.st_ino, found.st_mtime_ns, found.st_size


def _read(file: Path, advice: str) -> bytes:
    try:
        return strip_bom(file.read_bytes(), file)
    except FileNotFoundError:
        raise NoSuchPath("does not exist", str(file), advice=advice) from None
    except OSError as error:
        raise NotPermitted(f"cannot be read: {error.strerror}", str(file)) from None


def _certificates(pem: bytes, file: Path) -> list[x509.Certificate]:
    """Return the certificates in `pem`, of which there is at least one."""
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError:
        raise NotPermitted("the file contains no certificate", str(file)) from None
