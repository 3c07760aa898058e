"""The home that `restore` and `rebuild` create; no node is started."""

from __future__ import annotations

import json
import random
import shutil
from pathlib import Path

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from filegrid.cli.app import cli
from filegrid.config.client import load_client
from filegrid.config.settings import load
from filegrid.deploy.local_grid import LocalGrid, Shape
from filegrid.deploy.local_home import load_home
from filegrid.model import Identity, Role
from filegrid.net.pki.credentials import Credentials
from filegrid.storage.data_folder import DataFolder
from filegrid.storage.disk import RealDisk


class RestoredHome(SynchronousTestCase):
    def setUp(self):
        self.old, self.new = Path(self.mktemp()).resolve(), Path(self.mktemp()).resolve()
        LocalGrid(self.old).make(Shape(heads=1, health=0, chunk_servers=1), gateways=2)
        server = Identity(load_client(self.old / "grid.toml").grid.id, Role.CHUNK, "chunk-1")
        data = str(self.old / "nodes" / "chunk-1")
        DataFolder.open(RealDisk(), data, identity=server, create=True, rng=random.Random()).close()

    def rebuild(self, *flags, code=0):
        folders = "--home", str(self.new), "--chunk-data", str(self.old)
        result = CliRunner().invoke(cli, ["rebuild", *folders, *flags], catch_exceptions=False)
        self.assertEqual(result.exit_code, code, result.output)

    def test_gateways_keep_ports_and_settings(self):
        settings = self.old / "etc" / "gateway-2.toml"
        settings.write_text(settings.read_text().replace("[node]", '[node]\nrack = "dc9/r9"'))
        self.rebuild()
        self.assertEqual(load_home(self.new).gateways, load_home(self.old).gateways)
        self.assertEqual(load(self.new / "etc" / "gateway-2.toml", "gateway").node.rack, "dc9/r9")

    def test_lost_gateway_files_are_created(self):
        for folder in ("etc", "certificates", "ca"):
            shutil.rmtree(self.old / folder)
        self.rebuild()
        settings = load(self.new / "etc" / "gateway-1.toml", "gateway")
        self.assertEqual(settings.node.listen.port, load_home(self.old).gateways["gateway-1"])
        identity = Credentials(settings.tls.certificate, settings.tls.authority).identity
        self.assertEqual((identity.role, identity.name), (Role.GATEWAY, "gateway-1"))

    def test_head_with_another_name(self):
        self.rebuild("--head", "alpha")
        record = json.loads((self.new / "nodes" / "alpha" / "node").read_text())
        self.assertEqual((record["role"], record["name"]), ("head", "alpha"))

    def test_invalid_head_name(self):
        self.rebuild("--head", "../alpha", code=2)
        self.assertFalse(self.new.exists())
