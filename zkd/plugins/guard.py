"""Isolation of plugin code: time limits, error counts and rate-limited logging.

A call that does not return is abandoned in a daemon thread, and an exception is raised in that
thread to stop it. The exception interrupts Python code between two bytecodes, but never code that
waits in C. Code that holds the GIL forever cannot be stopped from within the process; the
supervisor's watchdog then kills the process (see `Imports`).
"""

from __future__ import annotations

import ctypes
import logging
import threading
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path
from queue import SimpleQueue
from typing import Final

from zkd.base.attempts import BACKGROUND
from zkd.base.errors import OperatorError

LOOKS: Final = 5
LOOK_MAX_S: Final = 0.1
"""A running call is checked LOOKS times within its limit, and at least every LOOK_MAX_S."""
PATIENCE_S: Final = 1.0
"""How long to wait for a call with a shorter limit while its thread gets no CPU time."""

log = logging.getLogger("zkd.plugins")


@dataclass(frozen=True, slots=True)
class Provenance:
    """The origin of a plugin. `shipped` is true if it is part of the zkd distribution."""

    plugin: str
    distribution: str
    version: str
    shipped: bool = False

    def __str__(self) -> str:
        return f"plugin {self.plugin} ({self.distribution} {self.version})"


def described(error: BaseException) -> str:
    """Return the type and message of an exception, even if converting it to text fails.

    The type is omitted for errors that are meant for the operator.
    """
    if isinstance(error, OperatorError):
        return f"{error.where}: {error.what}" if error.where else error.what
    try:
        return f"{type(error).__name__}: {error}"
    except Exception:  # noqa: BLE001  a plugin's __str__
        return type(error).__name__


class Late(Exception):
    """Raised in the caller when a plugin call exceeds its time limit."""


class _Stop(BaseException):
    """Raised inside a thread whose call has been abandoned."""


class PluginFaults:
    """A thread-safe counter of plugin errors that logs the 1st, 2nd, 4th, 8th, ... of each kind.

    `counts` maps (plugin, what) to a count. `what` is import, hook, raised, late, off, rubbish,
    dropped, cursor or log.
    """

    def __init__(self) -> None:
        self.counts: dict[tuple[str, str], int] = {}
        self._lock = threading.Lock()
        self._add: Callable[[str, int], None] | None = None
        self._tasks: dict[str, Provenance] = {}

    def feed(self, add: Callable[[str, int], None]) -> None:
        """Call `add(plugin, n)` for all past and future errors, to feed a per-plugin metric."""
        with self._lock:
            self._add = add
            for (plugin, _), n in self.counts.items():
                add(plugin, n)

    def attempt(
        self, source: Provenance, method: str, call: Callable[[], object], task: str = ""
    ) -> bool:
        """Call a method of a plugin. If the method raises, report that and return False.
        `task` names the background task in the status, if the caller retries."""
        try:
            call()
        except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
            self.report(source, "raised", f"raised an exception in {method}", error)
            if task:
                self._tasks[task] = source
                BACKGROUND.failed(task, error)
            return False
        BACKGROUND.clear(task)
        return True

    def failing(self) -> dict[Provenance, str]:
        """Return the plugins with a task of `attempt` that keeps failing, each with a sentence."""
        tasks = self._tasks.copy().items()
        return {source: text for task, source in tasks if (text := BACKGROUND.sentence(task))}

    def report(
        self,
        source: Provenance,
        what: str,
        text: str,
        error: BaseException | None = None,
        *,
        level: int = logging.ERROR,
    ) -> None:
        with self._lock:
            key = (source.plugin, what)
            n = self.counts.get(key, 0) + 1
            self.counts[key] = n
            if self._add is not None:
                self._add(source.plugin, 1)
        if n & (n - 1):
            return
        detail = f": {described(error)}" if error is not None else ""
        times = f" ({n} times)" if n > 1 else ""
        log.log(level, "%s %s%s%s", source, text, detail, times, exc_info=error if n == 1 else None)


@dataclass(slots=True)
class _Job[T]:
    call: Callable[[], T]
    done: threading.Event
    value: T | None = None
    error: BaseException | None = None


class Limited:
    """A helper thread that runs calls sequentially, each with a time limit.

    Only one thread may use it at a time. A call costs two thread switches (20 to 60 µs). After a
    timeout, the helper thread is abandoned and the next call starts a new one.

    The limit applies to the time in which the call computes or sleeps. It excludes pauses of the
    process (a CPU quota, SIGSTOP, swapping) and time spent waiting for a CPU.
    """

    def __init__(self, name: str, waiting: Callable[[], None] | None = None) -> None:
        """`waiting` is called at each check of a call that is still running."""
        self._name = name
        self._waiting = waiting
        self._jobs: SimpleQueue[_Job[object] | None] | None = None
        self._thread: threading.Thread | None = None
        self._left: list[threading.Thread] = []

    @property
    def left(self) -> int:
        """Return the number of abandoned calls that are still running."""
        self._left = [thread for thread in self._left if thread.is_alive()]
        return len(self._left)

    def run[T](self, call: Callable[[], T], limit_s: float) -> T:
        """Run `call` and pass on its result or exception. Raises Late on a timeout."""
        if self._jobs is None:
            self._jobs, name = SimpleQueue(), f"plugin {self._name}"
            self._thread = threading.Thread(None, _serve, name, (self._jobs,), daemon=True)
            self._thread.start()
        job: _Job[T] = _Job(call, threading.Event())
        self._jobs.put(job)  # type: ignore[arg-type]
        if not job.done.wait(min(limit_s / LOOKS, LOOK_MAX_S)) and not self._wait(job, limit_s):
            self._give_up()
            raise Late(f"did not return within {limit_s:g} s")
        if job.error is not None:
            raise job.error
        return job.value  # type: ignore[return-value]

    def _wait[T](self, job: _Job[T], limit_s: float) -> bool:
        """Wait for a call that is still running at the first check; return False on a timeout.

        Each interval counts with its planned length, even if the process was paused during it.
        """
        thread = self._thread
        assert thread is not None
        look_s = min(limit_s / LOOKS, LOOK_MAX_S)
        spent_s, waited_s = 0.0, look_s
        cpu_s = _cpu_s(thread)
        while spent_s < limit_s and waited_s < max(limit_s, PATIENCE_S):
            if job.done.wait(look_s):
                return True
            if self._waiting is not None:
                self._waiting()
            before_s, cpu_s = cpu_s, _cpu_s(thread)
            spent_s += look_s if cpu_s == before_s and _sleeps(thread) else cpu_s - before_s
            waited_s += look_s
        return job.done.is_set()

    def close(self) -> None:
        """Stop the helper thread once it is idle. A later `run` starts a new one."""
        if self._jobs is not None:
            self._jobs.put(None)
            self._jobs = self._thread = None

    def _give_up(self) -> None:
        thread = self._thread
        self.close()
        if thread is not None and thread.ident is not None:
            self._left.append(thread)
            ctypes.pythonapi.PyThreadState_SetAsyncExc(
                ctypes.c_ulong(thread.ident), ctypes.py_object(_Stop)
            )


def _cpu_s(thread: threading.Thread) -> float:
    """Return the CPU time of a thread, or 0 if the thread has exited."""
    if thread.ident is None or not thread.is_alive():
        return 0.0
    try:
        return time.clock_gettime(time.pthread_getcpuclockid(thread.ident))
    except OSError:
        return 0.0


def _sleeps(thread: threading.Thread) -> bool:
    """Return whether a thread is waiting for an event, not for a CPU or a page. See proc(5):
    psutil has no states of threads."""
    try:
        status = Path(f"/proc/self/task/{thread.native_id}/stat").read_bytes()
    except OSError:
        return True
    return status.rpartition(b") ")[2].startswith(b"S")


def _serve(jobs: SimpleQueue[_Job[object] | None]) -> None:
    try:
        while (job := jobs.get()) is not None:
            try:
                job.value = job.call()
            except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
                job.error = error
            job.done.set()
            del job
    except _Stop:
        return


def run_limited[T](
    name: str, call: Callable[[], T], limit_s: float, waiting: Callable[[], None] | None = None
) -> T:
    """Run `call` in a helper thread and pass on its outcome. Raises Late after `limit_s`."""
    limited = Limited(name, waiting)
    try:
        return limited.run(call, limit_s)
    finally:
        limited.close()


class Imports:
    """The plugins that one process is loading, as reported to the supervisor. Safe for threads.

    A plugin can wait in C code that holds the GIL. The process then can neither abandon the plugin
    nor log its name, and the watchdog kills the process. From these reports the supervisor knows
    the name, and the next launch of the process skips the plugin. While other threads can run, the
    reports are repeated, so that the watchdog leaves a slow plugin to the loader's own time limit.
    """

    def __init__(
        self, tell: Callable[..., None] = lambda **_: None, hung: Collection[str] = ()
    ) -> None:
        """`tell(**message)` sends a message to the supervisor. `hung`: the plugins to skip."""
        self._tell = tell
        self._hung = hung
        self._lock = threading.Lock()
        self._loading: list[str] = []

    def run[T](self, source: Provenance, load: Callable[[], T], limit_s: float) -> T:
        """Run `load` in a helper thread. Raises Late after `limit_s`, or if the plugin has hung."""
        if source.plugin in self._hung:
            raise Late("blocked the previous process until watchdog.timeout")
        # Built-in plugins do not hold the GIL, so a stalled machine must not cost their schemes.
        suspects = [] if source.shipped else [source.plugin]
        self._loading += suspects
        self._report()
        try:
            return run_limited(source.plugin, load, limit_s, self._report)
        finally:
            for name in suspects:
                self._loading.remove(name)
            self._report()

    def _report(self) -> None:
        with self._lock:  # so that the last message is the current one
            self._tell(loading=list(self._loading))
