"""The tables of docs/development/requests.md, made from the recorded mixes.

`python -m tests.compatibility.applications.mix_table` rewrites them.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from tests.runner import markdown

PAGE = Path(__file__).parents[3] / "docs" / "development" / "requests.md"
NAMES = {
    "kafka": "Kafka", "solr": "Solr", "hbase": "HBase", "bookkeeper": "BookKeeper",
    "helix": "Helix", "hadoop": "Hadoop", "patroni": "Patroni",
}  # fmt: skip
GROUPS = {
    "getData": ("get_data",),
    "exists": ("exists",),
    "getChildren": ("get_children", "get_children2"),
    "create": ("create", "create2", "create_container", "create_ttl"),
    "setData": ("set_data",),
    "delete": ("delete",),
    "multi": ("multi",),
}


def column(mix: Mapping[str, Any]) -> dict[str, str]:
    """The cells of one application by the titles of their rows."""
    operations = {op: one for op, one in mix["operations"].items() if op != "ping"}
    every = list(operations.values())
    total = sum(one["count"] for one in every)

    def share(count: int) -> str:
        return "-" if not count else "<1%" if 200 * count <= total else f"{count / total:.0%}"

    def largest(key: str, among: list[Any]) -> str:
        return f"{max((one[key]['p100'] for one in among if key in one), default=0):,}"

    def spread(found: Mapping[str, int] | None) -> str:
        return f"{found['p50']:,} / {found['p100']:,}" if found else "-"

    counts = {
        title: sum(operations[op]["count"] for op in ops if op in operations)
        for title, ops in GROUPS.items()
    }
    counts["other operations"] = total - sum(counts.values())
    counts["answered with an error"] = sum(sum(one.get("errors", {}).values()) for one in every)
    return {
        "requests": f"{total:,}",
        **{title: share(count) for title, count in counts.items()},
        "watches set": f"{sum(one.get('watches', 0) for one in every):,}",
        "events delivered": f"{sum(mix['events'].values()):,}",
        "parts of a multi": spread(operations.get("multi", {}).get("parts")),
        "bytes of data read": spread(operations.get("get_data", {}).get("data_bytes")),
        "largest request, bytes": largest("request_bytes", every),
        "largest reply, bytes": largest("reply_bytes", every),
        "most children listed": largest("children", every),
        "in flight on a connection": spread(mix["in_flight"]),
        "sessions": f"{mix['sessions']:,}",
        "most connections at once": f"{mix['connections_at_once']:,}",
    }


def page() -> str:
    """The page with the present table in place of the old one, which ends it."""
    files = {title: Path(__file__).parent / name / "mix.json" for name, title in NAMES.items()}
    columns = {
        title: column(json.loads(file.read_text()))
        for title, file in files.items()
        if file.exists()
    }
    titles = next(iter(columns.values()))
    rows = [[title, *(cells[title] for cells in columns.values())] for title in titles]
    text = PAGE.read_text().partition("\n|")[0]
    return f"{text}\n{markdown(['Measure', *columns], rows)}\n"


if __name__ == "__main__":
    PAGE.write_text(page())
