"""A grid of real processes, sockets and disks, with kill -9."""

from __future__ import annotations

import filecmp
import json
import random
import time

from tests.functional.case import MIB, RealGrid


class LifeOfAGrid(RealGrid):
    def test_life_of_a_grid(self) -> None:
        """Files survive killed chunk servers under load, a killed head, corruption and a
        restart.
        """
        self.up()
        big = self.make_file("big", 48 * MIB + 12345)
        empty = self.make_file("empty", 0)
        tree = self.files / "tree"
        (tree / "sub").mkdir(parents=True)
        for number in range(60):
            folder = tree / "sub" if number % 2 else tree
            (folder / f"{number}").write_bytes(random.Random(number).randbytes(number * 100))

        uploads = [
            self.begin("put", str(big), "/big"),
            self.begin("put", "-r", str(tree), "/tree"),
        ]
        time.sleep(0.7)
        self.node("kill", "chunk-2")
        for upload in uploads:
            _, err = upload.communicate(timeout=120)
            self.assertEqual(upload.returncode, 0, err)
        self.filegrid("put", str(empty), "/empty")
        self.until_clean(30)

        # Only two of the four servers remain during a download.
        download = self.begin("get", "/big", str(self.files / "big.out"))
        time.sleep(0.3)
        self.node("kill", "chunk-3")
        _, err = download.communicate(timeout=120)
        self.assertEqual(download.returncode, 0, err)
        self.assertSame(big, self.files / "big.out")
        self.node("start", "chunk-2")
        self.node("start", "chunk-3")
        self.until_clean(30)

        # A client waits while the head is killed and restarted.
        self.node("kill", "head-1")
        waiting = self.begin("get", "-r", "/tree", str(self.files / "tree.out"))
        self.node("start", "head-1")
        _, err = waiting.communicate(timeout=120)
        self.assertEqual(waiting.returncode, 0, err)
        compared = filecmp.dircmp(tree, self.files / "tree.out")
        self.assertEqual(
            (compared.left_only, compared.right_only, compared.diff_files), ([], [], [])
        )

        # Corrupt a replica.
        stat = json.loads(self.filegrid("stat", "/big", "--json"))
        replica = stat["chunks"][0]["replicas"][0]
        rotten = self.home / "nodes" / replica["server"] / replica["file"]
        with open(rotten, "r+b") as file:
            file.seek(replica["offset"] + 1000)
            byte = file.read(1)
            file.seek(replica["offset"] + 1000)
            file.write(bytes([byte[0] ^ 1]))
        self.filegrid("fsck", "--verify", code=6)
        self.until_clean(30)
        self.assertTrue(list((self.home / "nodes" / replica["server"] / "quarantine").iterdir()))

        # A revoked certificate is rejected, and its renewal is accepted.
        home, ann = ("--home", str(self.home)), self.home / "ann.toml"
        self.filegrid("ca", "issue", "client", "ann", *home)
        ann.write_text((self.home / "grid.toml").read_text().replace("client.pem", "ann.pem"))
        self.filegrid("ls", "/", "--grid", str(ann))
        self.filegrid("ca", "revoke", "ann", *home)
        self.filegrid("ls", "/", "--grid", str(ann), code=7)
        self.filegrid("ca", "renew", str(self.home / "certificates" / "ann.pem"), *home)
        self.filegrid("ls", "/", "--grid", str(ann))

        # All data survives a full restart.
        self.filegrid("down", "--home", str(self.home))
        self.up()
        self.filegrid("get", "/big", str(self.files / "big.again"))
        self.assertSame(big, self.files / "big.again")
        self.assertEqual(self.filegrid("cat", "/empty"), "")
        self.assertEqual(self.filegrid("digest", str(big)).split()[0], stat["digest"])
        self.assertEqual(self.status()["chunks"]["missing"], 0)
