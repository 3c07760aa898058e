"""Tests for how `filegrid invite` and `filegrid ca revoke` choose the certificate authority and the
grid.
"""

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
        """The configuration in a home folder takes precedence over FILEGRID_GRID."""
        self.patch(os, "environ", {"FILEGRID_GRID": "other.toml"})
        invocation = Invocation()
        self.assertIsNotNone(find_authority(self.home, invocation))
        self.assertTrue(invocation.config_file().samefile(self.config))

    def test_authority_alone(self) -> None:
        """A folder that holds only the authority is used with the grid that FILEGRID_GRID names."""
        self.patch(os, "environ", {"FILEGRID_GRID": str(self.config)})
        safe, invocation = Path(self.mktemp()), Invocation()
        shutil.copytree(authority_folder(self.home), authority_folder(safe))
        found = find_authority(safe, invocation)
        assert found is not None
        self.assertEqual(found.folder, authority_folder(safe))
        self.assertEqual(invocation.config_file(), self.config)

    def test_of_another_grid(self) -> None:
        """The authority of another grid is rejected before any request is sent."""
        other = Path(self.mktemp())
        Authority.create(authority_folder(other), "other")
        with self.assertRaises(NotPermitted):
            find_authority(other, Invocation(grid=str(self.config)))
