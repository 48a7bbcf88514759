"""Run a command as the only service of a machine: `python -m
tests.compatibility.applications.patroni.host ...`.

Patroni detaches PostgreSQL from itself. This process adopts PostgreSQL as init would, so both stay
in one tree of processes and are killed together. PostgreSQL refuses to run as root, so root runs
the command as `nobody`.
"""

from __future__ import annotations

import ctypes
import os
import pwd
import signal
import subprocess
import sys

from tests.harness import process_tree

PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36


def account() -> tuple[int, int]:
    """The user and the group of the command."""
    if os.getuid():
        return os.getuid(), os.getgid()
    nobody = pwd.getpwnam("nobody")
    return nobody.pw_uid, nobody.pw_gid


def main(command: list[str]) -> None:
    libc = ctypes.CDLL(None)
    libc.prctl(PR_SET_CHILD_SUBREAPER, 1)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    libc.prctl(PR_SET_PDEATHSIG, signal.SIGTERM)  # SIGKILL would leave PostgreSQL running
    user, group = account()
    groups = None if os.getuid() else ()
    try:
        service = subprocess.Popen(command, user=user, group=group, extra_groups=groups)
        while os.wait()[0] != service.pid:
            pass
    finally:
        process_tree.signal_all(process_tree.descendants(os.getpid()), signal.SIGKILL)


if __name__ == "__main__":
    main(sys.argv[1:])
