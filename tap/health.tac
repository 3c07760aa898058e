"""Run a health node directly from a checkout: twistd -noy tap/health.tac

The settings are read from health.toml in this folder, or from the file in $FILEGRID_CONFIG.
"""

import sys
from pathlib import Path

here = Path(__file__).resolve().parent
sys.path.insert(0, str(here.parent))

from filegrid.start import application as make_application  # noqa: E402

application = make_application("health", here / "health.toml")
