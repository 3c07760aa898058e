"""Test the gateway with standard HTTP and S3 clients."""

from __future__ import annotations

import base64
import io
import os
import ssl
import subprocess
import sys
import urllib.request
from pathlib import Path

import boto3

from tests.functional.case import MIB, RealGrid

CRT_PROGRAM = Path(__file__).with_name("crt_program.py")


class Gateway(RealGrid):
    starts_cold = True

    def environ(self) -> dict[str, str]:
        """Return the environment of a shell that has sourced the files written by `up`."""
        files = f"'{self.home}/web.env'; . '{self.home}/s3.env'"
        said = subprocess.check_output(["sh", "-c", f"set -a; . {files}; env -0"], text=True)
        return dict(line.partition("=")[::2] for line in said.split("\0"))

    def ask(self, method: str, path: str, body: bytes | None = None) -> bytes:
        environ = self.environ()
        key = f"{environ['AWS_ACCESS_KEY_ID']}:{environ['AWS_SECRET_ACCESS_KEY']}".encode()
        request = urllib.request.Request(
            environ["FILEGRID_WEB_URL"] + path,
            data=body,
            method=method,
            headers={"Authorization": f"Basic {base64.b64encode(key).decode()}"},
        )
        context = ssl.create_default_context(cafile=environ["AWS_CA_BUNDLE"])
        with urllib.request.urlopen(request, context=context, timeout=60) as answer:
            found: bytes = answer.read()
        return found

    def use_s3(self, data: bytes) -> None:
        """Use boto3 with its defaults: multipart transfers, checksums and presigned URLs."""
        environ = self.environ()
        client = boto3.client(
            "s3",
            endpoint_url=environ["AWS_ENDPOINT_URL"],
            aws_access_key_id=environ["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=environ["AWS_SECRET_ACCESS_KEY"],
            region_name=environ["AWS_DEFAULT_REGION"],
            verify=environ["AWS_CA_BUNDLE"],
        )
        self.addCleanup(client.close)
        client.create_bucket(Bucket="photos")
        client.upload_fileobj(io.BytesIO(data), "photos", "a/b c+d")
        client.copy({"Bucket": "photos", "Key": "a/b c+d"}, "photos", "copy")
        found = client.list_objects_v2(Bucket="photos")
        self.assertEqual([one["Key"] for one in found["Contents"]], ["a/b c+d", "copy"])
        back = io.BytesIO()
        client.download_fileobj("photos", "copy", back)
        self.assertEqual(back.getvalue(), data)
        link = client.generate_presigned_url(
            "get_object", {"Bucket": "photos", "Key": "a/b c+d"}, ExpiresIn=60
        )
        context = ssl.create_default_context(cafile=environ["AWS_CA_BUNDLE"])
        with urllib.request.urlopen(link, context=context, timeout=60) as answer:
            self.assertEqual(answer.read(), data)

    def use_crt(self) -> None:
        """Upload and download with boto3's CRT transfer client."""
        source, target = self.make_file("source", 20 * MIB + 7), self.files / "target"
        environ = self.environ()
        environ |= {"SSL_CERT_FILE": environ["AWS_CA_BUNDLE"], "AWS_EC2_METADATA_DISABLED": "true"}
        command = [sys.executable, str(CRT_PROGRAM), str(source), "photos", str(target)]
        subprocess.run(command, env=environ, check=True, timeout=120)
        self.assertSame(source, target)

    def test_up(self) -> None:
        """`up` starts a gateway and writes client settings that stay valid across a restart."""
        small = ("--heads", "1", "--health", "1", "--chunk-servers", "1")
        self.filegrid("up", "--home", str(self.home), *small)
        data = os.urandom(3 * MIB)
        self.ask("PUT", "/files/new/a%20b", data)
        self.assertEqual(self.filegrid("ls", "/new"), "a b\n")
        self.assertEqual(self.ask("GET", "/files/new/a%20b"), data)
        link = self.filegrid("share", "/new/a b", "--expires", "1h").strip()
        context = ssl.create_default_context(cafile=self.environ()["AWS_CA_BUNDLE"])
        with urllib.request.urlopen(link, context=context, timeout=60) as answer:
            self.assertEqual(answer.read(), data)
        self.use_s3(os.urandom(12 * MIB))
        self.use_crt()
        mode = (self.home / "s3.env").stat().st_mode
        self.assertEqual(mode & 0o777, 0o600)
        known = self.environ()
        self.filegrid("down", "--home", str(self.home))
        self.filegrid("up", "--home", str(self.home))
        self.assertEqual(self.environ(), known)
        self.assertEqual(self.ask("GET", "/files/new/a%20b"), data)
