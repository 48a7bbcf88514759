"""The route that shows the usage and the limits of the tenants on all members."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from zkd.server.admin.console.call import Call
from zkd.server.admin.console.values import Json

LIMITS: Final = ("requests_limit", "znodes_limit", "bytes_limit", "watches_limit")
OF_TREE: Final = ("znodes", "znodes_limit", "bytes", "bytes_limit")


def tenants(call: Call) -> Json:
    """Each tenant's usage and limits, on every member."""
    replies = call.console.reports.get("tenants")
    return {"tenants": joined(replies.answers), "silent_members": replies.silent_json()}


def joined(answers: Mapping[int, Any]) -> list[Json]:
    """Join the members' rows by tenant. Znodes and bytes are those of the leader, which enforces
    their limits. If the leader lacks the tenant, they are those of the first member that has it."""
    by_name: dict[str, dict[int, Json]] = {}
    for sid, answer in sorted(answers.items()):
        for row in answer["tenants"]:
            by_name.setdefault(row["tenant"], {})[sid] = row
    found = []
    for name, rows in sorted(by_name.items()):
        first = rows[min(rows, key=lambda sid: not answers[sid]["leads"])]
        limits = {tuple(row[limit] for limit in LIMITS) for row in rows.values()}
        found.append(
            {"tenant": name}
            | {field: first[field] for field in OF_TREE}
            | {"consistent": len(limits) == 1 and len(rows) == len(answers)}
            | {"members": [_of_member(sid, row) for sid, row in rows.items()]}
        )
    return found


def _of_member(sid: int, row: Json) -> Json:
    return {"id": sid} | {name: row[name] for name in row if name not in ("tenant", *OF_TREE)}
