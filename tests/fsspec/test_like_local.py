"""Property tests: the grid behaves like fsspec's local file system, and a move loses nothing."""

from __future__ import annotations

import glob
from itertools import count
from pathlib import Path

from fsspec.implementations.local import LocalFileSystem
from hypothesis import example, given, settings
from hypothesis import strategies as st

from filegrid.errors import GridError, InvalidRequest
from filegrid.fsspec.moves import chains
from tests.fsspec.case import FileSystemCase

FILES = ["d/1.csv", "d/2.csv", "d/r[1].txt", "d/r1.txt", "d/s/1.csv", "d/s/3.csv", "n/2.csv"]
PLAIN_FILES = [name for name in FILES if not glob.has_magic(name)]
FOLDERS = ["d", "d/", "d/s", "d/s/", "n", "n/"]
PATTERNS = ["d/*", "d/*.csv", "d/**/*.csv", "d/r?.txt", "*/2.csv", "d/s/*"]

trees = st.sets(st.sampled_from(FILES), min_size=3)
list_pairs = st.lists(
    st.tuples(st.sampled_from(FILES), st.sampled_from([*FILES, "new/x"])), min_size=1, max_size=3
).map(lambda pairs: ([source for source, _ in pairs], [target for _, target in pairs]))
arguments = list_pairs | st.tuples(
    st.sampled_from(PLAIN_FILES + FOLDERS + PATTERNS)
    | st.lists(st.sampled_from([*PLAIN_FILES, "d/*.csv"]), min_size=1, max_size=2),
    st.sampled_from([*FOLDERS, "new", "new/", "d/2.csv"]),
)
depths = st.sampled_from([(False, None), (True, None), (True, None), (True, 1), (True, 2)])
seeded = settings(max_examples=60, deadline=None, derandomize=True, database=None)
short = settings(seeded, max_examples=20)


class Side:
    """A folder on one file system. Each file's contents are its original name."""

    def __init__(self, fs, top, tree):
        self.fs, self.top = fs, top
        fs.pipe({f"{top}/{name}": name.encode() for name in tree})

    def at(self, path):
        return [self.at(one) for one in path] if isinstance(path, list) else f"{self.top}/{path}"

    def files(self):
        paths = self.fs.find(self.top)
        return {path[len(self.top) + 1 :]: self.fs.cat_file(path).decode() for path in paths}


class Recorder(LocalFileSystem):
    """A local file system that records the files that `copy` would copy."""

    cachable = False

    def cp_file(self, path1, path2, **kwargs):
        if not self.exists(path1):
            raise FileNotFoundError(path1)
        if self.isfile(path1):
            self.pairs.append((path1, path2))


class LikeLocal(FileSystemCase):
    chunk_servers = racks = 1
    settings = {"replication": 1, "min_replicas": 1}

    def setUp(self):
        super().setUp()
        self.numbers = count()

    def sides(self, tree):
        top = str(Path(self.mktemp()).absolute())
        local = Side(LocalFileSystem(auto_mkdir=True), top, tree)
        return local, Side(self.fs, f"/{next(self.numbers)}", tree)

    @seeded
    @given(trees, arguments, depths)
    @example(set(FILES), (["d/1.csv", "d/2.csv"], ["d/2.csv", "new/x"]), (False, None))
    def test_copy(self, tree, paths, depth):
        local, grid = self.sides(tree)
        try:
            local.fs.copy(*map(local.at, paths), *depth)
        except FileNotFoundError:
            self.assertRaises(FileNotFoundError, grid.fs.copy, *map(grid.at, paths), *depth)
        except OSError:  # a copy onto itself, or a file where a folder is needed
            pass
        else:
            grid.fs.copy(*map(grid.at, paths), *depth)
            self.assertEqual(grid.files(), local.files())

    @seeded
    @given(trees, arguments, depths)
    @example(set(FILES), ("d/*.csv", "d/"), (False, None))
    @example(set(FILES), ("d/**/*.csv", "d/"), (False, None))
    @example(set(FILES), ("d/", "n/"), (True, None))
    @example(set(FILES), ("d/", "new/"), (True, None))
    @example(set(FILES), ("d/*", "d/s/"), (True, None))
    @example(set(FILES), (["d/1.csv", "d/2.csv"], ["new/x", "d/2.csv"]), (False, None))
    @example(set(FILES), (["d/1.csv", "d/2.csv"], ["d/2.csv", "new/x"]), (False, None))
    @example(set(FILES), (["d/1.csv", "d/2.csv"], ["d/2.csv", "d/1.csv"]), (False, None))
    def test_move(self, tree, paths, depth):
        """``mv`` puts files where a local `copy` would, as if simultaneously, and a failure loses
        no source.
        """
        local, grid = self.sides(tree)
        (source, target), (recursive, maxdepth) = paths, depth
        if source in FOLDERS and maxdepth is None:
            recursive = True
        recorder = Recorder()
        recorder.pairs = []
        try:
            recorder.copy(*map(local.at, paths), recursive, maxdepth, on_error="raise")
        except FileNotFoundError:
            self.assertRaises(FileNotFoundError, grid.fs.mv, *map(grid.at, paths), *depth)
            self.assertEqual(grid.files(), local.files())
            return
        pairs = {tuple(path[len(local.top) + 1 :] for path in pair) for pair in recorder.pairs}
        if maxdepth is None and str(source).rstrip("/") == str(target).rstrip("/"):
            pairs = set()  # `copy` would nest a folder in itself
        moved = {target: source for source, target in pairs}
        expected = {name: name for name in tree - {*moved.values()}} | moved
        try:
            grid.fs.mv(*map(grid.at, paths), *depth)
        except GridError as error:
            is_ambiguous = not len(pairs) == len(moved) == len({*moved.values()})
            is_into_itself = source in FOLDERS and target.startswith(source.rstrip("/") + "/")
            names = [*expected, *tree, *([target] if target == "d/2.csv" else [])]
            is_blocked = any(one.startswith(f"{name}/") for one in names for name in names)
            self.assertTrue(is_ambiguous or is_into_itself or is_blocked, error)
            if isinstance(error, InvalidRequest):
                self.assertEqual(grid.files(), local.files())
            self.assertLessEqual({*expected.values()}, {*grid.files().values()})
        else:
            self.assertEqual(grid.files(), expected)
            self.assertLessEqual({source for source, _ in pairs}, {*expected.values()})

    @short
    @given(st.sampled_from(FILES + FOLDERS), st.sampled_from(["rm", "mv", "cat"]))
    @example("d/r[1].txt", "rm")
    @example("d/r[1].txt", "mv")
    @example("d/r[1].txt", "cat")
    def test_existing_path(self, path, verb):
        """A path that exists is not treated as a glob pattern."""
        results = []
        for side in self.sides(FILES):
            if verb == "rm":
                side.fs.rm(side.at(path), recursive=True)
            elif verb == "mv":
                side.fs.mv(side.at(path), side.at("new"))
            elif path in FILES:
                read = side.fs.cat if side.fs is self.fs else side.fs.cat_file
                self.assertEqual(read(side.at(path)), path.encode())
            results.append(side.files())
        self.assertEqual(*results)

    @given(st.permutations("abcdef"), st.integers(0, 6))
    def test_chains(self, targets, length):
        moves = [*zip("abcdef", targets, strict=True)][:length]
        files = {source: source for source, _ in moves}
        for chain in chains(moves, "token"):
            for source, target in chain:
                self.assertNotIn(target, files)
                files[target] = files.pop(source)
        self.assertEqual(files, {target: source for source, target in moves})
