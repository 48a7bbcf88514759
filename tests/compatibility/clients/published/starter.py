"""Start and stop `zkd serve` for java/Zkd.java, each server in a fork of this process.

Every test starts a server, and most of the CPU time of a start goes into imports. This process
imports zkd once. It answers each line of its standard input with a number:

    start KRB5_CONF ARGUMENTS    the process id of `zkd serve ARGUMENTS`; tabs separate the values
    poll PID                     the exit status, or RUNNING
"""

from __future__ import annotations

import os
import sys

from tests.harness import template  # noqa: F401  imports what the forks need
from zkd.cli import main as zkd

RUNNING = 1000


def serve_requests() -> str | None:
    """Return the values of `start` in each child, and None in the parent at the end of input."""
    for line in sys.stdin:
        request, argument = line.rstrip("\n").split(" ", 1)
        if request == "start":
            answer = os.fork()
            if answer == 0:
                return argument
        else:
            exited, status = os.waitpid(int(argument), os.WNOHANG)
            answer = os.waitstatus_to_exitcode(status) if exited else RUNNING
        print(answer, flush=True)
    return None


def main() -> int:
    values = serve_requests()
    if values is None:
        return 0
    os.environ["KRB5_CONFIG"], *arguments = values.split("\t")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(2, 1)
    return zkd(["serve", *arguments])


if __name__ == "__main__":
    sys.exit(main())
