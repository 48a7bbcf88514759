"""Keeps pathlib from interning the names of files.

Python 3.12 never frees an interned string, and a server names new files for as long as it runs.
In Python 3.11, the passing names enlarge the table of interned strings by about 1 MB.
"""

from __future__ import annotations

import pathlib
import sys
from types import SimpleNamespace


def stop_interning() -> None:
    """Replace `sys.intern` for pathlib alone, which uses it only to save memory."""
    if sys.version_info < (3, 13):
        vars(pathlib)["sys"] = SimpleNamespace(**vars(sys) | {"intern": str})
