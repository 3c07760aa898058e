"""Run the pjdfstest POSIX suite on a mount. ``cargo install pjdfstest`` takes a few minutes."""

from __future__ import annotations

import grp
import json
import os
import pwd
import re
import shutil
import subprocess
import tempfile
from itertools import islice
from pathlib import Path

from tests.functional.case import RealGrid

PROGRAM = "pjdfstest"
QUOTA = "1G"

KINDS = ("fifo", "socket", "char", "block")

OF_KINDS = """
    chmod::change_perm chmod::enotdir_component chmod::failed_chmod_unchanged_ctime
    chmod::update_ctime chown::enotdir_component chown::lchown::enotdir_component
    link::changed_ctime_success link::eexist_dest_exists link::enotdir_component_either
    link::remove_link link::share_metadata link::unchanged_ctime_fails mkdir::eexist_file_exists
    mkdir::enotdir_component mkfifo::eexist_file_exists mkfifo::enotdir_component
    mknod::eexist_file_exists mknod::enotdir_comp_char_block mknod::enotdir_component
    mknod::privileged::eexist_file_exists open::eexist_file_exists
    rename::eexist_enotempty_to_non_empty rename::eisdir_to_dir_from_not_dir
    rename::enotdir_component_either rename::enotdir_from_dir_to_not_dir rename::preserve_metadata
    rename::to_multiply_linked rename::unchanged_ctime_failed rmdir::eexist_enotempty_non_empty_dir
    rmdir::enotdir_component symlink::eexist_file_exists symlink::enotdir_component
    truncate::enotdir_component unlink::enotdir_component unlink::remove_type
    unlink::unchanged_ctime_failed unlink::update_ctime_success
    unlink::update_mtime_ctime_success_folder utimensat::changes_timestamps
"""
"""Tests that first create a file of each type in `KINDS`."""

EXPECTED = {
    "there are no FIFOs, sockets and devices": f"""
        {" ".join(f"{name}::{kind}" for name in OF_KINDS.split() for kind in KINDS)}
        mkfifo::changed_time_fields_success mkfifo::permission_bits_from_mode
        mkfifo::uid_gid_eq_euid_egid mknod::changed_time_fields_success
        mknod::changed_times_success::block mknod::changed_times_success::char
        mknod::device_files::block mknod::device_files::char mknod::permission_bits_from_mode
        mknod::uid_gid_eq_euid_egid open::fifo_nonblock_wronly open::socket_error
        symlink::create_symlink::block symlink::create_symlink::char symlink::create_symlink::fifo
    """,
    "there are no hard links": """
        link::changed_ctime_success::regular link::remove_link::regular
        link::share_metadata::regular rename::to_multiply_linked::regular
        unlink::unchanged_ctime_failed::regular unlink::update_ctime_success::regular
    """,
    "all belongs to who has mounted it": "mkdir::uid_gid_eq_euid_egid open::uid_gid_eq_euid_egid",
    "there are no set-group-ID bits": "chmod::clear_isgid_bit",
    "no time of access is kept": """
        utimensat::changes_timestamps::dir utimensat::changes_timestamps::regular
        utimensat::follow_symlink utimensat::subsecond utimensat::utime_omit utimensat::y2038
    """,
    "inode numbers belong to paths": """
        rename::preserve_metadata::regular rename::preserve_metadata_dir
        rename::preserve_metadata_symlink
    """,
    "nobody counts the folders in a folder": "rename::updates_link_parent",
    "holes are stored, and the quota has no room for one of 2 GiB": "open::interact_2gb",
}
"""The tests that are expected to fail, by reason. `docs/mount.md` lists the limitations."""

UNSURE = {"open::etxtbsy"}
"""Tests with either outcome. On a read-only open with O_TRUNC, the kernel truncates the file before
it checks for a running program, and the truncation may already have killed the program.
"""


class Posix(RealGrid):
    timeout = 1200

    if shutil.which(PROGRAM) is None:
        skip = f"{PROGRAM} is not on the PATH: cargo install {PROGRAM}"
    elif os.getuid():
        skip = "only root can become other users"

    def test_suite(self) -> None:
        """Only the tests that need unsupported features fail."""
        self.filegrid(
            *("up", "--home", str(self.home), "--heads", "1", "--health", "0"),
            *("--chunk-servers", "3", "--gateways", "0"),
        )
        operator = ("--grid", str(self.home / "operator.toml"))
        self.filegrid("quota", "set", "/", "--bytes", QUOTA, *operator)
        folder = Path(tempfile.mkdtemp())  # a path that other users can reach
        self.addCleanup(folder.rmdir)
        self.addCleanup(subprocess.run, ["fusermount3", "-uz", str(folder)], check=False)
        self.filegrid("mount", "--all-users", "--log", str(self.files / "log"), str(folder))
        users = islice((one for one in pwd.getpwall() if one.pw_uid), 2)
        entries = json.dumps([[one.pw_name, grp.getgrgid(one.pw_gid).gr_name] for one in users])
        settings = self.files / "settings.toml"
        settings.write_text(
            "[features]\nposix_fallocate = {}\nutime_now = {}\nutimensat = {}\n"
            f"[settings]\nnaptime = 0.01\n[dummy_auth]\nentries = {entries}\n"
        )
        done = subprocess.run(
            [PROGRAM, "-c", str(settings), "-p", str(folder), "-s", str(self.files)],
            env={**os.environ, "NO_COLOR": "1"},
            capture_output=True,
            text=True,
            timeout=900,
            check=False,
        )
        self.assertIn("Summary", done.stdout, done.stderr)
        outcomes = dict(re.findall(r"^(\S+) +(ok|FAILED|skipped)$", done.stdout, re.MULTILINE))
        failed = {name for name, outcome in outcomes.items() if outcome == "FAILED"}
        expected = {*" ".join(EXPECTED.values()).split()}
        self.assertEqual(failed - expected - UNSURE, set(), done.stdout)
        self.assertEqual(expected - failed, set(), "these do not fail any more")
