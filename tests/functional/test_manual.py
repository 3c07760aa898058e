"""Run the commands of docs/install.md and docs/backup.md, with one folder for each machine."""

from __future__ import annotations

import contextlib
import json
import shlex
import shutil
import subprocess
import time
from pathlib import Path

import psutil

from filegrid.cli import complete
from filegrid.deploy.local_grid import TWISTD
from filegrid.deploy.local_ports import free_ports
from tests.functional.case import COMMAND, RealGrid

DOCS = Path(__file__).parents[2] / "docs"

HEADS = ("head-1", "head-2", "head-3")
CHUNK_SERVERS = ("chunk-1", "chunk-2")
NODES = (*HEADS, *CHUNK_SERVERS, "gateway-1")


def commands(page, heading):
    """Return the command lines of one section of the manual."""
    section = (DOCS / page).read_text().partition(f"# {heading}\n")[2].partition("\n#")[0]
    return [line.strip() for line in section.splitlines() if line.startswith("    ")]


class Manual(RealGrid):
    def setUp(self):
        super().setUp()
        ports = free_ports(len(NODES))
        self.addresses = {
            name: f"127.0.0.1:{port}" for name, port in zip(NODES, ports, strict=True)
        }
        self.last_status = None
        self.operator = self.files / "head-1" / "operator.toml"
        self.environment["FILEGRID_GRID"] = str(self.operator)

    def shell(self, line, machine, replacements=()):
        """Run a line of the manual, with this test's values for the placeholders."""
        home = self.files / machine
        for placeholder, value in {"/srv/filegrid": home, **dict(replacements)}.items():
            line = line.replace(placeholder, str(value))
        files = "--pidfile", f"{home}.pid", "--logfile", f"{home}.log"
        programs = (
            f'filegrid() {{ {shlex.join([self.python(), *COMMAND])} "$@"; }}\n'
            f'twistd() {{ {shlex.join([self.python(), *TWISTD[1:], *files])} "$@"; }}\n'
            "systemctl() { :; }\n"
        )
        done = subprocess.run(
            ["bash", "-c", programs + line],
            cwd=self.files,
            env=self.environment,
            text=True,
            capture_output=True,
            timeout=120,
            check=False,
        )
        self.assertEqual(done.returncode, 0, f"{line}: {done.stdout}{done.stderr}")
        return done.stdout.strip()

    def start(self, name):
        role = name.partition("-")[0]
        self.shell(f"twistd filegrid-{role} --config /srv/filegrid/{role}.toml", name)

    def kill(self, name):
        pid_file = self.files / f"{name}.pid"
        process = psutil.Process(int(pid_file.read_text()))
        process.kill()
        with contextlib.suppress(psutil.NoSuchProcess):
            self.until(
                lambda: process.status() == psutil.STATUS_ZOMBIE and process.num_threads() == 1
            )
        pid_file.unlink()

    def lose(self, name):
        self.kill(name)
        shutil.rmtree(self.files / name / "data")

    def until(self, condition):
        deadline_at = time.monotonic() + 60
        while not condition():
            self.assertLess(time.monotonic(), deadline_at, self.last_status)
            time.sleep(0.2)

    def until_status(self, condition, voters):
        def reached():
            out, _ = self.begin("status", "--json").communicate(timeout=120)
            self.last_status = status = json.loads(out)
            voting = [head["name"] for head in status["heads"] if head["role"] != "down"]
            return (status["condition"], voting) == (condition, list(voters))

        self.until(reached)

    def join(self, name):
        role = name.partition("-")[0]
        invite, join = commands("install.md", "Add nodes and users")
        token = self.shell(invite, "head-1", {"chunk chunk-1": f"{role} {name}"})
        values = {"fg1DceHYBSUp...": f"{token} --address {self.addresses[name]}"}
        if role != "chunk":
            values[" --set node.rack=dc1/r2"] = ""
        self.shell(join, name, values)
        self.start(name)

    def install(self):
        for line in commands("install.md", "Create the first head"):
            self.shell(line, "head-1", {"head1.example.org:7101": self.addresses["head-1"]})
        self.until_status("yellow", HEADS[:1])  # no chunk server
        for name in (*CHUNK_SERVERS, "gateway-1", *HEADS[1:]):  # the first three know only head-1
            self.join(name)
        self.until_status("green", HEADS)

    def restore(self):
        self.shell(
            commands("backup.md", "Making a backup")[0],
            "head-1",
            {"~/grid/operator.toml": self.operator},
        )
        for name in HEADS:
            self.lose(name)
        *collect, restore, copy = commands("backup.md", "On several machines")
        for name in CHUNK_SERVERS:
            for line in collect:
                values = {"chunk-1": name, "CHUNK-1-DATA": self.files / name / "data"}
                self.shell(line, name, values)
        self.shell(restore, "head-1")
        self.shell(copy, "head-1", {"HEAD-1-DATA": "head-1/data"})

    def check_files(self, original, name):
        self.filegrid("get", "/file", "--force", str(self.files / "out"))
        self.assertSame(original, self.files / "out")
        self.filegrid("put", str(original), f"/{name}", "--replication", "2")

    def test_install_restore_and_lose_each_head(self):
        self.install()
        file = self.make_file("file", 100_000)
        self.filegrid("put", str(file), "/file", "--replication", "2")
        self.filegrid("grant", "set", "ann", "read", "/")  # reads need tickets from now on
        self.until(lambda: (self.files / "chunk-2" / "data" / "tickets").exists())
        self.until(lambda: (self.files / "chunk-1" / "data" / "tickets").exists())

        self.restore()
        self.start("head-1")
        self.check_files(file, "restored")
        self.until_status("yellow", HEADS[:1])
        for name in HEADS[1:]:
            self.start(name)
        self.until_status("green", HEADS)

        for name in HEADS:
            self.lose(name)
            if name == "head-1":
                self.check_without_first_head()
            self.check_files(file, name)
            self.start(name)
            self.until_status("green", HEADS)

    def check_without_first_head(self):
        """The quick client, completion and restarted nodes have only head-1 configured."""
        for name in CHUNK_SERVERS:
            self.kill(name)
            self.start(name)
        self.assertEqual(self.filegrid("ls", "/"), "file\nrestored\n")
        self.until(lambda: complete.list_grid(str(self.operator), "/", "f") == ["file"])
        (remembered,) = (self.files / "gateway-1").glob("*.heads")
        self.assertEqual(set(remembered.read_text().split()), {*map(self.addresses.get, HEADS[1:])})
