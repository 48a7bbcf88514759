"""docs/sql.md: its queries are typed, and its tables are those of the views."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.systemd.machine import ROOT
from tests.systemd.pages import follow_here, no_room
from zkd.sql.execution import all_views


def tables() -> str:
    """The views as the page has them."""
    lines = []
    for view in all_views():
        lines += [f"### {view.name}", "", view.meaning, "", "| column | type | meaning |"]
        lines.append("|---|---|---|")
        lines += [f"| `{one.name}` | {one.type.lower()} | {one.meaning} |" for one in view.columns]
        lines.append("")
    return "\n".join(lines)


def test_the_page_has_every_column() -> None:
    assert tables() in (ROOT / "docs" / "sql.md").read_text()


@pytest.mark.skipif(no_room() is not None, reason=f"{no_room()}")
def test_the_queries_print_what_the_page_shows(tmp_path: Path) -> None:
    follow_here("sql.md", tmp_path)
