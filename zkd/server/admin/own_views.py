"""This server's answers about its connections, its load and its events.

zkd/ops/local/views.py asks all members and joins their answers. Nothing here applies an ACL. All
methods block, and raise ApiError or TimeoutError.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Mapping
from dataclasses import asdict
from itertools import chain
from typing import Any, Final

from zkd.base.bus.queries import (
    ConnectedCallers,
    Departed,
    ListSessions,
    RecentRequests,
    SessionCount,
    SlowRequests,
    Statistics,
    WatchPaths,
)
from zkd.base.jute.codec import wrap_long
from zkd.config import Config
from zkd.server.admin.console import scans
from zkd.server.admin.console.cached import Cached
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.frontends import FrontEnds
from zkd.server.admin.console.monitor import Monitor
from zkd.server.admin.known_callers import KnownCallers
from zkd.server.admin.standing import Standing
from zkd.server.admin.thread_queries import ThreadQueries
from zkd.telemetry.metrics.registry import Dump, merge
from zkd.telemetry.status.connections import Connection, Paging
from zkd.telemetry.status.events import TimelineEvent, latest_events, read_events
from zkd.telemetry.status.top import top_lists

Json = dict[str, Any]

SLICE_ROWS: Final = 1000
MANY_CONNECTIONS: Final = 1000
"""A shorter list of connections is read again for each question."""
PAUSE_FACTOR: Final = 30
PAUSE_S_MAX: Final = 30.0
"""A longer list is kept for PAUSE_FACTOR times the time that it took to read, but at most this."""
METRICS_EVERY_S: Final = 2.5
EVENTS_EVERY_S: Final = 2.0
LATEST_MAX: Final = 20


class OwnViews:
    """The answers, and the recent readings that all who ask share. Each topic is the method of the
    same name."""

    def __init__(self, config: Config, queries: ThreadQueries, callers: KnownCallers) -> None:
        self._config = config
        self._callers = callers
        self._queries = queries
        self.frontends = FrontEnds(config, queries)
        self.monitor = Monitor(config, queries)
        self.standing = Standing(config, queries, self.monitor)
        self._connections = Cached(self._read_connections)
        self._connections_last_s = 0.0
        self._metrics = Cached(self._read_metrics)
        self.timeline = Cached(lambda: _readable_events(config))
        """The events of this server. They take several megabytes, so all readers share them."""

    # -- connections ---------------------------------------------------------------------------

    def session_page(self, asked: Mapping[str, Any]) -> Json:
        """A page of connections. `asked` has the fields of `Paging`."""
        paging = Paging(**{name: asked[name] for name in Paging._fields})
        matching = paging.matching(self._connections.get(self._connections_last_s))
        rows, more = paging.cut(matching)
        named = self.frontends.sessions(row["session"] for row in rows)
        return {
            "total": sum(self.frontends.ask_all(SessionCount())),
            "matching": len(matching),
            "more": more,
            "rows": [
                row | {"identities": named.get(row["session"], {}).get("identities", [])}
                for row in rows
            ],
        }

    def connections(self, asked: Mapping[str, Any]) -> Json:
        """The connections of `sessions`, or all connections if that is null. Each has only
        `fields`, if these are given, and up to `watch_paths` of the paths that it watches. The
        field `main_user` exists only on request: the one user that `zkd locks` shows. With
        `requests`, each has its recent requests. With `departed`, the answer also has the last
        clients that have left these sessions, or else any abandoned session."""
        if asked["sessions"] is None:
            rows = self._connections.get(0.0)  # a connection that is missing would count as closed
        else:
            rows = list(self.frontends.sessions(asked["sessions"]).values())
        left = self.frontends.ask_all(Departed(asked["sessions"])) if asked.get("departed") else []
        if "main_user" in asked["fields"]:
            rows = self._with_main_users(rows)
        if fields := asked["fields"]:
            rows = [{name: row.get(name) for name in fields} for row in rows]
        if most := asked["watch_paths"]:
            rows = [row | {"watch_paths": self._watched(row["session"], most)} for row in rows]
        if asked.get("requests"):
            rows = [row | {"requests": self._requests(row["session"])} for row in rows]
        return {"rows": rows, "departed": list(chain(*left))}

    def caller_table(self, _: Mapping[str, Any]) -> Json:
        """This member's table of callers. Without one front-end's callers it would mislead."""
        parts = self.frontends.ask_all(ConnectedCallers())
        if len(parts) < len(self.frontends.names):
            raise ApiError("unavailable", "one of its front-ends did not respond")
        table = self._callers.answer(chain(*parts))
        if rows := [row for row in table["rows"] if row["credential"]]:
            from zkd.ops.local.credentials import name_passwords  # imports YAML and cryptography

            name_passwords(self._config, rows)
        rules = (*sorted(self._config.enforce_auth_trial), self._config.acls_on_trial)
        return table | {"trial": " ".join(filter(None, rules))}

    def _requests(self, session: int) -> list[Json]:
        parts = self.frontends.ask_all(RecentRequests(session))
        return [request for part in parts for request in part]

    def _with_main_users(self, rows: list[Connection]) -> list[Connection]:
        query = Statistics(owners=[row["session"] for row in rows])
        answers = self._queries.wait(query, self.frontends.names).by_name.values()
        users = {
            key: user for answer in answers for key, (_, user) in answer.get("owners", {}).items()
        }
        return [row | {"main_user": users.get(row["session"], "")} for row in rows]

    def _watched(self, session: int, most: int) -> list[str]:
        parts = self.frontends.ask_all(WatchPaths(session, most))
        return [path for part in parts for path in part]

    def _read_connections(self) -> list[Connection]:
        """All connections. The front-ends serve their clients between the slices."""
        began = time.monotonic()
        by_session: dict[int, Connection] = {}
        for name in self.frontends.names:
            after = 0
            while True:
                ((rows, after),) = self.frontends.ask([name], ListSessions(after, SLICE_ROWS))
                by_session |= {row["session"]: row for row in rows}
                if not after:
                    break
        with scans.tree_file(self._config, scans.SHORT_WAIT_S) as reader:
            for session, count in scans.ephemeral_counts(reader, by_session).items():
                by_session[session] |= {"ephemerals": count, "server": self._config.my_id or 0}
        pause_s = min(PAUSE_FACTOR * (time.monotonic() - began), PAUSE_S_MAX)
        self._connections_last_s = pause_s if len(by_session) >= MANY_CONNECTIONS else 0.0
        return list(by_session.values())

    # -- load ----------------------------------------------------------------------------------

    def metrics(self) -> Dump:
        """The metrics of the whole server, at most METRICS_EVERY_S old."""
        return self._metrics.get(METRICS_EVERY_S)

    def top(self, asked: Mapping[str, Any]) -> Json:
        """The top lists with `limit` rows each, and the clients of their sessions. With `events`,
        also the latest events and slow requests."""
        metrics = self.metrics()
        lists = top_lists([metrics], asked["limit"])
        sessions = [wrap_long(int(name, 16)) for name in lists.session_names()]
        try:
            left = chain(*self.frontends.ask_all(Departed(sessions)))
            clients = [*left, *self.frontends.sessions(sessions).values()]
        except ApiError:
            clients = []
        events, slow = latest_events(self._config.data_dir) if asked["events"] else ([], [])
        return {
            "lists": asdict(lists),
            "path_depth": self._config.path_stats_max_depth,
            "connections": metrics.get("num_alive_connections"),
            "clients": [
                {name: row[name] for name in ("session", "address", "user")} for row in clients
            ],
            "events": [asdict(event) for event in events[-LATEST_MAX:]],
            "slow": [asdict(event) for event in slow[-LATEST_MAX:]],
        }

    def series(self, asked: Mapping[str, Any]) -> Json:
        """The chart samples of the last `minutes` that are later than `since_ms`."""
        samples = self.monitor.samples(asked["minutes"], asked["since_ms"])
        return {"time_ms": int(time.time() * 1000), "samples": samples}

    def slow_requests(self, _: Mapping[str, Any]) -> Json:
        """The recent slow requests of all front-ends."""
        parts = self.frontends.ask_all(SlowRequests())
        return {"requests": [request for part in parts for request in part]}

    def _read_metrics(self) -> Dump:
        answers = self._queries.wait(Statistics(["metrics", "scrape"]))
        return merge(answer.get("metrics", {}) for answer in answers.by_name.values())

    # -- events --------------------------------------------------------------------------------

    def events(self, asked: Mapping[str, Any]) -> Json:
        """The last `limit` events between `since_ms` and `until_ms`. `until_ms` and `limit` may be
        null."""
        until_ms, limit = asked["until_ms"], asked["limit"]
        events = [
            event
            for event in self.timeline.get(EVENTS_EVERY_S)
            if event.until_ms >= asked["since_ms"]
            and (until_ms is None or event.time_ms <= until_ms)
        ]
        last = events[-limit:] if limit else events
        return {
            "time_ms": int(time.time() * 1000),
            "events": [asdict(event) for event in last],
            "more": len(last) < len(events),
        }


def fullest_disk(config: Config) -> dict[str, int | None]:
    """The free and total bytes of the disk of dataDir or dataLogDir, whichever has less free."""
    try:
        disks = map(shutil.disk_usage, (config.data_dir, config.data_log_dir))
        disk = min(disks, key=lambda disk: disk.free)
    except OSError:
        return {"disk_free_bytes": None, "disk_total_bytes": None}
    return {"disk_free_bytes": disk.free, "disk_total_bytes": disk.total}


def _readable_events(config: Config) -> list[TimelineEvent]:
    """Return the server's events; none if their file cannot be read."""
    try:
        return read_events(config.data_dir)
    except OSError:
        return []
