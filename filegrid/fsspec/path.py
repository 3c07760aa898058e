"""The universal-pathlib class for ``filegrid://`` paths. It adds nothing to the generic
behaviour.
"""

from __future__ import annotations

from upath import UPath


class GridPath(UPath):  # type: ignore[misc]  # an optional dependency
    """A path in a grid, as returned by ``UPath("filegrid:///path")``."""

    __slots__ = ()
