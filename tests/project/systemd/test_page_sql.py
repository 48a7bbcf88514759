"""docs/sql.md: its queries are typed."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.pages import follow_here, no_room


@pytest.mark.skipif(no_room() is not None, reason=f"{no_room()}")
def test_the_queries_print_what_the_page_shows(tmp_path: Path) -> None:
    follow_here("sql.md", tmp_path)
