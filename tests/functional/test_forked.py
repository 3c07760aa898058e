"""Test workers forked from a connected process, as by multiprocessing, gunicorn or PyTorch."""

from __future__ import annotations

import subprocess
import textwrap

from tests.functional.case import RealGrid

PROGRAM = """
    import multiprocessing
    import filegrid
    import fsspec

    grid = filegrid.connect()
    grid.write_bytes("/greeting", b"hello")
    files = fsspec.filesystem("filegrid")  # connects anew by itself
    assert files.cat("/greeting") == b"hello"

    def work(number):
        assert files.cat("/greeting") == b"hello"
        try:
            return grid.read_bytes("/greeting")
        except filegrid.GridError as error:
            with filegrid.connect() as own:
                own.write_bytes(f"/{number}", own.read_bytes("/greeting"))
            return str(error)

    with multiprocessing.get_context("fork").Pool(3) as pool:
        print(*set(pool.map(work, range(12))), sep=chr(10))
    print(sum(grid.read_bytes(f"/{number}") == b"hello" for number in range(12)))
"""


class Workers(RealGrid):
    def test_fork(self) -> None:
        """A child that uses the parent's client is told to reconnect, and the parent is
        unaffected.
        """
        shape = ("--heads", "1", "--health", "0", "--chunk-servers", "3")
        self.filegrid("up", "--home", str(self.home), *shape)
        done = subprocess.run(
            [self.python(), "-c", textwrap.dedent(PROGRAM)],
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        error, count = done.stdout.splitlines()
        self.assertIn("connect again in the child process", error)
        self.assertEqual(count, "12")
