"""An fsspec file system for FileGrid, for use with pandas, pyarrow, polars, dask, zarr and others.

Entry points in pyproject.toml register :class:`.filesystem.GridFileSystem` with fsspec and
:class:`.path.GridPath` with universal-pathlib, so programs need not import this package.
"""
