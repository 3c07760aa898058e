"""Who we are, and by which authority we know the others: the files behind every TLS context."""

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

LOOK_SECONDS = 1.0
"""Files are looked at for changes once in this time at most, however many connections are made."""

CIPHERS = b"TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256"
"""All three are beyond breaking; the first costs the least."""

VERIFY_BOTH = SSL.VERIFY_PEER | SSL.VERIFY_FAIL_IF_NO_PEER_CERT

_PARTIAL_WRITE = 1
"""SSL_MODE_ENABLE_PARTIAL_WRITE, see SSL_CTX_set_mode(3): each SSL_write ends after one record."""

_Stamp = tuple[int, int, int] | None


@dataclass(frozen=True, slots=True, kw_only=True)
class _Loaded:
    identity: Identity
    chain: tuple[x509.Certificate, ...]
    expires_at: datetime
    context: SSL.Context
    sessions: dict[str, SSL.Session] = field(default_factory=dict)  # the last with each server


class Credentials:
    """Our certificate, its key, and the authority of the grid; read again when renewed.

    :param certificate_file: our certificate and its key, PEM, in one file.
    :param authority_file: the certificate of the grid's authority, PEM.
    :param wall_seconds: now, in seconds since 1970: certificates speak of calendar days.
    :raises filegrid.errors.NoSuchPath: where a file is missing.
    :raises filegrid.errors.NotPermitted: where one is damaged or expired, the certificate is not of
        this authority, or the key is not the certificate's.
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
        self._look_at = float("-inf")
        self._stamps = self._look()
        self._loaded = self._load()

    @property
    def identity(self) -> Identity:
        return self._loaded.identity

    @property
    def hosts(self) -> list[str]:
        """The host names and addresses in our certificate."""
        return hosts_of(self._loaded.chain[0])

    @property
    def expires_at(self) -> datetime:
        """When our certificate ends, in UTC."""
        return self._loaded.expires_at

    def context(self, now: float) -> SSL.Context:
        """TLS 1.3 with our certificate, for peers with a certificate of our authority only.

        Renewed files are taken up here; while they cannot be used, the old ones stay, and the
        log says why.

        :param now: the runtime clock's seconds.
        """
        self._renew(now)
        return self._loaded.context

    def connection(self, now: float, server: str) -> SSL.Connection:
        """One end of a connection that is to be; it goes on with the last session, where it can.

        :param now: the runtime clock's seconds.
        :param server: whom we call; empty where we are called.
        """
        connection = SSL.Connection(self.context(now))
        session = self._loaded.sessions.get(server)
        if session is not None:
            connection.set_session(session)
        return connection

    def keep_session(self, server: str, connection: SSL.Connection) -> None:
        """Let the next connection to this server go on with the session of this one, which is over.

        Sessions end with the files that they rest on.
        """
        session = connection.get_session()
        if session is not None and connection.get_context() is self._loaded.context:
            self._loaded.sessions[server] = session

    def end_session(self, server: str) -> None:
        """Let the next connection to this server begin anew."""
        self._loaded.sessions.pop(server, None)

    def has_expired(self, certificate: x509.Certificate) -> bool:
        """Whether a certificate that was good once is so no more."""
        return self._today() >= certificate.not_valid_after_utc

    def chain(self, now: float) -> tuple[x509.Certificate, ...]:
        """Our certificate, and behind it whose it was signed with, where not the authority's;
        renewed files are taken up.

        :param now: the runtime clock's seconds.
        """
        self._renew(now)
        return self._loaded.chain

    def expires_ms(self, now: float) -> int:
        """When our certificate ends, in milliseconds since 1970; renewed files are taken up.

        :param now: the runtime clock's seconds.
        """
        self._renew(now)
        return round(self.expires_at.timestamp() * 1000)

    def _renew(self, now: float) -> None:
        if now >= self._look_at:
            self._look_at = now + LOOK_SECONDS
            stamps = self._look()
            if stamps != self._stamps:
                self._stamps = stamps
                self._reload()

    def _reload(self) -> None:
        try:
            loaded = self._load()
            if loaded.identity != self.identity:
                raise NotPermitted(
                    f"is for {loaded.identity}, and this is {self.identity}",
                    str(self.certificate_file),
                )
        except GridError as error:
            self._log.error("renewed certificate not taken up: {reason}", reason=str(error))
        else:
            self._loaded = loaded
            self._log.info(
                "renewed certificate taken up, good until {expires}", expires=loaded.expires_at
            )

    def _look(self) -> tuple[_Stamp, _Stamp]:
        return _stamp(self.certificate_file), _stamp(self.authority_file)

    def _load(self) -> _Loaded:
        pem = _read(
            self.certificate_file,
            "copy it along with its configuration, or issue one with: filegrid ca issue",
        )
        chain = _certificates(pem, self.certificate_file)
        certificate = chain[0]
        (authority, *_) = _certificates(
            _read(self.authority_file, "copy ca.pem from the machine that holds the authority"),
            self.authority_file,
        )
        key = self._key(pem, certificate)
        if not is_chain(chain, authority):
            raise NotPermitted(
                f"is not a certificate of the authority in {self.authority_file}",
                str(self.certificate_file),
                advice="take both files from the same grid",
            )
        self._refuse_expired(authority, self.authority_file, "make the grid a new authority")
        for one in chain:
            self._refuse_expired(
                one,
                self.certificate_file,
                f"renew it with: filegrid ca renew {quote(str(self.certificate_file))} --home DIR",
            )
        identity = identity_of(certificate)
        if identity.grid_id != grid_of(authority):
            raise NotPermitted("is of another grid", str(self.certificate_file))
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
                "holds no private key that can be read",
                str(self.certificate_file),
                advice="it has the certificate and its unencrypted key in one file",
            ) from None
        if not isinstance(key, ec.EllipticCurvePrivateKey) or (
            key.public_key() != certificate.public_key()
        ):
            raise NotPermitted(
                "its key does not belong to its certificate",
                str(self.certificate_file),
                advice="put back the file as it was issued, or renew it",
            )
        return key

    def _today(self) -> datetime:
        return datetime.fromtimestamp(self._wall_seconds(), timezone.utc)

    def _refuse_expired(self, certificate: x509.Certificate, file: Path, advice: str) -> None:
        now = self._today()
        if now >= certificate.not_valid_after_utc:
            when = f"{certificate.not_valid_after_utc:%Y-%m-%d %H:%M} UTC"
            raise NotPermitted(f"expired on {when}", str(file), advice=advice)
        if now < certificate.not_valid_before_utc:
            when = f"{certificate.not_valid_before_utc:%Y-%m-%d %H:%M} UTC"
            raise NotPermitted(
                f"is good only from {when} on", str(file), advice="set this machine's clock"
            )


def make_context(
    certificate: x509.Certificate,
    key: Key,
    authority: x509.Certificate,
    delegates: Sequence[x509.Certificate] = (),
) -> SSL.Context:
    """For either side: TLS 1.3 alone, `authority` alone, and never a peer without certificate.

    Delegates of the authority, where one signed the certificate, are shown with it: peers know the
    authority alone.

    Sessions are resumed: that saves both ends their signatures, half of what a handshake costs. As
    OpenSSL then judges no certificate, the dates are left to
    :mod:`filegrid.net.transport.handshake`.
    """
    context = SSL.Context(SSL.TLS_METHOD)
    context.set_min_proto_version(SSL.TLS1_3_VERSION)
    context.set_tls13_ciphersuites(CIPHERS)
    context.clear_mode(_PARTIAL_WRITE)
    context.set_session_cache_mode(SSL.SESS_CACHE_OFF)  # the client keeps all there is to keep
    context.set_session_id(b"filegrid")  # asked for where peers are verified
    context.use_certificate(certificate)
    context.use_privatekey(key)
    for one in delegates:
        context.add_extra_chain_cert(X509.from_cryptography(one))
    store = context.get_cert_store()
    assert store is not None  # OpenSSL makes one with every context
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
    """One at least."""
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError:
        raise NotPermitted("holds no certificate", str(file)) from None
