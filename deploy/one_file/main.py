"""The entry point of the single-file executable.

It runs `filegrid`, or twistd or shell completion if the first argument selects them (see
filegrid/deploy/executables.py).
"""

import multiprocessing
import os
import sys

# Child programs, such as fusermount3, must not load the bundled libraries.
folders = os.environ.pop("LD_LIBRARY_PATH", "").split(":")
if others := ":".join(one for one in folders if one != sys._MEIPASS):
    os.environ["LD_LIBRARY_PATH"] = others

# `filegrid simulate` starts worker processes.
multiprocessing.set_executable(os.environ.get("FILEGRID_FILE", sys.executable))
multiprocessing.freeze_support()

if sys.argv[1:2] == ["twistd"]:
    from twisted.scripts.twistd import run

    del sys.argv[0]
    run()
elif sys.argv[1:2] == ["complete"]:
    from filegrid.cli.complete import main as complete

    del sys.argv[0]
    complete()
else:
    from filegrid.cli.main import main

    main()
