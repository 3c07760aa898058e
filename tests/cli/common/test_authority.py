"""Which authority `filegrid invite` and `filegrid ca revoke` use, and for which grid."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from filegrid.cli.common.authority import find_authority
from filegrid.cli.common.output import Invocation
from filegrid.deploy.authority_files import authority_folder
from filegrid.deploy.node_home import create
from filegrid.errors import NotPermitted
from filegrid.net.pki.authority import Authority


class Finding(SynchronousTestCase):
    def setUp(self) -> None:
        self.home = Path(self.mktemp())
        *_, self.config = create(self.home, "head-1", "127.0.0.1:7999", {})

    def test_whole_home(self) -> None:
        """Its configuration says which grid is meant, whatever the environment says."""
        self.patch(os, "environ", {"FILEGRID_GRID": "other.toml"})
        invocation = Invocation()
        self.assertIsNotNone(find_authority(self.home, invocation))
        self.assertTrue(invocation.config_file().samefile(self.config))

    def test_authority_alone(self) -> None:
        """A folder that has nothing else is used for the grid that is named elsewhere."""
        self.patch(os, "environ", {"FILEGRID_GRID": str(self.config)})
        safe, invocation = Path(self.mktemp()), Invocation()
        shutil.copytree(authority_folder(self.home), authority_folder(safe))
        found = find_authority(safe, invocation)
        assert found is not None
        self.assertEqual(found.folder, authority_folder(safe))
        self.assertEqual(invocation.config_file(), self.config)

    def test_of_another_grid(self) -> None:
        """It is refused before the grid is asked for anything."""
        other = Path(self.mktemp())
        Authority.create(authority_folder(other), "other")
        with self.assertRaises(NotPermitted):
            find_authority(other, Invocation(grid=str(self.config)))
