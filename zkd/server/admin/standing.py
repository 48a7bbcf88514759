"""The reports that this server gives and gets for the verdict on its ensemble, and the verdict as a
metric.

The other members are asked only while a scraper or a console wants the verdict, and at most once in
OTHERS_EVERY_S. However many members ask this server, it reads its processes once in OWN_EVERY_S.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from zkd.base.bus.queries import AskMembers, Reply, Statistics
from zkd.config import Config
from zkd.ops.ensemble.reports import QUESTION, of_replies, of_symptoms
from zkd.ops.ensemble.verdict import Verdict, judge
from zkd.ops.local.members import Replies, ask_others
from zkd.ops.local.symptoms import read_symptoms
from zkd.plugins.api import MetricFamily
from zkd.server.admin.console.cached import STALE_S, Cached, Refreshed
from zkd.server.admin.console.monitor import Monitor
from zkd.server.admin.shared_settings import SharedSettings
from zkd.server.admin.thread_queries import ThreadQueries
from zkd.telemetry.metrics.registry import merge
from zkd.telemetry.status.answers import Gathered
from zkd.telemetry.status.events import latest_events
from zkd.telemetry.status.problems import Symptoms

OWN_EVERY_S: Final = 1.0
OTHERS_EVERY_S: Final = 2.0
SCRAPE_STALE_S: Final = 20.0
"""Covers Prometheus's usual interval of 15 s, so that a slow member does not delay scrapes."""
ENDED_FOR_S: Final = 300.0
"""How long a problem that has ended is exported as 0, because StatsD keeps a gauge's last value."""
METRIC: Final = "zkd_problem"
LABELS: Final = ("member", "code", "severity", "own")


class Standing:
    """This server's symptoms, and the other members' replies. Any thread but the main thread may
    call its methods, which block."""

    def __init__(self, config: Config, queries: ThreadQueries, monitor: Monitor) -> None:
        self._config = config
        self._queries = queries
        self._monitor = monitor
        self._own = Cached(self._read_own)
        self.settings = SharedSettings(config)
        self._others = Refreshed(self._ask_others)
        self._lock = threading.Lock()
        self._exported: dict[str, float] = {}
        """When each sample of the metric was last 1."""

    def own(self) -> tuple[Gathered, Symptoms]:
        """Return the answers of this server's processes, and their symptoms without secrets."""
        return self._own.get(OWN_EVERY_S)

    def others(self, stale_s: float = STALE_S) -> Replies:
        """Return the other members' replies to `QUESTION`, and this server's time."""
        return self._others.get(OTHERS_EVERY_S, stale_s) if self._config.distributed else Replies()

    def metric(self, answers: Mapping[str, Any]) -> list[MetricFamily]:
        """Return the verdict as a metric, if it has a sample. `answers` has the statistics and the
        metrics of this server's processes."""
        config = self._config
        own_id = config.my_id if config.distributed else None
        seen = self._symptoms(answers)[1]
        reports = [replace(of_symptoms(own_id, seen), settings=self.settings.read(seen))]
        others = of_replies(self.others(SCRAPE_STALE_S))
        reports += (one for sid, one in others.items() if sid != own_id)
        present, now = samples_of(judge(reports, config.membership), own_id), time.monotonic()
        with self._lock:
            recent = {key: at for key, at in self._exported.items() if now - at < ENDED_FOR_S}
            self._exported = recent | dict.fromkeys(present, now)
            samples = {key: int(key in present) for key in sorted(self._exported)}
        about = "1 for each problem in the verdict on the ensemble"
        family = MetricFamily(METRIC, "gauge", about, "problem", samples, True, label_parts=LABELS)
        return [family] if samples else []

    def _read_own(self) -> tuple[Gathered, Symptoms]:
        return self._symptoms(self._queries.wait(Statistics(["metrics"])).by_name)

    def _symptoms(self, answers: Mapping[str, Any]) -> tuple[Gathered, Symptoms]:
        state, data_dir = Gathered.of(answers, self._config.frontends), self._config.data_dir
        metrics = merge(answer.get("metrics", {}) for answer in answers.values())
        seen = read_symptoms(state, metrics, latest_events(data_dir)[0], data_dir)
        return state, replace(seen, rates=self._monitor.rates())

    def _ask_others(self) -> Replies:
        own_id = self._config.my_id or 0
        replies = ask_others(
            self._ask_peer, *QUESTION, self._config.membership.servers.keys() - {own_id}
        )
        own: dict[str, Any] = {
            "time_ms": int(time.time() * 1000),
            "role": None,
            "serving": None,
            "problems": [],
        }
        return replace(replies, own_id=own_id, answers={own_id: own} | replies.answers)

    def _ask_peer(self, query: AskMembers) -> Reply | None:
        return self._queries.wait(query, ["peer"]).by_name.get("peer")


def samples_of(verdict: Verdict, own_id: int | None) -> set[str]:
    """Return the values of LABELS for each member and code, joined as `MetricFamily` needs them.
    `member` is empty for a standalone server, and for a problem of the whole ensemble."""
    members = {one.id for one in verdict.members}
    worst: dict[tuple[int | None, str], str] = {}
    for problem in verdict.found:
        sid = problem.member if problem.member in members else problem.reporter
        worst.setdefault((sid, problem.code), problem.severity)
    return {
        f"{'' if sid is None else sid}:{code}:{severity}:{str(sid == own_id).lower()}"
        for (sid, code), severity in worst.items()
    }
