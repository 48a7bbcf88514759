"""A few idle clients are weighed; the figures are not looked at here."""

from __future__ import annotations

import pytest

from tests.harness.process_tree import descendants
from tests.performance.bench import idle_memory, servers


def test_a_server_is_weighed_with_and_without_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(idle_memory, "QUIET_S", 0.0)
    with servers.running("zkd", servers.zkd_command(), {"frontends": "1"}) as contender:
        assert len(descendants(int(contender.pids))) >= 4
        assert all(weight > 1 << 20 for weight in idle_memory.weigh(contender, 50))
