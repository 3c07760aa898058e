"""The `filegrid` command."""

import gc

gc.set_threshold(50_000)
"""The number of allocations between two runs of Python's garbage collector. With the default of
700, a command's imports alone would trigger dozens of runs.
"""
