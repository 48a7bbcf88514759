"""Changes to the C library or to Python that a server loads at its start: a guard against blocking
calls, wall clocks that a test can set, a disk quota, and a Python without its optional names."""

from __future__ import annotations

import re
import struct
import subprocess
from collections.abc import Iterable
from pathlib import Path

from tests.harness.network import Loopback

_SITECUSTOMIZE = """
import asyncio, ctypes

def run_forever(loop, run=asyncio.BaseEventLoop.run_forever):
    ctypes.CDLL(None).mark_event_loop()
    run(loop)

asyncio.BaseEventLoop.run_forever = run_forever
"""
_REPORT = re.compile(r"(?ms)^blocking call: .*?(?=^Extension modules|\Z)")


def blocking_environment(folder: Path) -> dict[str, str]:
    """Build blocking.c in `folder`, and return the variables that put a process under it.

    The library replaces functions of the C library, so it also sees the calls of other libraries.

    - No lookup of a host, a user or a group ever returns. Whatever waits for a lookup hangs.
    - A lookup aborts the process in the main thread, in an event loop, and while the GIL is held.
    - An event loop also must not sleep, or wait for a socket or a process. An event loop is a
      thread that runs asyncio, or a main thread after its first wait in epoll.

    An aborted process writes the call and Python's stack to standard error.
    """
    library, source = folder / "blocking.so", Path(__file__).with_name("blocking.c")
    subprocess.run(["gcc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    (folder / "sitecustomize.py").write_text(_SITECUSTOMIZE)
    paths = {"LD_PRELOAD": str(library), "PYTHONPATH": str(folder)}
    return paths | {"HOME": str(folder), "PYTHONFAULTHANDLER": "1"}  # no HOME: Python looks it up


def first_blocking_call(stderr: str) -> str:
    """Return the report of the first blocking call, or "" if there was none."""
    found = _REPORT.search(stderr)
    return re.sub(r"(?m)^Thread 0x.*\n(  .*\n)*\n?|.*<frozen .*\n", "", found[0]) if found else ""


def quota_prefix(folder: Path) -> tuple[str, ...]:
    """Build quota.c in `folder`, and return the prefix of a command for which the size of each
    volume is a quota that `df` does not show. Many kernels have real quotas only for btrfs."""
    library, source = folder / "quota.so", Path(__file__).with_name("quota.c")
    subprocess.run(["gcc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    return "env", f"LD_PRELOAD={library}"


DAY_S = 86_400
_OFFSET = struct.Struct("=q")


class Clocks(Loopback):
    """A wall clock for each of these members, with files in `folder`. Monotonic clocks stay real.

    clocks.c adds an offset, which all processes of a member share. libfaketime 0.9.10 cannot do
    this: if it leaves the monotonic clock alone, `time.sleep` fails with EINVAL.
    """

    def __init__(self, folder: Path, sids: Iterable[int] = (1, 2, 3)) -> None:
        self.folder = folder
        self.library = folder / "clocks.so"
        source = Path(__file__).with_name("clocks.c")
        subprocess.run(["gcc", "-shared", "-fPIC", "-o", self.library, source, "-ldl"], check=True)
        for sid in sids:
            (folder / str(sid)).write_bytes(_OFFSET.pack(0))

    def set(self, sid: int, ahead_s: int) -> None:
        """From now on a member's clock is ahead of the machine's by this much."""
        with (self.folder / str(sid)).open("r+b") as file:
            file.write(_OFFSET.pack(ahead_s))

    def prefix(self, sid: int) -> tuple[str, ...]:
        return "env", f"LD_PRELOAD={self.library}", f"ZKD_TEST_CLOCK={self.folder / str(sid)}"


OPTIONAL = re.compile(
    r"""
      os\.(memfd_create|MFD_\w+|pidfd_\w+|P_PIDFD|PIDFD_\w+|RWF_\w+|copy_file_range|getrandom
          |GRND_\w+|setns|unshare|CLONE_\w+|timerfd_\w+|TFD_\w+|statx|O_PATH|O_TMPFILE|SEEK_(DATA|HOLE))
    | time\.CLOCK_(BOOTTIME|TAI)
    | resource\.prlimit
    | signal\.pidfd_send_signal
    | select\.EPOLLEXCLUSIVE
    | fcntl\.(F_\w+_SEALS|F_SEAL_\w+|F_OFD_\w+|F_[GS]ETPIPE_SZ)
    | mmap\.MADV_(FREE|(NO)?HUGEPAGE)
    | socket\.(IP_BIND_ADDRESS_NO_PORT|MSG_FASTOPEN|TCP_FASTOPEN|TCP_USER_TIMEOUT)
    | socket\.(IPPROTO_MPTCP|IPV6_DONTFRAG|IPV6_(RECV)?PATHMTU|SO_INCOMING_CPU|TCP_NOTSENT_LOWAT)
    """,
    re.VERBOSE,
)
"""Names of the standard library that some builds of Python on Linux lack.

CPython leaves out what the C library or the kernel headers of its build machine do not have, and
portable builds (conda-forge, uv) are made on old systems. The list has what conda-forge's 3.12.3
lacks beside Debian 12's, without rare socket families, and the conditional names of later Pythons.
"""

SITECUSTOMIZE = f"""
import fcntl, mmap, os, re, resource, select, signal, socket, time

for module in (fcntl, mmap, os, resource, select, signal, socket, time):
    for name in dir(module):
        if re.fullmatch({OPTIONAL.pattern!r}, module.__name__ + "." + name, re.VERBOSE):
            delattr(module, name)
            if name in getattr(module, "__all__", ()):
                module.__all__.remove(name)
"""
"""A module that removes these names from the Python that loads it."""
