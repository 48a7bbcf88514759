"""Reports to the supervisor which plugins a process is loading.

A plugin can wait in C code that holds the GIL. The process then can neither abandon the plugin nor
log its name, and the watchdog kills the process. From these reports the supervisor knows the name,
and the next launch of the process skips the plugin. While other threads can run, the reports are
repeated, so that the watchdog leaves a slow plugin to the loader's own time limit.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection
from typing import TypeVar

from zkd.plugins.guard import Late, Provenance, run_limited

T = TypeVar("T")


class Imports:
    """The plugins that one process is loading. Safe for threads."""

    def __init__(
        self, tell: Callable[..., None] = lambda **_: None, hung: Collection[str] = ()
    ) -> None:
        """`tell(**message)` sends a message to the supervisor. `hung`: the plugins to skip."""
        self._tell = tell
        self._hung = hung
        self._lock = threading.Lock()
        self._loading: list[str] = []

    def run(self, source: Provenance, load: Callable[[], T], limit_s: float) -> T:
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
