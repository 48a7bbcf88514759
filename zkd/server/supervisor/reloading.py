"""Reloads of the configuration.

The supervisor imports no plugin, so it sends the new `plugin.*` keys to the children that run
plugins, and awaits their answers without blocking. If a child reports an error, nothing changes.
Otherwise zkd's own keys take effect, as do the keys of each plugin that every child has reloaded.
Finally all children receive the resulting `plugin.*` keys, which undoes a partial reload.
"""

from __future__ import annotations

import base64
import contextlib
import json
import pickle
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from zkd.base.errors import OperatorError
from zkd.config import Config, Finding
from zkd.config.reloading import (
    OUTDATED,
    RELOADABLE,
    RELOADED,
    plugin_keys,
    reloadable_now,
    take_plugin_keys,
    take_texts,
    with_keys_of,
)
from zkd.config.trial_rules import TrialRules
from zkd.plugins import loader
from zkd.server.supervisor.systemd import Systemd
from zkd.server.supervisor.workers import Worker, send_to_all
from zkd.telemetry import logs
from zkd.telemetry.logs.format import conceal

ANSWERS_WITHIN_S: Final = 25.0
"""The seconds that children have to reload their plugins. Keep it below `zkd reload`'s timeout."""
KEYS_BYTES_MAX: Final = 60_000
"""The most JSON bytes of old plus new `plugin.*` keys; they go to a child in one packet."""


class ReloadRound:
    """One reload, from the reading of the file until its outcome is known."""

    def __init__(
        self,
        number: int,
        old: Config,
        new: Config,
        workers: Iterable[Worker],
        now: float,
        schemes: Sequence[str] = (),
    ) -> None:
        """Compare the configurations. Raises OperatorError if the `plugin.*` keys are too large,
        if a required scheme is not among `schemes`, or if a file on trial is invalid."""
        self.number = number
        self.new = new
        self.changed, self._fixed = reloadable_now(old, new, schemes)
        self.trials = TrialRules(new)
        self.asked = [worker for worker in workers if worker.pid and worker.reloads_plugins]
        self.offered = plugin_keys(new.raw)
        self.refusal: OperatorError | None = None
        self._before = plugin_keys(old.raw)
        self._waiting = {worker.name: worker.launch for worker in self.asked}
        self._outcomes: dict[str, set[str]] = {}
        self._deadline = now + ANSWERS_WITHIN_S
        if self.asked and len(json.dumps([self.offered, self._before])) > KEYS_BYTES_MAX:
            what = f"the plugin.* keys are too large for a reload ({KEYS_BYTES_MAX // 2} bytes)"
            raise OperatorError(what, mend="restart the server", code="too_large")

    def hear(self, worker: Worker, message: Mapping[str, Any]) -> None:
        """Record a child's answer: whether its plugins have accepted their new settings."""
        if message["plugins_answer"] != self.number:
            return
        self._waiting.pop(worker.name, None)
        for plugin, outcome in message["outcomes"].items():
            self._outcomes.setdefault(plugin, set()).add(outcome)
        if "refusal" in message:
            self.refusal = self.refusal or OperatorError(**message["refusal"])

    def is_over(self, now: float) -> bool:
        """Return whether all running children have answered, or the reload has timed out."""
        waiting = [
            worker.name for worker in self.asked if self._waiting.get(worker.name) == worker.launch
        ]
        if waiting and now > self._deadline and self.refusal is None:
            what = f"the plugins of {waiting[0]} did not reload within {ANSWERS_WITHIN_S:.0f} s"
            self.refusal = OperatorError(
                what, mend="see the server's log, and reload again", code="timeout"
            )
        return not waiting or now > self._deadline

    @property
    def in_force(self) -> dict[str, str]:
        """The `plugin.*` keys after the reload: new for a plugin only if every child took them."""
        keys = self._before
        for plugin, outcomes in self._outcomes.items():
            if outcomes == {RELOADED} and self.refusal is None:
                keys = with_keys_of(plugin, keys, self.offered)
        return keys

    @property
    def changed_keys(self) -> tuple[str, ...]:
        """The configuration keys that this reload has changed."""
        before, after = self._before, self.in_force
        ours = sorted(key for key in {*before, *after} if before.get(key) != after.get(key))
        return (*self.changed.keys, *ours)

    @property
    def needs_restart(self) -> tuple[str, ...]:
        """The changed configuration keys that take effect only after a restart."""
        is_outdated = any(OUTDATED in outcomes for outcomes in self._outcomes.values())
        is_whole = self.in_force == self.offered and not is_outdated
        keys = dict.fromkeys((*self._fixed, *["plugin.*"] * is_outdated))
        return tuple(key for key in keys if not (key == "plugin.*" and is_whole))


class Reloader:
    """Runs reloads of the configuration one at a time, and updates `config` in place on success."""

    def __init__(
        self,
        config: Config,
        read_again: Callable[[], Config],
        workers: list[Worker],
        systemd: Systemd,
        log: logs.Log,
        publish: Callable[[], None],
    ) -> None:
        """`publish` makes new settings known to commands, before the reload is reported.
        Raises OperatorError if a file on trial is invalid."""
        self._publish = publish
        self._config = config
        self._read_again = read_again
        self._workers = workers
        self._systemd = systemd
        self._log = log
        self.wanted = False
        """Whether SIGHUP has requested a reload that has not begun yet."""
        self.refused = False
        """Whether the last reload was refused."""
        self.schemes: Sequence[str] = ()
        """The auth schemes that the front-ends have reported."""
        self._count = 0
        self._round: ReloadRound | None = None
        """The reload in progress, which waits for the answers of the children's plugins."""
        self._trials: dict[str, object] = {}
        rules = TrialRules(config)
        config.take(rules.summary())
        self._log_trials(rules)

    def _log_trials(self, rules: TrialRules) -> None:
        before, self._trials = self._trials, rules.by_key()
        for key in {**before, **self._trials}:
            if key not in self._trials:
                self._log.info("trial.ended", key=key)
            elif self._trials[key] != before.get(key):
                self._log.info("trial.began", key=key, value=self._config.raw.get(key, ""))

    def hear(self, worker: Worker, message: Mapping[str, Any]) -> None:
        """Record a child's answer: whether its plugins have accepted their new settings."""
        if self._round is not None:
            self._round.hear(worker, message)

    def advance(self) -> None:
        """Finish the current reload if its outcome is known, and begin a requested one."""
        self._end()
        if self.wanted and self._round is None:
            self._begin()
            self._end()

    def _begin(self) -> None:
        """Reread the configuration, reopen the log, and send children the new `plugin.*` keys."""
        self.wanted = False
        self._count += 1
        try:
            new = self._read_again()
            conceal(new.raw)
            started = ReloadRound(
                self._count, self._config, new, self._workers, time.monotonic(), self.schemes
            )
            logs.setup(new.log_config, "supervisor", server=self._config.name)
        except OperatorError as e:
            self._refuse(e)
            return
        log_findings(self._log, loader.unclaimed(new.raw))
        self._round = started
        for worker in started.asked:
            worker.send(plugins_offer=started.number, keys=started.offered)

    def _end(self) -> None:
        """Once all children have answered, apply the new configuration, unless a plugin refused."""
        ended = self._round
        if ended is None or not ended.is_over(time.monotonic()):
            return
        self._round = None
        if ended.asked:
            take_plugin_keys(self._config, ended.in_force)
            send_to_all(self._workers, plugins_in_force=ended.in_force)
        if ended.refusal is not None:
            with contextlib.suppress(OperatorError):
                logs.setup(self._config.log_config, "supervisor", server=self._config.name)
            self._refuse(ended.refusal)
            return
        values = {**ended.changed.values, **ended.trials.summary()}
        self._config.take(values)
        take_texts(self._config, ended.new, RELOADABLE.difference(ended.needs_restart))
        self._publish()
        send_to_all(self._workers, reload=base64.b64encode(pickle.dumps(values)).decode())
        self._log_trials(ended.trials)
        self._log.info("reload.done", changed=ended.changed_keys)
        if ended.needs_restart:
            self._log.warning("reload.needs_restart", keys=ended.needs_restart)
        self._set_refused(False)
        self._answer(changed=ended.changed_keys, needs_restart=ended.needs_restart)

    def _refuse(self, e: OperatorError) -> None:
        self._log.error("reload.refused", **e.fields())
        self._set_refused(True)
        self._answer(refused=e.fields())

    def _answer(self, **result: object) -> None:
        if not self.wanted:  # otherwise `zkd reload` waits for the next outcome
            self._systemd.reloaded(**result)

    def _set_refused(self, refused: bool) -> None:
        self.refused = refused
        send_to_all(self._workers, reload_refused=refused)


def log_findings(log: logs.Log, findings: Iterable[Finding]) -> None:
    """Log the findings about a configuration, each at its level."""
    for finding in findings:
        write = log.warning if finding.level == "warning" else log.info
        write("config.finding", **finding.fields())
