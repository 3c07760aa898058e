"""`filegrid ls` with no option but --grid, without click: that would be a quarter of its time."""

from __future__ import annotations

import sys

from filegrid.cli.common.output import Invocation, shown, takes_all
from filegrid.errors import NotAFolder
from filegrid.paths import MAX_FOUND_PATH_BYTES, split_path


def plain_ls(arguments: list[str]) -> bool:
    """List a folder or a file, where the command line asks for nothing else.

    :returns: whether it did; all else is for :func:`filegrid.cli.commands.ls.ls`.
    """
    words, grid = list(arguments), None
    if "--grid" in words[:-1]:
        at = words.index("--grid")
        grid = words[at + 1]
        del words[at : at + 2]
    match words:
        case ["ls"]:
            path = "/"
        case ["ls", path] if path.startswith("/"):
            split_path(path, MAX_FOUND_PATH_BYTES)
        case _:
            return False
    if not takes_all(sys.stdout):  # click knows what to do about such terminals
        return False
    from filegrid.cli.quick_client import Glance

    with Glance(Invocation(grid=grid)) as glance:
        try:
            for name in glance.names(path):
                print(shown(name))
        except NotAFolder:
            found = glance.stat(path)
            if found.is_folder:  # it has become one meanwhile
                return False
            print(shown(found.path))
    return True
