"""Run a chunk server directly from a checkout: twistd -noy tap/chunk.tac

The settings are read from chunk.toml in this folder, or from the file in $FILEGRID_CONFIG.
On the first start, set FILEGRID_CREATE=1 to create the data folder.
"""

import sys
from pathlib import Path

here = Path(__file__).resolve().parent
sys.path.insert(0, str(here.parent))

from filegrid.start import application as make_application  # noqa: E402

application = make_application("chunk", here / "chunk.toml")
