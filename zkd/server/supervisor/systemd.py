"""Notifications to systemd (sd_notify(3)). Its watchdog is fed only while all children run and
respond, so systemd restarts a server whose processes hang or keep dying."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import socket
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final

from zkd.base import on_disk
from zkd.base.attempts import public
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.system.files import replace_bytes
from zkd.server.supervisor.workers import Worker

QUICK_DEATHS_MAX: Final = 10
"""After this many failed starts in a row of one child, systemd's watchdog is no longer fed."""
STATUS_EVERY_S: Final = 5.0
EXTENSION_S: Final = 60
"""The seconds by which systemd's start timeout is extended while the children make progress."""
RELOAD_WITHIN_S: Final = 30.0
_LOOK_AGAIN_S: Final = 0.02

_DATAGRAM: Final = socket.SOCK_DGRAM | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
"""The socket type for sd_notify: non-blocking, so that systemd cannot stall the supervisor."""


def _reload_answer(environ: Mapping[str, str]) -> Path | None:
    """Return the file that passes a reload's result to `zkd reload`; None without systemd."""
    directory = environ.get("RUNTIME_DIRECTORY", "").partition(":")[0]
    return Path(directory, "reload.json") if directory else None


def request_reload(pid: int, environ: Mapping[str, str]) -> dict[str, Any]:
    """Send the server SIGHUP, and return the reload's result. Raises OperatorError on refusal."""
    answer = _reload_answer(environ)
    if answer is None:
        mend = "run `systemctl reload zkd`; without systemd, send SIGHUP to the server"
        raise OperatorError(
            "this command works only inside the server's systemd unit", "", mend, code="not_in_unit"
        )
    answer.unlink(missing_ok=True)
    try:
        os.kill(pid, signal.SIGHUP)
    except ProcessLookupError:
        raise OperatorError(
            "no such process", str(pid), "start the server", code="not_running"
        ) from None
    end = time.monotonic() + RELOAD_WITHIN_S
    while not on_disk.exists(answer):
        if time.monotonic() > end:
            what = f"the server did not respond within {RELOAD_WITHIN_S:.0f} s"
            mend = "look for reload.done in the server's log"
            raise OperatorError(what, "", mend, code="timeout")
        time.sleep(_LOOK_AGAIN_S)
    result: dict[str, Any] = json.loads(answer.read_text())
    if refused := result.get("refused"):
        what = f"the server keeps its current settings: {refused['what']}"
        raise OperatorError(what, refused["where"], refused["mend"], code=refused.get("code", ""))
    return result


class Systemd:
    """Reports the server's state to systemd; does nothing if systemd has not started the server."""

    def __init__(self, environ: Mapping[str, str]) -> None:
        address = environ.get("NOTIFY_SOCKET", "")
        self._address = "\0" + address[1:] if address.startswith("@") else address
        usec = environ.get("WATCHDOG_USEC", "")
        mine = environ.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
        self._every_s = int(usec) / 3e6 if usec.isdigit() and mine else 0.0
        """The seconds between watchdog notifications: a third of its timeout; 0 if disabled."""
        self._feed_at = self._status_at = self._extend_at = 0.0
        self._status = ""
        self._reload_answer = _reload_answer(environ)

    def refused(self, error: OperatorError) -> None:
        """Leave the cause of the server's end as the unit's status, which every user may read."""
        code = f" (code: {error.code})" if error.code else ""
        self.notify(f"STATUS={printable(public(error.what))}{code}")

    def notify(self, state: str) -> None:
        """Send lines of sd_notify(3). Does nothing without a service manager."""
        if not self._address:
            return
        with (
            socket.socket(socket.AF_UNIX, _DATAGRAM) as s,
            contextlib.suppress(OSError),
        ):
            s.connect(self._address)
            s.send(state.encode())

    def status(self, text: str) -> None:
        """Set the line that `systemctl status` shows."""
        if text != self._status:
            self._status = text
            self.notify(f"STATUS={text}")

    def reloaded(self, **result: object) -> None:
        """Write a reload's result to the file for which `zkd reload` (ExecReload) waits."""
        if self._reload_answer is not None:
            with contextlib.suppress(OSError):
                replace_bytes(self._reload_answer, json.dumps(result).encode(), sync="nothing")

    def starting(self, workers: Iterable[Worker]) -> None:
        """Ask systemd for more time to start the server, unless a child has failed to start."""
        now = time.monotonic()
        if now >= self._extend_at and not any(worker.quick_deaths for worker in workers):
            self._extend_at = now + EXTENSION_S / 4
            self.notify(f"EXTEND_TIMEOUT_USEC={EXTENSION_S * 1_000_000}")

    def feed_watchdog(
        self, now: float, workers: Iterable[Worker], patience_s: Mapping[str, float]
    ) -> None:
        """Feed systemd's watchdog when due, if all children run and their heartbeats are recent.
        `patience_s` has the maximum age of a heartbeat for each kind of child."""
        due = self._every_s and now >= self._feed_at
        if due and all(alive(worker, now, patience_s) for worker in workers):
            self._feed_at = now + self._every_s
            self.notify("WATCHDOG=1")

    def serving(self, now: float, text: str) -> None:
        """Set systemd's status line of a running server, at most every STATUS_EVERY_S seconds."""
        if now >= self._status_at:
            self._status_at = now + STATUS_EVERY_S
            self.status(text)


def alive(worker: Worker, now: float, patience_s: Mapping[str, float]) -> bool:
    """Return whether a child runs, has sent a heartbeat within the `patience_s` of its kind, and
    has failed to start fewer than QUICK_DEATHS_MAX times in a row."""
    return (
        worker.pid != 0
        and worker.quick_deaths < QUICK_DEATHS_MAX
        and now - worker.heard <= patience_s[worker.kind]
    )
