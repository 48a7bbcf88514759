"""A process's limit on file descriptors, and the share that connections may use.

Every connection takes a descriptor, and so does every file of a database: a process without a free
one cannot open its own files. A server therefore raises its limit as far as it may, and a process
serves no further connection when only a reserve for its own files is left.
"""

from __future__ import annotations

import resource
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from zkd.telemetry.logs import Log

RAISED_MAX: Final = 1 << 20
"""The limit is not raised beyond this. Some programs close every possible descriptor when they
start, and a plugin may start one."""
RESERVE_MAX: Final = 256
RESERVE_SHARE: Final = 8
"""The reserve's share of a small limit: one part in this many."""
ROOM_AGAIN: Final = 0.95
"""There is room again when a connection gets a number below this share of the last one allowed."""


def raise_limit() -> None:
    """Raise the soft limit of open files (`ulimit -Sn`) to the hard one (`ulimit -Hn`)."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = RAISED_MAX if hard == resource.RLIM_INFINITY else min(hard, RAISED_MAX)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def open_files_max() -> int:
    """How many descriptors this process may have open. It can change while the process runs
    (prlimit(1))."""
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def open_files() -> int:
    """How many descriptors this process has open. Linux 6.2 and later have the number at hand,
    whereas psutil would list them all."""
    folder = Path("/proc/self/fd")
    return folder.stat().st_size or sum(1 for _ in folder.iterdir())


class Reserve:
    """Keeps the highest descriptors of a process free of connections.

    The kernel gives each new file or connection the lowest number that is free. So a connection
    with a number in the reserve came when all numbers below it were in use.
    """

    def __init__(self, log: Log) -> None:
        self._log = log
        self._is_reached = False

    def refusal(self, descriptor: int) -> str:
        """Why an accepted connection with this descriptor is closed; empty if it is served."""
        most = open_files_max()
        kept = min(RESERVE_MAX, most // RESERVE_SHARE)
        last = most - kept
        if most == resource.RLIM_INFINITY or descriptor < last:
            if self._is_reached and descriptor < last * ROOM_AGAIN:
                self._is_reached = False
                self._log.info("files.enough", open=open_files(), limit=most)
            return ""
        if not self._is_reached:
            self._is_reached = True
            self._log.warning(
                "files.low", open=open_files(), limit=most, reserved=kept,
                mend="raise the hard limit on open files (LimitNOFILE= in a systemd unit, `ulimit "
                "-Hn` elsewhere), or lower maxCnxns",
            )  # fmt: skip
        return f"Too many open files - max is {most} (ulimit -n), and {kept} of them are reserved"
