"""What network and data ask of tickTime, initLimit and syncLimit."""

from __future__ import annotations

import json
import socket
from pathlib import Path

import pytest

from tests.harness.errors import assert_facts
from zkd import cli
from zkd.config.advice import Measured, Times, needed


@pytest.mark.parametrize(
    ("round_trip_ms", "tree_bytes", "tick_ms", "times"),
    [
        (0.2, 0, 2000, Times(100, 2, 2)),
        (0.2, 1_000_000_000, 2000, Times(100, 102, 2)),
        (80.0, 0, 500, Times(800, 4, 4)),
        (300.0, 50_000_000, 3000, Times(3000, 5, 2)),
    ],
)
def test_times_that_fit(round_trip_ms: float, tree_bytes: int, tick_ms: int, times: Times) -> None:
    measured = Measured({2: round_trip_ms, 3: None, 4: 0.1}, tree_bytes)
    assert needed(measured, tick_ms) == times


def test_check_measures_and_names_what_is_short(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "myid").write_text("1")
    (tmp_path / "tree-1.db").touch()
    with (tmp_path / "tree-2.db").open("wb") as tree:
        tree.truncate(300_000_000)
    with socket.create_server(("127.0.0.1", 0)) as there, socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))  # nobody listens: it is refused
        ports = there.getsockname()[1], taken.getsockname()[1]
        lines = [
            *(f"dataDir={tmp_path}", "clientPort=2181"),
            *("tickTime=2000", "initLimit=10", "syncLimit=5"),
            "server.1=127.0.0.1:2888:3888",
            *(f"server.{n}=127.0.0.1:2888:{port}" for n, port in zip((2, 3), ports, strict=True)),
        ]
        file = tmp_path / "zoo.cfg"
        file.write_text("\n".join(lines))
        assert cli.main(["config", "check", str(file), "--measure", "--json"]) == 0
    told = json.loads(capsys.readouterr().out)
    found = {one["key"]: one for one in told["findings"] if one["level"] != "danger"}
    assert_facts(
        found["tickTime"]["what"], "300 MB", "tickTime=2000", "initLimit=32", "syncLimit=2"
    )
    assert found["initLimit"]["mend"] == "initLimit=32"
    assert found["server.3"]["code"] == "unreachable"
    assert "syncLimit" not in found
    assert "server.2" not in found
