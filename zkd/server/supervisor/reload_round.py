"""A reload that waits for the answers of the processes whose plugins can reload or check settings.

The supervisor imports no plugin, so only these processes can judge `plugin.*` keys
(zkd/plugins/running.py).
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import Any, Final

from zkd.base.errors import OperatorError
from zkd.config import Config, differences
from zkd.config.reloading import OUTDATED, RELOADED, plugin_keys, with_keys_of
from zkd.server.supervisor.workers import Worker

ANSWERS_WITHIN_S: Final = 25.0
"""Less than the time for which `zkd reload` waits."""
KEYS_BYTES_MAX: Final = 60_000
"""The keys must fit in one packet of the control channel."""


class ReloadRound:
    """One reload, from the reading of the file until its outcome is known."""

    def __init__(
        self, number: int, old: Config, new: Config, workers: Iterable[Worker], now: float
    ) -> None:
        """Raises OperatorError if the keys cannot be sent to the processes."""
        self.number = number
        self.changed, self._fixed = differences(old, new)
        self.asked = [worker for worker in workers if worker.pid and worker.reloads_plugins]
        self.offered = plugin_keys(new.raw)
        self.refusal: OperatorError | None = None
        self._before = plugin_keys(old.raw)
        self._waiting = {worker.name: worker.launch for worker in self.asked}
        self._outcomes: dict[str, set[str]] = {}
        self._deadline = now + ANSWERS_WITHIN_S
        if self.asked and len(json.dumps([self.offered, self._before])) > KEYS_BYTES_MAX:
            what = f"the plugin.* keys are too large for a reload ({KEYS_BYTES_MAX // 2} bytes)"
            raise OperatorError(what, mend="restart the server")

    def hear(self, worker: Worker, message: Mapping[str, Any]) -> None:
        """Take the answer of a process."""
        if message["plugins_answer"] != self.number:
            return
        self._waiting.pop(worker.name, None)
        for plugin, outcome in message["outcomes"].items():
            self._outcomes.setdefault(plugin, set()).add(outcome)
        if "refusal" in message:
            self.refusal = self.refusal or OperatorError(**message["refusal"])

    def is_over(self, now: float) -> bool:
        """Return whether the outcome is known. A process that has ended is not waited for."""
        waiting = [one.name for one in self.asked if self._waiting.get(one.name) == one.launch]
        if waiting and now > self._deadline and self.refusal is None:
            what = f"the plugins of {waiting[0]} did not reload within {ANSWERS_WITHIN_S:.0f} s"
            self.refusal = OperatorError(what, mend="see the server's log, and reload again")
        return not waiting or now > self._deadline

    @property
    def in_force(self) -> dict[str, str]:
        """The `plugin.*` keys after the reload: the new keys of plugins that all have reloaded."""
        keys = self._before
        for plugin, outcomes in self._outcomes.items():
            if outcomes == {RELOADED} and self.refusal is None:
                keys = with_keys_of(plugin, keys, self.offered)
        return keys

    @property
    def changed_keys(self) -> tuple[str, ...]:
        """The keys whose new values are in force."""
        before, after = self._before, self.in_force
        ours = sorted(key for key in {*before, *after} if before.get(key) != after.get(key))
        return (*self.changed.keys, *ours)

    @property
    def needs_restart(self) -> tuple[str, ...]:
        """The keys whose new values are not in force."""
        is_outdated = any(OUTDATED in outcomes for outcomes in self._outcomes.values())
        is_whole = self.in_force == self.offered and not is_outdated
        keys = dict.fromkeys((*self._fixed, *["plugin.*"] * is_outdated))
        return tuple(key for key in keys if not (key == "plugin.*" and is_whole))
