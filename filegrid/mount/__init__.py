"""Mount a folder of the grid as a local file system, using FUSE.

``tree.py`` implements the file system operations independently of FUSE, and ``binding.py`` connects
them to libfuse.
"""

import os

# By default mfusepy prefers libfuse 2, which many machines also have. binding.py needs libfuse 3.
os.environ.setdefault("FUSE_LIBRARY_NAME", "fuse3")
