"""The fsspec file system for ``filegrid://`` URLs, built on the blocking client."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from fsspec.callbacks import DEFAULT_CALLBACK
from fsspec.compression import compr
from fsspec.core import get_compression
from fsspec.implementations.local import LocalFileSystem
from fsspec.utils import isfilelike

from filegrid.client import AnyPath, Grid, GridWriter, path_text
from filegrid.config.client import find_client_config, load_client
from filegrid.errors import GridError, IsAFolder
from filegrid.fsspec import options
from filegrid.fsspec.connections import connected
from filegrid.fsspec.files import CachedFile, CompressedFile, ReadFile, TransactionFile
from filegrid.fsspec.namespace import NamespaceOperations
from filegrid.fsspec.operations import create_with_parents, do_all, read_ranges
from filegrid.fsspec.plans import plan
from filegrid.fsspec.transfers import download, transfer_all, upload


class GridFileSystem(NamespaceOperations):
    """The files of a grid, addressed as ``filegrid:///path``.

    Writing a file creates its missing parent folders. The file appears atomically when it is
    closed.

    An instance is pickled as its constructor arguments. A process that unpickles it, or is forked,
    opens its own connection.

    :param config: the client configuration file. None searches the same places as the `filegrid`
        command.
    :param timeout_seconds: how long each operation waits for the grid without progress.
    """

    def __init__(
        self,
        config: str | os.PathLike[str] | None = None,
        timeout_seconds: float | None = None,
        **kwargs: Any,
    ) -> None:
        super().__init__(**kwargs)
        given = None if config is None else os.fspath(config)
        self._config = find_client_config(given, os.environ).absolute()
        self._timeout_seconds = timeout_seconds

    @property
    def grid(self) -> Grid:
        """The underlying client, for operations that fsspec lacks. It is shared, so do not close
        it.
        """
        return connected(self._config, self._timeout_seconds)

    @property
    def fsid(self) -> str:
        return f"filegrid-{load_client(self._config).grid.id}"

    def open(
        self,
        path: AnyPath,
        mode: str = "rb",
        block_size: int | str | None = None,
        cache_options: Mapping[str, Any] | None = None,
        compression: str | None = None,
        **choices: Any,
    ) -> Any:
        compression = get_compression(path, compression)
        if compression is None or "b" not in mode or mode == "rb":
            choices["compression"] = compression
            return super().open(path, mode, block_size, cache_options, **choices)
        file = super().open(path, mode, block_size, cache_options, **choices)
        return CompressedFile(compr[compression](file, mode=mode[0]), file)

    def _open(
        self,
        path: str,
        mode: str = "rb",
        block_size: int | str | None = None,
        autocommit: bool = True,
        cache_options: Mapping[str, Any] | None = None,
        cache_type: str | None = None,
        **choices: Any,
    ) -> Any:
        """Open a file in binary mode.

        :param cache_type: one of fsspec's caches to read through. None is needed.
        :param choices: options for a new file; see :meth:`filegrid.client.GridClient.open_write`.
        """
        path, client = self._strip_protocol(path), self.grid.client
        if mode == "rb":
            content = self._run(partial(client.open_read, path))
            if cache_type is None:
                return ReadFile(self, content)
            return CachedFile(
                self,
                content,
                block_size=block_size,
                cache_type=cache_type,
                cache_options=cache_options,
            )
        if mode == "ab":
            choices = options.select(choices, options.APPEND)
            if not self.exists(parent := self._parent(path)):
                self.makedirs(parent, exist_ok=True)
            begin = partial(client.open_append, path, **choices)
        elif mode in ("wb", "xb"):
            choices = options.select(choices, options.OPEN)
            choices["overwrite"] = choices["overwrite"] and mode == "wb"
            begin = partial(client.open_write, path, **choices)
        else:
            raise ValueError(
                f"unsupported mode {mode!r}; open the file for reading, writing or appending"
            )
        upload = self._run(partial(create_with_parents, client, path, begin))
        kind = GridWriter if autocommit else TransactionFile
        return kind(self.grid.runner, upload, path, mode)

    def cat_file(
        self, path: AnyPath, start: int | None = None, end: int | None = None, **kwargs: Any
    ) -> bytes:
        data: bytes = self.cat_ranges([path], start, end, on_error="raise")[0]
        return data

    def cat_ranges(
        self,
        paths: Sequence[AnyPath],
        starts: list[int | None] | int | None,
        ends: list[int | None] | int | None,
        max_gap: int | None = None,
        on_error: str = "return",
        **kwargs: Any,
    ) -> list[Any]:
        """Read several byte ranges concurrently. `max_gap` is ignored."""
        starts = starts if isinstance(starts, list) else [starts] * len(paths)
        ends = ends if isinstance(ends, list) else [ends] * len(paths)
        names = map(self._strip_protocol, paths)
        ranges = [*zip(names, starts, ends, strict=True)]
        found = self._run(partial(read_ranges, self.grid.client, ranges))
        if on_error == "raise":
            for one in found:
                if isinstance(one, GridError):
                    raise one
        return found

    def cat(
        self, path: Any, recursive: bool = False, on_error: str = "raise", **kwargs: Any
    ) -> Any:
        paths = self.expand_path(path, recursive=recursive)
        if paths == [self._strip_protocol(path)]:
            return self.cat_file(path, **kwargs)
        found = {}
        datas = self.cat_ranges(paths, kwargs.get("start"), kwargs.get("end"))
        for name, data in zip(paths, datas, strict=True):
            if isinstance(data, IsAFolder) and recursive:
                continue  # its files are listed separately
            if isinstance(data, GridError) and on_error == "raise":
                raise data
            if on_error == "return" or not isinstance(data, GridError):
                found[name] = data
        return found

    def pipe_file(self, path: AnyPath, value: Any, mode: str = "overwrite", **choices: Any) -> None:
        self.pipe({path: value}, mode=mode, **choices)

    def pipe(self, path: Any, value: Any = None, mode: str = "overwrite", **choices: Any) -> None:
        choices = options.select(options.with_mode(mode, choices), options.WRITE)
        values = path if isinstance(path, dict) else {path_text(path): value}
        if not self._intrans:
            self._run(
                lambda: do_all(partial(self._write, *one, **choices) for one in values.items())
            )
            return
        for name, data in values.items():
            with self.open(name, "wb", **choices) as file:
                file.write(data)

    async def _write(self, path: AnyPath, value: Any, **choices: Any) -> object:
        name, client = self._strip_protocol(path), self.grid.client
        return await create_with_parents(
            client, name, partial(client.write_bytes, name, value, **choices)
        )

    def get_file(
        self,
        rpath: AnyPath,
        lpath: Any = None,
        callback: Any = DEFAULT_CALLBACK,
        outfile: Any = None,
        **kwargs: Any,
    ) -> None:
        path = self._strip_protocol(rpath)
        choices = options.select(kwargs, options.GET)
        outfile = lpath if isfilelike(lpath) else outfile
        if outfile is None:
            self._run(partial(download, self.grid.client, path, lpath, callback, **choices))
            return
        for piece in self.grid.stream(path):
            outfile.write(piece)
            callback.relative_update(len(piece))

    def get(
        self,
        rpath: Any,
        lpath: Any,
        recursive: bool = False,
        callback: Any = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **kwargs: Any,
    ) -> None:
        """Download files concurrently."""
        verb = partial(download, **options.select(kwargs, options.GET))
        pairs = plan(self, rpath, LocalFileSystem(), lpath, recursive, maxdepth)
        self._run(partial(transfer_all, self.grid.client, verb, pairs, callback))

    def put_file(
        self,
        lpath: Any,
        rpath: AnyPath,
        callback: Any = DEFAULT_CALLBACK,
        mode: str = "overwrite",
        **choices: Any,
    ) -> None:
        """Upload one file, with the options of :meth:`filegrid.client.grid.GridClient.put`."""
        path = self._strip_protocol(rpath)
        choices = options.select(options.with_mode(mode, choices), options.PUT)
        if not self._intrans:
            self._run(partial(upload, self.grid.client, lpath, path, callback, **choices))
        elif Path(lpath).is_dir():
            self.makedirs(path, exist_ok=True)
        else:
            super().put_file(lpath, path, callback, **choices)

    def put(
        self,
        lpath: Any,
        rpath: Any,
        recursive: bool = False,
        callback: Any = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        mode: str = "overwrite",
        **choices: Any,
    ) -> None:
        """Upload files concurrently."""
        choices = options.select(options.with_mode(mode, choices), options.PUT)
        pairs = plan(LocalFileSystem(), lpath, self, rpath, recursive, maxdepth)
        if not self._intrans:
            verb = partial(upload, **choices)
            self._run(partial(transfer_all, self.grid.client, verb, pairs, callback))
            return
        callback.set_size(len(pairs))
        for source, target in callback.wrap(pairs):
            with callback.branched(source, target) as child:
                self.put_file(source, target, child, **choices)
