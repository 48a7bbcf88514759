"""Sends a snapshot in a child process, while a continuous backup keeps sending transactions.

Unlike a thread, a process can be ended at any point, and does not compete for the interpreter.

Nothing is purged meanwhile, so the next snapshot waits for the purge to catch up, for at most twice
as many rounds. A refused snapshot stays in the outbox, and is retried. A round waits only for a
snapshot that begins a span, because later transactions cannot be restored without it.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import sys
import time
from collections.abc import Callable
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from typing import Final, NoReturn, cast

import apsw

from zkd.base.errors import OperatorError
from zkd.base.system import shell
from zkd.base.system.parent import die_with_parent
from zkd.ops.archive.names import SnapshotFile
from zkd.storage import database

RETRY_S: Final = 2.0
RETRY_MAX_S: Final = 600.0
"""The pause after a failed snapshot doubles from the first value to the second."""
CANCEL_S: Final = shell.FINISH_S + shell.GRACE_S + 1
"""The time in which a child that is canceled can end its command."""
_CANCEL: Final = signal.SIGUSR1
"""The parent's order to end. SIGINT and SIGTERM may reach both processes at once."""

SentSnapshots = tuple[list[SnapshotFile], int]
"""The snapshots that have reached the destination, and their bytes."""


class BackgroundSnapshot:
    """At most one child process, which ends with this process."""

    def __init__(self) -> None:
        self.error: OperatorError | None = None
        """Why the last attempt has failed. The error stays during the next attempt."""
        self._child: tuple[BaseProcess, Connection] | None = None
        self._pause_s, self._retry_at = RETRY_S, 0.0

    @property
    def is_running(self) -> bool:
        """Whether a child has started, and `collect` has not taken its result."""
        return self._child is not None

    def start(self, send: Callable[[], SentSnapshots]) -> None:
        """Call `send` in a child, unless a child runs or has failed recently. The caller must have
        no SQLite connection open, because a connection does not survive a fork."""
        if self._child is None and time.monotonic() >= self._retry_at:
            context = multiprocessing.get_context("fork")
            results, child_end = context.Pipe(duplex=False)
            with child_end:
                process = context.Process(
                    target=_run, args=(send, child_end, os.getpid()), daemon=True
                )
                process.start()
            self._child = process, results

    def collect(self) -> SentSnapshots:
        """Return what a child that has ended has sent. If the child has failed, set `error`."""
        if self._child is None or self._child[0].is_alive():
            return [], 0
        process, results = self._child
        result: SentSnapshots | OperatorError
        try:
            result = results.recv()
        except EOFError:
            result = OperatorError(
                f"the process that sends the snapshot ended with status {process.exitcode}",
                mend="look for its error in this command's output, and in `dmesg`",
            )
        self.cancel()
        if isinstance(result, OperatorError):
            self.error, self._retry_at = result, time.monotonic() + self._pause_s
            self._pause_s = min(2 * self._pause_s, RETRY_MAX_S)
            return [], 0
        self.error, self._pause_s = None, RETRY_S
        return cast(SentSnapshots, result)

    def cancel(self) -> None:
        """End the child and its command. A snapshot in the outbox stays there."""
        if self._child is not None:
            (process, results), self._child = self._child, None
            if process.pid is not None and process.is_alive():
                os.kill(process.pid, _CANCEL)
                process.join(CANCEL_S)
            process.kill()
            process.join()
            results.close()


def _unwind(*_: object) -> NoReturn:
    sys.exit(1)


def _run(send: Callable[[], SentSnapshots], results: Connection, parent: int) -> None:
    die_with_parent(parent)
    signal.signal(_CANCEL, _unwind)
    for number in (signal.SIGINT, signal.SIGTERM):  # the parent ends this process
        signal.signal(number, lambda *_: None)  # commands would inherit SIG_IGN
    try:
        results.send(send())
    except OperatorError as error:
        results.send(error)
    except (OSError, apsw.Error) as error:
        results.send(
            OperatorError(f"the snapshot cannot be made: {error}", code=database.error_code(error))
        )
