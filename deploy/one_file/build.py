"""`make dist`: build dist/filegrid, a single executable with Python and all dependencies.

PyInstaller collects them in a folder. This script appends that folder to the compiled launcher.c,
which unpacks it on first use.
"""

from __future__ import annotations

import hashlib
import os
import platform
import stat
import struct
import subprocess
import sys
from pathlib import Path

from filegrid import __version__

HERE = Path(__file__).parent
ROOT = HERE.parent.parent
BUILD = ROOT / "build" / "one_file"
TARGET = ROOT / "dist" / "filegrid"

RECORD = struct.Struct("=QII")
TRAILER = struct.Struct("=Q24s8s")
"""These layouts must match the structs in launcher.c."""


def packed(folder: Path) -> bytes:
    """Serialize the files of a folder in the format that launcher.c reads."""
    pieces = []
    for path in sorted(folder.rglob("*")):
        mode = path.lstat().st_mode
        if stat.S_ISDIR(mode):
            continue
        data = os.fsencode(path.readlink()) if stat.S_ISLNK(mode) else path.read_bytes()
        name = os.fsencode(path.relative_to(folder))
        pieces += [RECORD.pack(len(data), mode, len(name)), name, data]
    return b"".join(pieces)


def pack() -> None:
    """Run PyInstaller to create the folder BUILD/program."""
    folders = [f"--workpath={BUILD / 'work'}", f"--distpath={BUILD}"]
    command = [sys.executable, "-m", "PyInstaller", "-y", "--log-level=WARN", *folders]
    subprocess.run([*command, str(HERE / "filegrid.spec")], check=True)


def join() -> None:
    """Compile the launcher and append the program to it."""
    launcher = BUILD / "launcher"
    compiler = [os.environ.get("CC", "cc"), "-O2", "-Wall", "-Wextra", "-static", "-s"]
    subprocess.run([*compiler, "-o", str(launcher), str(HERE / "launcher.c")], check=True)
    program, start = packed(BUILD / "program"), launcher.read_bytes()
    build = f"{__version__}-{hashlib.sha256(program).hexdigest()[:8]}".encode()
    assert len(build) < 24, "the version is too long for the launcher's trailer"
    TARGET.parent.mkdir(exist_ok=True)
    TARGET.unlink(missing_ok=True)  # it may be running
    TARGET.write_bytes(start + program + TRAILER.pack(len(start), build, b"FGPACKED"))
    TARGET.chmod(0o755)
    size = TARGET.stat().st_size >> 20
    print(f"{TARGET}: {size} MiB, for {platform.machine()} with {' '.join(platform.libc_ver())}")


if __name__ == "__main__":
    BUILD.mkdir(parents=True, exist_ok=True)
    pack()
    join()
