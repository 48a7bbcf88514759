"""The supervisor's child processes: their state, their entry points and their shared imports."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from zkd.base.attempts import REPEATED, Attempts
from zkd.server import stacks

if TYPE_CHECKING:
    from zkd.server.child import Child
    from zkd.telemetry.logs import Log

STACKS_WITHIN_S = 1.0
"""The seconds that a child has to send its stack traces before it counts as unresponsive."""
STABLE_S = 30.0
"""The lifetime after which the end of a child begins a new series of failures."""


@dataclass
class Worker:
    """One child as the supervisor sees it, over all its launches."""

    name: str
    index: int = 0
    plain: list[socket.socket] = field(default_factory=list)
    secure: list[socket.socket] = field(default_factory=list)
    admin_listeners: list[socket.socket] = field(default_factory=list)
    pid: int = 0
    launch: int = 0
    control: socket.socket | None = None
    started: float = 0.0
    heard: float = 0.0
    killed: float = 0.0
    """The monotonic time at which the child was last killed for sending no heartbeat."""
    ready: bool = False
    reloads_plugins: bool = False
    """Whether the child runs plugins, which must accept their new settings in a reload."""
    loading: tuple[str, ...] = ()
    """The plugins that the child is loading, except built-in ones."""
    hung_plugins: tuple[str, ...] = ()
    """The plugins that the child skips, because it hung while loading them."""
    quick_deaths: int = 0
    attempts: Attempts = field(default_factory=Attempts)
    """The launches in a row that have failed."""
    crash: str = ""
    """The cause of the exception that is ending the child, if any."""
    restart_at: float = 0.0
    stacks_due: float = 0.0
    """The deadline for the stack traces that the child was asked for; 0 if none are awaited."""
    serves: bool = False
    """Whether the child has reported that the server serves clients."""
    about: str = ""
    """The child's text for systemd's status line."""
    refusal: dict[str, str] | None = None
    """The fields of the OperatorError that the child gave as its reason to exit, or None."""

    @property
    def listeners(self) -> list[socket.socket]:
        """The child's listening sockets, which all its launches share."""
        return [*self.admin_listeners, *self.plain, *self.secure]

    def send(self, **message: object) -> None:
        """Send a message on the control channel. It is dropped if the child cannot take it."""
        if self.control is not None and self.pid:
            with contextlib.suppress(BlockingIOError, BrokenPipeError, ConnectionResetError):
                self.control.send(json.dumps(message).encode())

    def replace_listeners(
        self, plain: list[socket.socket], secure: list[socket.socket], places: dict[str, object]
    ) -> None:
        """Give a front-end other client ports; `places` has their settings. A front-end that cannot
        take the message is killed, and its next launch inherits the sockets."""
        for listener in {*self.plain, *self.secure} - {*plain, *secure}:
            listener.close()
        self.plain, self.secure = plain, secure
        if self.control is None or not self.pid:
            return
        packet = json.dumps({"client_ports": places, "listeners": [len(plain), len(secure)]})
        descriptors = [listener.fileno() for listener in (*plain, *secure)]
        try:
            socket.send_fds(self.control, [packet.encode()], descriptors)
        except OSError:
            os.kill(self.pid, signal.SIGKILL)

    def note_end(self) -> None:
        """Update `hung_plugins` after the child's exit. If the child was killed while loading
        plugins, add those. Otherwise clear the list, so that a repaired plugin is tried again."""
        has_hung = self.loading and self.killed > self.started
        self.hung_plugins = (*self.hung_plugins, *self.loading) if has_hung else ()

    def count_failure(self, exit_code: int, lived_s: float) -> None:
        """Count the child's unexpected end. A negative `exit_code` is a signal."""
        if self.ready and lived_s > STABLE_S:
            self.attempts.clear()
        ended = f"exit status {exit_code}" if exit_code >= 0 else f"killed by signal {-exit_code}"
        self.attempts.failed(self.refusal["what"] if self.refusal else self.crash or ended)
        self.crash = ""

    @property
    def kind(self) -> str:
        return self.name.split(" ")[0]


def failing(workers: list[Worker]) -> str:
    """Describe the peer or the storage process if it is down after repeated failures."""
    return "; ".join(
        worker.attempts.after(f"the {worker.name} process keeps failing")
        for worker in workers
        if worker.name in ("peer", "storage")
        and worker.attempts.count >= REPEATED
        and not (worker.pid and worker.ready)
    )


def send_to_all(workers: list[Worker], **message: object) -> None:
    """Send a message to each running child."""
    for worker in workers:
        worker.send(**message)


class StackLogger:
    """Logs the stacks of the server's processes (zkd/server/stacks.py)."""

    def __init__(self, workers: list[Worker], log: Log) -> None:
        self._workers = workers
        self._log = log
        self.silent = stacks.SilentStacks()

    def ask_all(self) -> None:
        """Log the supervisor's stacks, and ask each child to send its own."""
        for thread, stack in stacks.of_threads(None).items():
            self.log("supervisor", os.getpid(), thread, stack)
        for worker in self._workers:
            if worker.pid:
                os.kill(worker.pid, signal.SIGQUIT)
                worker.stacks_due = time.monotonic() + STACKS_WITHIN_S

    def log_overdue(self) -> None:
        """Log the main thread's stack of each child that has not sent its stacks in time."""
        for worker in self._workers:
            if worker.stacks_due and time.monotonic() >= worker.stacks_due:
                worker.stacks_due = 0.0
                if worker.pid:
                    self.log_silent(worker)

    def log_silent(self, worker: Worker) -> None:
        """Log the main thread's stack of an unresponsive child, obtained through faulthandler."""
        stack = self.silent.of(worker.pid)
        self.log(worker.name, worker.pid, "MainThread", stack)

    def log(self, name: str, pid: int, thread: str, stack: str) -> None:
        per = (name, thread)
        self._log.warning("process.stack", per=per, name=name, pid=pid, thread=thread, stack=stack)


def main_of(kind: str) -> Callable[[Child], None]:
    """Import and return the main function of a kind of process. Call this after the fork."""
    if kind == "frontend":
        from zkd.server.frontend.process import main
    elif kind == "peer":
        from zkd.server.peer.process import main
    elif kind == "storage":
        from zkd.server.storage.process import main
    else:
        from zkd.server.admin.process import main
    return main


def preload() -> None:
    """Import the children's common modules before the fork. They must start no thread on import."""
    import asyncio
    import email.message
    import email.parser  # reads the plugins' metadata

    import zkd.base.bus.bus
    import zkd.base.bus.open_queries
    import zkd.base.bus.queries
    import zkd.base.bus.sockets
    import zkd.base.jute.messages
    import zkd.ops.archive.retention
    import zkd.ops.local.replaying
    import zkd.plugins.auth
    import zkd.plugins.support
    import zkd.storage.repair.recovery
    import zkd.storage.snapshots.retention
    import zkd.storage.space.giving_up
    import zkd.storage.treefile.reader
    import zkd.storage.treefile.writer
    import zkd.storage.txnlog.log
    import zkd.telemetry.audit.sinks
    import zkd.telemetry.metrics.cost
    import zkd.telemetry.metrics.loop_stalls
    import zkd.telemetry.metrics.moments
    import zkd.telemetry.status.caller_table
    import zkd.telemetry.status.connections
    import zkd.telemetry.status.four_letter_words
    import zkd.telemetry.traces
    import zkd.tree.prepare
    import zkd.tree.watches
    import zkd.zab.sessions.tracker

    del asyncio, email, zkd


def title(process: str, name: str, suffix: str = "") -> None:
    """Set the title that ps shows: "zkd: PROCESS [NAME] SUFFIX". `name` is the server's name."""
    import setproctitle

    setproctitle.setproctitle(f"zkd: {process} [{name}] {suffix}".rstrip())
