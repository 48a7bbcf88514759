"""The server's version and environment, as shown by `envi` and the version lines.

The keys are Apache ZooKeeper's (`Environment.java`), so that scripts find what they look for; those
of the Java machine say `<NA>`, and Python's come after them.
"""

from __future__ import annotations

import getpass
import os
import platform
import resource
import socket
import sys
import tempfile
import time
from collections.abc import Callable
from functools import cache
from pathlib import Path

from zkd import __version__
from zkd.base.system.known_names import Known

COMPATIBLE_WITH = "3.9.6"
"""The Apache ZooKeeper that zkd behaves as; clients read it as the server's version."""

NOT_AVAILABLE = "<NA>"
UNKNOWN = "?"
"""What Java says of a user without an entry in the passwd database."""
_MIB = 1024 * 1024
_NAMES = (Known(socket.getfqdn), Known(getpass.getuser), Known(lambda: str(Path.home())))


@cache
def full_version() -> str:
    """As Apache ZooKeeper writes its own: version-revision, built on date.

    zkd's version stands for the revision, the date of the installed files for that of the build.
    """
    built = time.gmtime(Path(__file__).stat().st_mtime)
    date = time.strftime("%Y-%m-%d %H:%M UTC", built)
    return f"{COMPATIBLE_WITH}-zkd-{__version__}, built on {date}"


def look_up_names() -> None:
    """Begin the lookups for `environment`, so that its first answer has the names."""
    for name in _NAMES:
        name.get()


def environment(wait_s: float = 0.0) -> list[tuple[str, str]]:
    """The keys and values of `envi`, in its order. The name service gets `wait_s` to answer."""
    look_up_names()
    host, user, home = (name.get(wait_s) for name in _NAMES)
    system = os.uname()
    rows = [("zookeeper.version", full_version()), ("host.name", host or system.nodename)]
    rows += [
        (f"java.{key}", NOT_AVAILABLE)
        for key in ("version", "vendor", "home", "class.path", "library.path")
    ]
    rows += [
        ("java.io.tmpdir", or_unknown(tempfile.gettempdir)),
        ("java.compiler", NOT_AVAILABLE),
        ("os.name", system.sysname),
        ("os.arch", system.machine),
        ("os.version", system.release),
        ("user.name", user or UNKNOWN),
        ("user.home", home or UNKNOWN),
        ("user.dir", or_unknown(os.getcwd)),
    ]
    rows += [
        (f"{owner}.memory.{key}", f"{value // _MIB}MB")
        for owner in ("os", "jvm")  # as in Apache ZooKeeper 3.9 and in its 3.10
        for key, value in _memory().items()
    ]
    rows += [
        ("python.version", platform.python_version()),
        ("python.home", sys.prefix),
        ("process.memory.max", f"{resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024}MB"),
    ]
    return rows


def or_unknown(ask: Callable[[], object]) -> str:
    """Return a directory as text, or UNKNOWN if the system has none.

    The working directory may have been removed, and no directory may take temporary files.
    """
    try:
        return str(ask())
    except OSError:
        return UNKNOWN


def _memory() -> dict[str, int]:
    """Memory of the machine in bytes: there is no heap with a limit of its own to tell of."""
    page = os.sysconf("SC_PAGE_SIZE")
    total = os.sysconf("SC_PHYS_PAGES") * page
    return {"free": os.sysconf("SC_AVPHYS_PAGES") * page, "max": total, "total": total}
