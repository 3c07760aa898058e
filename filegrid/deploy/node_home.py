"""The home folder of a node or user that has joined a grid.

========================  ====================================================================
``certificate.pem``       the certificate and private key (mode 0600)
``ca.pem``                the CA certificate, used to verify peers
``ROLE.toml``             a node's settings; a user has ``grid.toml`` instead
``data/``                 a node's data
``filegrid-ROLE.service`` a systemd unit that starts the node
``joining.pem``           the new private key, until the grid has certified it
========================  ====================================================================
"""

from __future__ import annotations

import os
import pwd
import random
import uuid
from collections.abc import Mapping, Sequence
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from filegrid.config.schema import Toml, keys, parse_text, write_toml
from filegrid.config.settings import Settings, check_overrides, load
from filegrid.deploy.authority_files import authority_folder, certificate_file
from filegrid.deploy.executables import twistd
from filegrid.deploy.node_address import find_address, listen_for
from filegrid.deploy.notes import note
from filegrid.deploy.samples import fill_sample, unit
from filegrid.errors import AlreadyExists, InvalidRequest
from filegrid.model import USERS, Address, Identity, Peer, Role
from filegrid.net.pki.authority import Authority, Certificate, write_atomically
from filegrid.net.pki.certificates import Key, grid_of, key_to_pem, to_pem
from filegrid.protocol.wire.joining_pb2 import Enrolled
from filegrid.storage.data_folder import DataFolder
from filegrid.storage.disk import RealDisk

CERTIFICATE = "certificate.pem"
AUTHORITY = "ca.pem"
_KEY = "joining.pem"


class JoinedHome:
    """The home folder of a node or user that is joining a grid.

    The folder is checked before the grid is contacted, so that a local error does not use up the
    invitation.

    :param address: the node's advertised address, or None to choose one.
    :param heads: the addresses of the grid's heads.
    :param settings: the user's unparsed setting values by ``section.key``.
    :ivar key: the member's private key. Retries reuse it until it is certified.
    :ivar address: the node's advertised address, or None for a user.
    :ivar unit_file: the systemd unit once it has been written, or None for a user.
    :raises AlreadyExists: if the folder already belongs to a member.
    :raises InvalidRequest: if the address or the settings are invalid.
    """

    def __init__(
        self,
        folder: Path,
        role: Role,
        *,
        address: str | None,
        heads: Sequence[Address],
        settings: Mapping[str, str],
    ) -> None:
        self._folder = folder.absolute()
        self._role = role
        self.config_file = self._folder / ("grid.toml" if role in USERS else f"{role.value}.toml")
        self._settings = settings
        check_overrides(settings, "--set")
        self.address: Address | None = None
        self.unit_file: Path | None = None
        if role not in USERS:
            self.address = Address.parse(address) if address else find_address(role, heads)
        elif address or settings:
            raise InvalidRequest(f"--address and --set apply only to nodes, not to {role.value}s")
        for name in (CERTIFICATE, AUTHORITY, self.config_file.name):
            is_begun = (self._folder / _KEY).exists() and name != CERTIFICATE
            if (self._folder / name).exists() and not is_begun:
                raise AlreadyExists(
                    "this folder has already been used to join a grid",
                    str(folder / name),
                    advice="choose a new folder",
                )
        self.key = self._load_key()

    def fill(self, enrolled: Enrolled) -> list[str]:
        """Write the new member's certificates and configuration. Its own certificate is written
        last, so that an interrupted call can be repeated.

        :returns: the command that the user should run next.
        """
        authority = x509.load_der_x509_certificate(enrolled.authority)
        chain = [x509.load_der_x509_certificate(one) for one in enrolled.certificates]
        write_atomically(self._folder / AUTHORITY, to_pem(authority), mode=0o644)
        if self.address is None:
            command = self._fill_for_user(enrolled, grid_of(authority))
        else:
            identity = Identity(grid_of(authority), self._role, enrolled.name)
            command = self._fill_for_node(enrolled, identity, self.address)
        certificate = Certificate(b"".join(map(to_pem, chain)), key_to_pem(self.key))
        certificate.write(self._folder / CERTIFICATE)
        (self._folder / _KEY).unlink()
        return command

    def _fill_for_user(self, enrolled: Enrolled, grid_id: str) -> list[str]:
        grid: dict[str, Toml] = {"id": grid_id, "heads": list(enrolled.heads)}
        if chunk_bytes := enrolled.settings.get("grid.chunk_bytes"):
            grid["chunk_bytes"] = int(chunk_bytes)
        tls: dict[str, Toml] = {"certificate": CERTIFICATE, "authority": AUTHORITY}
        write_atomically(
            self.config_file, write_toml({"grid": grid, "tls": tls}).encode(), mode=0o644
        )
        return ["filegrid", "status", "--grid", str(self.config_file)]

    def _fill_for_node(self, enrolled: Enrolled, identity: Identity, address: Address) -> list[str]:
        role, listen = identity.role.value, listen_for(address)
        own = [str(address)] if identity.role is Role.HEAD else []
        values: dict[str, Toml] = {
            "node.data": "data",
            "node.heads": list(dict.fromkeys([*enrolled.heads, *own])),
            "node.health": list(enrolled.health),
            **self._values(role, enrolled.settings),
            "node.name": identity.name,
            "node.listen": str(listen),
            "node.advertise": "" if listen == address else str(address),
            "tls.certificate": CERTIFICATE,
            "tls.authority": AUTHORITY,
        }
        if identity.role is Role.HEALTH and "node.health" not in self._settings:
            values["node.health"] = _add_health_peer(enrolled.health, Peer(identity.name, address))
        write_atomically(self.config_file, fill_sample(role, values).encode(), mode=0o644)
        settings = load(self.config_file, role)
        if identity.role is Role.CHUNK:
            _make_data(settings, identity)
        service = f"filegrid-{role}"
        self.unit_file = self._folder / f"{service}.service"
        text = unit(self.config_file, user=pwd.getpwuid(os.geteuid()).pw_name)
        write_atomically(self.unit_file, text.encode(), mode=0o644)
        return [*twistd(), service, "--config", str(self.config_file)]

    def _values(self, role: str, shared: Mapping[str, str]) -> dict[str, Toml]:
        """Merge the grid's and the user's settings, keeping those that this role and release
        use.
        """
        texts = {**shared, **self._settings}
        return {
            key.dotted: parse_text(key, texts[key.dotted])
            for key in keys(Settings, role)
            if key.dotted in texts
        }

    def _load_key(self) -> Key:
        """Load the private key of an earlier attempt to join, whose reply may have been lost, or
        generate a new key.
        """
        file = self._folder / _KEY
        try:
            found = load_pem_private_key(file.read_bytes(), None)
        except FileNotFoundError:
            found = ec.generate_private_key(ec.SECP256R1())
            write_atomically(file, key_to_pem(found), mode=0o600)
        except (TypeError, ValueError):
            raise InvalidRequest("the key file is damaged", str(file), advice="remove it") from None
        assert isinstance(found, ec.EllipticCurvePrivateKey)  # written above
        return found


def create(
    folder: Path, name: str, address: str, settings: Mapping[str, str]
) -> tuple[list[str], Path, Path]:
    """Create a new grid's authority, first head and operator, without starting anything.

    :returns: the command that starts the head, its systemd unit, and the operator's configuration.
    """
    home = JoinedHome(folder, Role.HEAD, address=address, heads=(), settings=settings)
    authority = Authority.create(authority_folder(folder), uuid.uuid4().hex)
    made = authority.certify(Role.HEAD, name, home.key.public_key())
    heads = [str(home.address)]
    command = home.fill(
        Enrolled(
            name=name,
            certificates=[made.public_bytes(Encoding.DER)],
            authority=authority.certificate.public_bytes(Encoding.DER),
            heads=heads,
        )
    )
    operator = certificate_file(folder, "operator")
    authority.issue(Role.OPERATOR, "operator").write(operator)
    config = folder.absolute() / "operator.toml"
    tls: dict[str, Toml] = {
        "certificate": str(operator.relative_to(folder)),
        "authority": str(authority.certificate_file.relative_to(folder)),
    }
    text = write_toml({"grid": {"id": authority.grid_id, "heads": heads}, "tls": tls})
    write_atomically(config, text.encode(), mode=0o644)
    assert home.unit_file is not None
    return command, home.unit_file, config


def _add_health_peer(peers: Sequence[str], peer: Peer) -> list[str]:
    """Return the list of health nodes including `peer`, and warn if the grid does not list it
    yet.
    """
    if str(peer) not in peers:
        note(f"add {peer} to node.health on every head and health node, and restart them")
    others = [str(one) for one in map(Peer.parse, peers) if one.name != peer.name]
    return [*others, str(peer)]


def _make_data(settings: Settings, identity: Identity) -> None:
    """Create a chunk server's data folders, as --create would. From then on, an empty data folder
    is treated as an unmounted disk.
    """
    for path in (settings.node.data, *settings.node.disks):
        DataFolder.open(
            RealDisk(), str(path), identity=identity, create=True, rng=random.SystemRandom()
        ).close()
