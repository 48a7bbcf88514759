"""The parts of a few lone requests; how long they take is not looked at here."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.performance.bench import parts, servers
from tests.performance.bench.generator import Case


def test_the_medians_of_the_parts() -> None:
    lines = ['{"a": 1, "b": 5}', '{"a": 3}', '{"a": 2}']
    assert parts.medians(lines) == {"a": 2, "b": 5}


@pytest.mark.slow("repetitions")
def test_a_server_notes_the_parts_of_its_writes_and_cold_reads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "parts"
    monkeypatch.setenv(parts.FILE, str(file))
    command = [sys.executable, "-m", "tests.performance.bench.parts", parts.SERVE]
    settings = {"frontends": "1", "slow.request.ms": "0", "cache.bytes": "8MB"}
    with servers.running("zkd", command, settings) as server:
        written, found = parts.measure(server, Case("set", 1), 1.0, file)
        assert {"prep_ms", "fsync_ms", "apply_ms"} <= found.keys()
        column = parts.of_write(written, found)
        read, found = parts.measure(server, Case("get", 1, size=500, keys=40_000), 1.0, file)
    assert found[parts.ROW] < read.p50_us
    both = parts.table({"set": column, "get": parts.of_read(written, read, found)})
    assert f"| together | {written.p50_us:.0f} | {read.p50_us:.0f} |" in both
