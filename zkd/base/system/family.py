"""The children of a process.

psutil's `children` and `parent` fail if /proc hides /proc/stat (ProcSubset=pid), and `children`
also fails if one process of another user is unreadable (hidepid=1). `ppid` has neither fault.
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress

import psutil


def children(parent: int, *, recursive: bool = False) -> list[psutil.Process]:
    """Return the children that this user may inspect; with `recursive`, all such descendants."""
    by_parent: defaultdict[int, list[psutil.Process]] = defaultdict(list)
    for pid in psutil.pids():
        with suppress(psutil.Error, OSError):  # the process has ended, or is another user's
            process = psutil.Process(pid)
            by_parent[process.ppid()].append(process)
    found = by_parent.pop(parent, [])
    if recursive:
        for process in found:
            found += by_parent.pop(process.pid, ())
    return found
