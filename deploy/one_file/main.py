"""Where the program enters that is one file: it is `filegrid`, and by its first argument also what
an environment of Python has programs of its own for (filegrid/deploy/executables.py)."""

import multiprocessing
import os
import sys

# Other programs, such as fusermount3, are not to find our libraries.
folders = os.environ.pop("LD_LIBRARY_PATH", "").split(":")
if others := ":".join(one for one in folders if one != sys._MEIPASS):
    os.environ["LD_LIBRARY_PATH"] = others

# `filegrid simulate` starts processes of its own.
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
