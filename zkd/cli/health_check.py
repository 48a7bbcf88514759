"""`zkd container health`. The image runs it every few seconds within the server's CPU limit, so its
usual forms are dispatched without click, whose import would cost a third of the time."""

from __future__ import annotations

import os

from zkd.base import on_disk
from zkd.base.escape import printable
from zkd.config import running
from zkd.ops.container import files
from zkd.ops.container.health import fault


def check(*, live: bool, as_json: bool = False) -> int:
    """Print the health of this container's server, and return the exit status."""
    source = files.source_of(os.environ)
    if on_disk.exists(source.file):
        reason = fault(running.load(source.file, source.overrides), live=live)
    else:
        reason = f"the server has not started: {source.file} does not exist"
    if as_json:
        from zkd.cli.options import print_json

        print_json({"healthy": not reason, "reason": reason or None})
    else:
        print(printable(reason) or ("alive" if live else "ready"))
    return 1 if reason else 0
