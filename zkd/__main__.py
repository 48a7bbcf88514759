"""`python -m zkd`: the same as the command `zkd`."""

from __future__ import annotations

import sys

if sys.version_info < (3, 14):  # run from a checkout, not installed
    sys.exit(f"zkd needs Python 3.14 or later; this is {sys.version.split()[0]}")

from zkd.cli import main

if __name__ == "__main__":
    status = main()
    # If Ctrl-C has interrupted the last `exec`, CPython exits by SIGINT although it was handled.
    exec("")
    sys.exit(status)
