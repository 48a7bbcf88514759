"""The background thread of an exporter that pushes metrics periodically."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from typing import Final

from zkd.base.system.flag import Flag

LOG = logging.getLogger("zkd.metrics")
REASONS_MAX: Final = 5
"""A reason that has a number or a time in it may be new at every push."""


class PushThread:
    """A thread that calls `push` every `interval_s` seconds until `stop`.

    `push` may block or raise an exception. Among consecutive failures, each new reason is logged,
    up to REASONS_MAX. The next success is logged too.
    """

    def __init__(self, name: str, interval_s: float, push: Callable[[], None]) -> None:
        self._name = name
        self._interval_s = interval_s
        self._push = push
        self._stopping = Flag()
        self._thread = threading.Thread(target=self._run, name=f"push {name}", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Stop the thread, or abandon it if `push` blocks for more than a second."""
        self._stopping.set()
        self._thread.join(1.0)

    def _run(self) -> None:
        reasons: set[int] = set()
        while not self._stopping.wait(self._interval_s):
            try:
                self._push()
            except Exception as error:  # noqa: BLE001  a plugin call
                if len(reasons) < REASONS_MAX and (reason := hash(str(error))) not in reasons:
                    reasons.add(reason)
                    LOG.warning("%s: metrics cannot be sent: %s", self._name, error)
                continue
            if reasons:
                LOG.warning("%s: metrics are being sent again", self._name)
            reasons.clear()
