"""The routes that show the load: charts, top lists, slow requests."""

from __future__ import annotations

import time
from collections.abc import Iterable
from operator import itemgetter
from typing import Final

from zkd.base.jute.codec import long_at
from zkd.base.jute.names import op_name
from zkd.ops.local import views
from zkd.server.admin.console.call import TIME_MAX, Call, chosen_members, member_fields
from zkd.server.admin.console.samples import DAY_MINUTES, RECENT_MINUTES
from zkd.server.admin.console.values import Json
from zkd.telemetry.status.top import TopRow
from zkd.tree.stat import CZXID

ROWS_MAX: Final = 20
SLOW_MAX: Final = 100
SUBTREES_EVERY_S: Final = 60.0
SMALL_TREE: Final = 10_000
"""The subtrees of a tree with fewer znodes are measured again after SMALL_EVERY_S."""
SMALL_EVERY_S: Final = 3.0


def series(call: Call) -> Json:
    """The chart samples of the last minutes, or the peaks of each minute for up to a day."""
    since_ms = call.number("since_ms", 0, 0, TIME_MAX)
    minutes = call.number("minutes", RECENT_MINUTES, 1, DAY_MINUTES)
    members, replies = views.series(chosen_members(call), minutes, since_ms)
    return {
        "time_ms": int(time.time() * 1000),
        "samples": replies.answers.get(replies.own_id, {}).get("samples", []),
        "other_members": [member for member in members if member["id"] != replies.own_id],
        **member_fields(call, replies),
    }


def top(call: Call) -> Json:
    """The busiest and the most watched paths, the largest subtrees, the busiest clients."""
    console, load = call.console, views.load(chosen_members(call), ROWS_MAX)
    lists = load.lists
    period_ms = (call.config.path_stats_slot_capacity + 1) * call.config.path_stats_slot_duration
    used = (row.name for row in (*lists.reads, *lists.writes, *lists.costly_paths))
    visible = call.visible(used, since_ms=int(time.time() * 1000) - period_ms)
    watched = call.visible(row.name for row in lists.watches)
    is_small = console.site.views.metrics().get("znode_count", SMALL_TREE) < SMALL_TREE
    sizes = console.subtrees.get(SMALL_EVERY_S if is_small else SUBTREES_EVERY_S)
    subtrees = [
        {"path": path} | sizes[path][1].fields(call.caller)
        for path, node in console.frontends.znodes(call.visible(sizes, readable=True)).items()
        if long_at(node.stat, CZXID) == sizes[path][0]
    ]
    subtrees.sort(key=itemgetter("znodes", "bytes", "path"), reverse=True)
    hidden = (row.per_second for row in lists.costly_paths if row.name not in visible)

    def paths(rows: Iterable[TopRow]) -> list[Json]:
        shown = (row for row in rows if row.name in visible)
        return [{"path": row.name, "subtree": row.subtree, **_counted(row)} for row in shown]

    def client(session: str) -> Json:
        known = load.clients.get(session, {})
        return {"session": session, "address": known.get("address"), "user": known.get("user")}

    return {
        "read_paths": paths(lists.reads),
        "written_paths": paths(lists.writes),
        "watched_paths": [
            {"path": row.name, "watches": row.count, "servers": row.servers}
            for row in lists.watches
            if row.name in watched
        ],
        "subtrees": subtrees[:ROWS_MAX],
        "clients": [client(row.name) | _counted(row) for row in lists.sessions],
        "users": [{"user": row.name, **_counted(row)} for row in lists.users],
        "costly_paths": paths(lists.costly_paths),
        "unlisted_paths_per_s": sum(hidden),
        "costly_clients": [
            {
                **client(row.name),
                "per_s": row.cost,
                "operations_per_s": row.operations,
                "bytes_per_s": row.bytes,
                "watch_events_per_s": row.watch_events,
                "servers": row.servers,
            }
            for row in lists.costly_sessions
        ],
        **member_fields(call, load.replies),
    }


def _counted(row: TopRow) -> Json:
    return {"per_s": row.per_second, "count": row.count, "servers": row.servers}


def slow(call: Call) -> Json:
    """The recent slow requests, the newest first."""
    requests, replies = views.slow_requests(chosen_members(call), SLOW_MAX)
    since_ms = min((int(request["time_ms"] - request["ms"]) for request in requests), default=0)
    visible = call.visible((request["path"] for request in requests), since_ms=since_ms)
    threshold = call.config.slow_request
    return {
        "threshold_ms": threshold if threshold >= 0 else None,
        "requests": [
            {
                **{key: request[key] for key in ("time_ms", "ms", "client", "session", "server")},
                "op": str(request["op"]),
                "operation": op_name(str(request["op"])),
                "path": request["path"] if request["path"] in visible else None,
                "hops": [
                    {"name": name.removesuffix("_ms"), "ms": ms}
                    for name, ms in request["hops"].items()
                ],
            }
            for request in requests
        ],
        **member_fields(call, replies),
    }
