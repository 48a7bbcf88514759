"""The option --follow of the shell's `get` and `ls`: read a znode again whenever it changes.

Each read sets an ordinary watch, which every server supports. Changes that happen before the next
read are therefore seen as one.
"""

from __future__ import annotations

import math
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from typing import Final, Protocol

from zkd.base.jute.protocol import Err
from zkd.base.jute.records import Stat
from zkd.ops.client.session import Client, ZkError, ignoring
from zkd.ops.client.text import explain, json_line

RETRY_S: Final = 1.0
_TEMPORARY: Final = (Err.CONNECTION_LOSS, Err.SESSION_EXPIRED, Err.SESSION_MOVED, Err.THROTTLED_OP)
_MISSING: Final = (-1, -1)


class FollowingShell(Protocol):
    """The parts of the shell that --follow uses."""

    as_json: bool

    @property
    def client(self) -> Client: ...

    def err(self, text: str) -> None:
        """Print to standard error."""

    def following(self, path: str) -> AbstractContextManager[threading.Event]:
        """Let the events of a znode and of the connection set a flag instead of being printed."""


def states[Value](
    shell: FollowingShell,
    path: str,
    read: Callable[[str, bool], tuple[Value, Stat]],
    changed_at: Callable[[Stat], int],
) -> Iterator[tuple[Value, Stat]]:
    """Yield the present result of `read` and each later one, and report when the znode or the
    connection is missing. `changed_at` returns the zxid of a result's last change. Raises ZkError,
    for example if the znode is not readable."""
    client, shown = shell.client, None
    with shell.following(path) as woken:
        while True:
            woken.clear()
            if not client.wait_connected(0):
                shell.err(f"the connection to {client.hosts} is lost; reconnecting")
                client.wait_connected(math.inf)
                shell.err("reconnected")
            try:
                current = _watched(shell, path, read)
            except ZkError as error:
                if error.code not in _TEMPORARY:
                    raise
                woken.wait(RETRY_S)
                continue
            state = _MISSING if current is None else (current[1].czxid, changed_at(current[1]))
            if state != shown:  # a new connection is no change
                shown = state
                if current is not None:
                    yield current
                elif shell.as_json:
                    print(json_line({"path": path, "stat": None}))
                else:
                    shell.err(explain(ZkError(Err.NO_NODE, path)))
                sys.stdout.flush()
            woken.wait()


def _watched[Value](
    shell: FollowingShell, path: str, read: Callable[[str, bool], tuple[Value, Stat]]
) -> tuple[Value, Stat] | None:
    """Read a znode and watch it. If it is missing, watch for its creation and return None."""
    while True:
        with ignoring(Err.NO_NODE):
            return read(path, True)
        if shell.client.exists(path, watch=True) is None:
            return None
