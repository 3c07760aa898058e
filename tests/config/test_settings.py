"""Tests for loading settings from files and flags, and for the errors about invalid ones."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.python import usage
from twisted.trial.unittest import SynchronousTestCase

from filegrid.config import settings as config
from filegrid.config.client import ClientConfig, find_client_config, load_client
from filegrid.config.schema import keys, read_toml, write_toml
from filegrid.config.settings import Settings, load
from filegrid.errors import InvalidRequest, NoSuchPath
from filegrid.model import Address
from filegrid.service.options import ServiceOptions

TAP = Path(__file__).parents[2] / "tap"

HEAD = """
[node]
name = "head-1"
data = "data"
listen = "127.0.0.1:7000"
heads = ["127.0.0.1:7000"]
[tls]
certificate = "certificates/head-1.pem"
authority = "/etc/ca.pem"
"""


class FolderTest(SynchronousTestCase):
    """Base class that provides a temporary folder."""

    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir(parents=True)

    def write(self, text: str, name: str = "node.toml") -> Path:
        path = self.folder / name
        path.write_text(text, encoding="utf-8")
        return path


class LoadTests(FolderTest):
    """Loading a service's settings."""

    def refused(self, text: str, role: str = "head") -> str:
        """Append `text` to the required keys, and return the resulting one-line error."""
        path = self.write(HEAD + text)
        error = self.assertRaises(InvalidRequest, load, path, role)
        line = str(error)
        self.assertNotIn("\n", line)
        self.assertTrue(line.startswith(f"{path}: "), line)
        return line.removeprefix(f"{path}: ")

    def test_defaults(self) -> None:
        """A file with the required keys alone gives the documented defaults."""
        made = load(self.write(HEAD), "head")
        self.assertEqual(made.grid, config.GridSettings())
        self.assertEqual(made.grid.chunk_bytes, 64 * 1024 * 1024)
        self.assertEqual(made.node.listen, Address("127.0.0.1", 7000))
        self.assertEqual(made.node.heads, (Address("127.0.0.1", 7000),))
        self.assertEqual(made.address, made.node.listen)

    def test_other_heads(self) -> None:
        """A head excludes itself from the other heads under any spelling of its address."""
        for own in ("127.0.0.1:7000", "localhost:7000", "[::1]:7000"):
            text = HEAD.replace("heads = [", f'heads = ["{own}", "localhost:7001", "b:7000", ')
            others = load(self.write(text), "head").other_heads
            self.assertEqual([*map(str, others)], ["localhost:7001", "b:7000"])

    def test_relative_paths(self) -> None:
        """Relative paths are resolved against the file's folder, and absolute paths are kept."""
        made = load(self.write(HEAD), "head")
        self.assertEqual(made.node.data, self.folder / "data")
        self.assertEqual(made.tls.certificate, self.folder / "certificates" / "head-1.pem")
        self.assertEqual(made.tls.authority, Path("/etc/ca.pem"))

    def test_lists_of_paths(self) -> None:
        """Paths in a list are resolved like single paths, and are comma-separated on the command
        line.
        """
        text = HEAD.replace("heads =", 'disks = ["d2", "/mnt/d3"]\nheads =')
        made = load(self.write(text), "chunk")
        self.assertEqual(made.node.disks, (self.folder / "d2", Path("/mnt/d3")))
        made = load(self.write(HEAD), "chunk", {"node.disks": "/mnt/d2,/mnt/d3"})
        self.assertEqual(made.node.disks, (Path("/mnt/d2"), Path("/mnt/d3")))

    def test_overrides_win(self) -> None:
        """The command line overrides the file, and its paths are relative to the working
        directory.
        """
        path = self.write(HEAD + "[grid]\nreplication = 2\n")
        made = load(path, "head", {"grid.replication": "4", "node.data": "there"})
        self.assertEqual(made.grid.replication, 4)
        self.assertEqual(made.node.data, Path.cwd() / "there")

    def test_integer_accepted_as_float(self) -> None:
        """A float setting accepts an integer."""
        made = load(self.write(HEAD + "[election]\nlease_seconds = 2\n"), "head")
        self.assertEqual(made.election.lease_seconds, 2.0)
        self.assertIsInstance(made.election.lease_seconds, float)

    def test_unknown_key(self) -> None:
        """The error for a misspelled key suggests the correct one."""
        self.assertEqual(
            self.refused("[grid]\nreplicaton = 3\n"),
            "grid.replicaton: unknown setting; did you mean grid.replication?",
        )

    def test_key_in_wrong_section(self) -> None:
        """The error for a key in the wrong section suggests the right section."""
        self.assertEqual(
            self.refused("[grid]\nlease_seconds = 3\n"),
            "grid.lease_seconds: unknown setting; did you mean election.lease_seconds?",
        )

    def test_unknown_section(self) -> None:
        """An unknown section is rejected, even if it is empty."""
        self.assertEqual(self.refused("[gird]\n"), "gird: unknown section")

    def test_key_of_another_role(self) -> None:
        """A chunk server's setting is rejected in a head's file."""
        self.assertEqual(
            self.refused("[scrub]\ndays = 3\n"),
            "scrub.days: this setting does not apply to a head node; remove it",
        )

    def test_out_of_range(self) -> None:
        """The error for a number out of range states the range."""
        self.assertEqual(
            self.refused("[grid]\nreplication = 0\n"),
            "grid.replication: invalid value 0; expected an integer from 1 to 16",
        )

    def test_wrong_types(self) -> None:
        """An integer setting rejects other types, and a float setting rejects infinity."""
        for value in ('"3"', "true", "2.5", "nan", "[3]"):
            self.assertIn("; expected a", self.refused(f"[grid]\nreplication = {value}\n"))
        self.assertIn("inf", self.refused("[election]\nlease_seconds = inf\n").lower())

    def test_chunk_bytes(self) -> None:
        """The chunk size must be a multiple of the 64 KiB block size."""
        self.assertIn(
            "a multiple of 65536 from 65536 to 1073741824",
            self.refused("[grid]\nchunk_bytes = 100000\n"),
        )

    def test_order_of_timeouts(self) -> None:
        """A server may not be declared dead before it becomes suspect."""
        self.assertIn(
            "not shorter than the heartbeat timeout", self.refused("[chunk]\ndead_seconds = 1.0\n")
        )

    def test_lost_probe(self) -> None:
        """The silence timeout must be long enough to tolerate a lost probe."""
        text = HEAD.replace("heads =", 'health = ["health-1=h:1"]\nheads =')
        path = self.write(text + "[health]\nsilent_seconds = 0.3\n")
        error = self.assertRaises(InvalidRequest, load, path, "health")
        self.assertIn("health.silent_seconds: with a probe every 0.2 s", str(error))

    def test_health_nodes(self) -> None:
        """Health nodes are an odd number of distinct NAME=HOST:PORT entries."""

        def said(peers: str) -> Settings:
            return load(self.write(HEAD), "head", {"node.health": peers})

        made = said("a=h:1, b=h:2,c=[::1]:3")
        self.assertEqual([peer.name for peer in made.node.health], ["a", "b", "c"])
        self.assertEqual(made.node.health[2].address, Address("::1", 3))
        for wrong in ("a=h:1,b=h:2", "a=h:1,a=h:2,a=h:3"):
            error = self.assertRaises(InvalidRequest, said, wrong)
            self.assertIn("list an odd number of them, each once", str(error))
        error = self.assertRaises(InvalidRequest, said, "h:1")
        self.assertIn("expected a list of NAME=HOST:PORT", str(error))

    def test_no_home(self) -> None:
        """An unknown home folder, as in some containers, is skipped in the search and is an error
        in a ``~`` path.
        """
        self.patch(os.path, "expanduser", lambda path: path)
        self.assertRaises(NoSuchPath, find_client_config, None, {})
        error = self.assertRaises(InvalidRequest, find_client_config, "~/grid.toml", {})
        self.assertIn("~/grid.toml: cannot determine the user's home folder; set HOME", str(error))

    def test_encodings(self) -> None:
        """A UTF-8 byte order mark is ignored, and the error for another encoding names it."""
        path = self.folder / "node.toml"
        text = HEAD.replace("head-1.pem", "Jörg.pem").replace("\n", "\r\n")
        path.write_bytes(text.encode("utf-8-sig"))
        self.assertEqual(load(path, "head").tls.certificate.name, "Jörg.pem")
        line = text[: text.index("ö")].count("\n") + 1
        for encoding, said in (
            ("utf-16", "the file is encoded in UTF-16; save it as UTF-8"),
            ("utf-16-be", "the file is encoded in UTF-16, or is not text; save it as UTF-8"),
            ("utf-32", "the file is encoded in UTF-32; save it as UTF-8"),
            (
                "cp1252",
                f"line {line} is not valid UTF-8 (it may be in a code page such as Windows-1252)",
            ),
        ):
            path.write_bytes(text.encode(encoding))
            error = self.assertRaises(InvalidRequest, load, path, "head")
            self.assertTrue(str(error).startswith(f"{path}: {said}"), str(error))

    def test_bare_v6_addresses(self) -> None:
        """The last group of a bare IPv6 address is not mistaken for a port."""
        for text in ("2001:db8::1", "::1", "fd00::1:1", "::"):
            error = self.assertRaises(InvalidRequest, Address.parse, text)
            self.assertIn(f"write an IPv6 address as [{text}]:PORT", str(error))
            error = self.assertRaises(
                InvalidRequest, load, self.write(HEAD), "head", {"node.listen": text}
            )
            self.assertIn(f"as [{text}]:PORT", str(error))
        self.assertEqual(Address.parse("::1:7400"), Address("::1", 7400))
        self.assertEqual(Address.parse("[::1]:1"), Address("::1", 1))

    def test_addresses(self) -> None:
        """Addresses must be HOST:PORT, and listening on all interfaces requires node.advertise."""
        text = HEAD.replace('listen = "127.0.0.1:7000"', 'listen = "here"')
        error = self.assertRaises(InvalidRequest, load, self.write(text), "head")
        self.assertIn('node.listen: invalid value "here"; expected HOST:PORT', str(error))
        everywhere = HEAD.replace('listen = "127', 'listen = "0.0.0.0:7000" #')
        error = self.assertRaises(InvalidRequest, load, self.write(everywhere), "head")
        self.assertIn("node.advertise: this setting is required", str(error))
        said = load(self.write(everywhere), "head", {"node.advertise": "h1.example:7000"})
        self.assertEqual(said.address, Address("h1.example", 7000))

    def test_missing(self) -> None:
        """The error for a missing required key names it."""
        path = self.write(HEAD.replace('name = "head-1"', ""))
        error = self.assertRaises(InvalidRequest, load, path, "head")
        self.assertIn(
            "node.name: this setting is required; expected a name of up to 64", str(error)
        )

    def test_not_toml(self) -> None:
        """Invalid TOML, a key outside any section and a missing file are all rejected."""
        self.assertRaises(InvalidRequest, load, self.write("a = = b"), "head")
        error = self.assertRaises(InvalidRequest, load, self.write("a = 1"), "head")
        self.assertIn("this key is not in a section", str(error))
        self.assertRaises(NoSuchPath, load, self.folder / "none.toml", "head")

    def test_few_and_documented(self) -> None:
        """There are fewer than 50 settings, and each has help text."""
        every = [*keys(Settings), *keys(ClientConfig)]
        self.assertLess(len(every), 50)
        for key in every:
            self.assertGreater(len(key.rule.help), 10, key.dotted)

    def test_samples(self) -> None:
        """Each sample in tap/ loads, lists every key of its role and shows the default values."""
        for role in ("head", "chunk", "health", "gateway"):
            path = TAP / f"{role}.toml"
            made = load(path, role)
            there = {f"{s}.{name}" for s, table in read_toml(path).items() for name in table}
            self.assertEqual(there, {key.dotted for key in keys(Settings, role)})
            for key in keys(Settings, role):
                if not key.required and (role, key.dotted) != ("health", "node.health"):
                    value = getattr(getattr(made, key.section), key.name)
                    self.assertEqual(value, key.default, key.dotted)


class Head(ServiceOptions):
    """A service with a flag of its own."""

    role = "head"
    optFlags = [["create", None, "Make a new grid."]]


class OptionsTests(FolderTest):
    """The command line of a service."""

    def test_flags(self) -> None:
        """Each key has a flag that overrides the file, alongside the service's own flags."""
        options = Head()
        arguments = ["--config", str(self.write(HEAD)), "--grid-replication", "2", "--create"]
        options.parseOptions(arguments)
        self.assertEqual(options.settings().grid.replication, 2)
        self.assertTrue(options["create"])

    def test_without_file(self) -> None:
        """A service can be configured by flags alone."""
        options = Head()
        flags = ["--node-name=h", "--node-data=d", "--node-listen=[::1]:7", "--node-heads=a:1,b:2"]
        options.parseOptions([*flags, "--tls-certificate=c", "--tls-authority=a"])
        self.assertEqual(options.settings().node.heads, (Address("a", 1), Address("b", 2)))

    def test_wrong_flag(self) -> None:
        """The error for an invalid flag names the command line as the source."""
        options = Head()
        options.parseOptions(["--config", str(self.write(HEAD)), "--grid-replication", "many"])
        error = self.assertRaises(InvalidRequest, options.settings)
        self.assertEqual(
            str(error),
            'command line: grid.replication: invalid value "many";'
            " expected an integer from 1 to 16",
        )
        self.assertRaises(usage.UsageError, Head().parseOptions, ["--scrub-days", "3"])

    def test_help(self) -> None:
        """--help lists every key with its default."""
        text = " ".join(str(Head()).split())
        for key in keys(Settings, "head"):
            self.assertIn(f"--{key.flag}=", text)
        self.assertIn("[default: 67108864]", text)


class ClientConfigTests(FolderTest):
    """Loading and locating grid.toml."""

    def test_round_trip(self) -> None:
        """A client configuration loads with the values that were written."""
        text = write_toml(
            {
                "grid": {"id": "g-1", "heads": ["a:1", "[::1]:2"], "chunk_bytes": 65536},
                "tls": {"certificate": "client.pem", "authority": "ca/ca.pem"},
            }
        )
        made = load_client(self.write(text, "grid.toml"))
        self.assertEqual(made.grid.heads, (Address("a", 1), Address("::1", 2)))
        self.assertEqual(made.grid.chunk_bytes, 65536)
        self.assertEqual(made.tls.authority, self.folder / "ca" / "ca.pem")
        self.assertEqual(made.client.timeout_seconds, 30.0)

    def test_no_heads(self) -> None:
        """An empty list of heads is rejected."""
        text = '[grid]\nid = "g"\nheads = []\n[tls]\ncertificate = "c"\nauthority = "a"\n'
        error = self.assertRaises(InvalidRequest, load_client, self.write(text))
        self.assertIn("grid.heads: no heads are listed", str(error))

    def test_search_order(self) -> None:
        """The search order is the explicit path, FILEGRID_GRID, ./grid.toml, then the home
        folder.
        """
        home = self.folder / "home"
        (home / ".config" / "filegrid").mkdir(parents=True)
        environ = {"HOME": str(home)}
        error = self.assertRaises(NoSuchPath, find_client_config, None, environ)
        self.assertIn("--grid FILE", str(error))
        in_home = home / ".config" / "filegrid" / "grid.toml"
        in_home.touch()
        self.assertEqual(find_client_config(None, environ), in_home)
        here = Path("grid.toml")
        here.touch()
        self.addCleanup(here.unlink)
        self.assertEqual(find_client_config(None, environ), here)
        environ["FILEGRID_GRID"] = str(self.write("", "variable.toml"))
        self.assertEqual(find_client_config(None, environ), self.folder / "variable.toml")
        said = str(self.write("", "said.toml"))
        self.assertEqual(find_client_config(said, environ), self.folder / "said.toml")

    def test_explicit_file_is_missing(self) -> None:
        """If an explicitly named file is missing, there is no fallback to another file."""
        missing = str(self.folder / "none.toml")
        self.assertRaises(NoSuchPath, find_client_config, missing, {})
        self.assertRaises(NoSuchPath, find_client_config, None, {"FILEGRID_GRID": missing})


class WriterTests(SynchronousTestCase):
    """The small TOML writer."""

    @settings(max_examples=50, deadline=None, database=None)
    @given(
        st.dictionaries(
            st.from_regex(r"[a-z_]{1,8}", fullmatch=True),
            st.text(st.characters(exclude_categories=["Cs"]))
            | st.integers(-(2**63), 2**63 - 1)
            | st.floats(allow_nan=False, allow_infinity=False)
            | st.lists(st.text(st.characters(exclude_categories=["Cs"]))),
        )
    )
    def test_any_value(self, table: dict[str, str | int | float | list[str]]) -> None:
        """Any string, number or list of strings survives a round trip."""
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder) / "a.toml"
            path.write_bytes(write_toml({"section": table}).encode())
            self.assertEqual(read_toml(path), {"section": table})


class Aliases(FolderTest):
    def test_alias_in_file_and_flag(self):
        """An alias sets the same value, and a flag overrides the file under either name."""
        file = self.write(HEAD + "[repair]\ndelay_seconds = 7\n")
        self.assertEqual(load(file, "head").repair.restraint_seconds, 7)
        for name in ("repair.delay_seconds", "repair.restraint_seconds"):
            self.assertEqual(load(file, "head", {name: "9"}).repair.restraint_seconds, 9)

    def test_both_names_are_rejected(self):
        """Setting both a key and its alias is an error, so that neither value is silently
        ignored.
        """
        file = self.write(HEAD + "[repair]\ndelay_seconds = 7\nrestraint_seconds = 8\n")
        error = self.assertRaises(InvalidRequest, load, file, "head")
        self.assertIn("repair.delay_seconds", error.subject)
