"""Test buckets with third-party S3 programs, if they are installed.

The data analysis libraries are tested if DATA_PYTHON names an interpreter that has them.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

from twisted.trial.unittest import SkipTest

from filegrid.deploy.environment import read_environment
from tests.functional.case import MIB, RealGrid

PROGRAMS = ("aws", "rclone")
TABLES = Path(__file__).with_name("data_programs.py")


class Programs(RealGrid):
    def run_program(self, *command: str) -> str:
        known = read_environment(self.home)
        address, authority = known["AWS_ENDPOINT_URL"], known["AWS_CA_BUNDLE"]
        environment = {**os.environ, **known}
        environment |= {"RCLONE_CONFIG_GRID_TYPE": "s3", "RCLONE_CONFIG_GRID_PROVIDER": "Other"}
        environment |= {"RCLONE_CONFIG_GRID_ENV_AUTH": "true", "RCLONE_CONFIG": os.devnull}
        environment |= {"RCLONE_CONFIG_GRID_ENDPOINT": address, "RCLONE_CA_CERT": authority}
        environment["AWS_EC2_METADATA_DISABLED"] = "true"  # never query it for missing settings
        if command[0] == "rclone":
            del environment["AWS_CA_BUNDLE"]  # rclone's S3 library rejects it
        elif command[0] == "aws":  # versions before 2.13 do not know AWS_ENDPOINT_URL
            command = (command[0], "--endpoint-url", address, *command[1:])
        done = subprocess.run(
            command,
            env=environment,
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=120,
        )
        self.assertEqual(done.returncode, 0, f"{command}: {done.stdout}")
        return done.stdout

    def test_copies(self) -> None:
        """The AWS CLI, rclone and `filegrid` see each other's changes.

        s3fs, pandas, PyArrow and DuckDB can read back what they write.
        """
        if missing := [name for name in PROGRAMS if shutil.which(name) is None]:
            raise SkipTest(f"not installed: {', '.join(missing)}")
        small = ("--heads", "1", "--health", "0", "--chunk-servers", "1")
        self.filegrid("up", "--home", str(self.home), *small)
        source, back = self.files / "source", self.files / "back"
        (source / "ä b").mkdir(parents=True)
        shutil.move(self.make_file("large", 9 * MIB), source)  # large enough for multipart
        shutil.move(self.make_file("c+d", 5), source / "ä b")

        self.filegrid("mkdir", "/photos")
        self.run_program("aws", "s3", "cp", str(source / "large"), "s3://photos/large")
        self.run_program("aws", "s3", "sync", str(source), "s3://photos")
        listed = self.run_program("aws", "s3", "ls", "--recursive", "s3://photos")
        self.assertEqual(
            [line.split(maxsplit=2)[2] for line in listed.splitlines()],
            [f"{9 * MIB} large", "5 ä b/c+d"],
        )
        self.run_program("rclone", "check", str(source), "grid:photos")
        (source / "ä b" / "c+d").write_bytes(b"changed")
        (source / "large").unlink()
        self.run_program("rclone", "sync", str(source), "grid:photos")
        self.assertEqual(self.filegrid("cat", "/photos/ä b/c+d"), "changed")
        self.run_program("rclone", "sync", "grid:photos", str(back))
        self.assertEqual([one.name for one in back.rglob("*")], ["ä b", "c+d"])
        self.assertSame(source / "ä b" / "c+d", back / "ä b" / "c+d")
        if python := os.environ.get("DATA_PYTHON"):
            self.filegrid("mkdir", "/tables")
            self.run_program(python, str(TABLES), "tables")
            self.run_program("aws", "s3", "rb", "--force", "s3://tables")
        self.run_program("aws", "s3", "rb", "--force", "s3://photos")
        self.assertEqual(self.filegrid("ls", "/"), "")
