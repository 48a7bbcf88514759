"""The pages in which an operator looks something up, typed in a plain shell."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.machine import ROOT
from tests.project.systemd.pages import Step, follow_here, no_room, steps

pytestmark = pytest.mark.skipif(no_room() is not None, reason=f"{no_room()}")


@pytest.mark.parametrize(
    "name",
    [
        "configuration.md",
        "admin.md",
        "tls.md",
        "sasl.md",
        "security.md",
        "metrics.md",
        "logs.md",
    ],
)
def test_page(name: str, tmp_path: Path) -> None:
    user = "; id zkd || useradd --system zkd" if name == "tls.md" else ""
    follow_here(name, tmp_path, before=f"mkdir -p /etc/zkd{user}")


def test_change_stream(tmp_path: Path) -> None:
    """The first stream of a server begins a moment after the server serves, and reports what came
    before as a gap. A reader of the page types more slowly than that."""
    chosen = list(steps(ROOT / "docs" / "change-stream.md"))
    write = next(at for at, step in enumerate(chosen) if step.command.startswith("zkd shell"))
    begun = Step(chosen[write].line, "curl -sN --max-time 1 localhost:8080/changes", ["retry: ..."])
    chosen.insert(write, begun)
    follow_here("change-stream.md", tmp_path, chosen=chosen)
