"""The table of results."""

from __future__ import annotations

from pathlib import Path

from tests.faults.nemesis.results import EpisodeResult, Result, read, table


def test_the_table_is_made_from_the_appended_runs(tmp_path: Path) -> None:
    kills = [EpisodeResult(1, ["kill"], seconds, 1.0) for seconds in (0.1, 0.2, 0.9)]
    several = EpisodeResult(2, ["kill", "loss", "loss", "move-leader"], 5.0, None, violations=1)
    runs = [
        Result("zkd", 1, "ZZZ", kills, writes=1000, seconds=60),
        Result("zkd", 2, "ZZA", [several], ["recovery: late"], writes=500, seconds=60),
        Result("apache", 1, "AAA", [EpisodeResult(1, ["kill"], 2.0, 3.0)], writes=7, seconds=60),
        Result("apache", 9, "AAA", [EpisodeResult(1, ["kill"], 9.0, 9.0)]),
    ]
    for run in runs:
        run.append_to(tmp_path / "results.jsonl")
    assert read(tmp_path / "results.jsonl") == runs
    assert set(table(runs).splitlines()) >= {
        "| A member is killed | 4 | 1 failed | 0.20 | 0.90 | 1 | passed | 2.00 | 2.00 |",
        "| Packets are lost | 2 | 1 failed | never occurred alone |  | 0 |  |  |  |",
        "| The leader is moved | 1 | 1 failed | never occurred alone |  | left out |  |  |  |",
        "- zkd: 2 runs in 2 minutes, 7 faults, 1,500 acknowledged writes, 1 violations (seeds 2). "
        "All members served again within 1.0 s of a fault's end.",
        "- When several faults overlapped, writes stopped for up to 5.0 s, "
        "including the time that the faults lasted.",
    }
    assert table(runs[:1]).splitlines()[2:4] == [
        "| A member is killed | 3 | passed | 0.20 | 0.90 |",
        "",
    ]
    assert "Apache" not in table(runs[:1])
