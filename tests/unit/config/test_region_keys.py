"""The keys for regions and elections."""

from __future__ import annotations

import re

import pytest

from tests.harness.errors import raises
from zkd.config import load


def loaded(tmp_path, *lines: str):
    file = tmp_path / "zoo.cfg"
    file.write_text("\r\n".join((f"dataDir={tmp_path}", "clientPort=2181", *lines)))
    return load(file)


def test_a_server_has_the_region_that_lists_it(tmp_path) -> None:
    config = loaded(tmp_path, "region.home=1,2,3", "region.us-east_1 = 4, 5 ,60")
    found = [config.region_of(sid) for sid in (1, 5, 60, 7)]
    assert found == ["home", "us-east_1", "us-east_1", ""]


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        (["region.a=1,2", "region.b=2,3"], "conflicting_keys region.b 2 region.a"),
        (["region.east=1", "region.East=2"], "conflicting_keys region.East region.east"),
        (["region.a.b=1"], "invalid_value 'a.b'"),
        (["region.4=east"], "invalid_value region.4"),
        (["region.a=4:5:6"], "invalid_value region.a"),
    ],
)
def test_a_wrong_line_is_named(tmp_path, lines: list[str], said: str) -> None:
    with raises(*said.split(), f"zoo.cfg:{2 + len(lines)}"):
        loaded(tmp_path, *lines)


def warnings(config) -> list[str]:
    return [one.what for one in config.warnings]


@pytest.mark.parametrize(("east", "warned"), [("4,55", True), ("4,5,6", False), ("4", False)])
def test_a_mistyped_server_id_is_noticed(tmp_path, east: str, warned: bool) -> None:
    (tmp_path / "myid").write_text("1")
    roles = {1: "", 2: "", 3: "", 4: ":observer", 5: ":observer"}
    lines = [f"server.{sid}=zk{sid}:2888:3888{role}" for sid, role in roles.items()]
    config = loaded(tmp_path, "initLimit=5", "syncLimit=5", *lines, f"region.east={east}")
    found = [one for one in warnings(config) if "region" in one]
    assert len(found) == warned
    assert all(re.match(r"region\.east: server 55 .*observer 5 ", one) for one in found)


@pytest.mark.parametrize(
    ("line", "means"),
    [
        ("election.wait=4000", "4000s"),
        ("heartbeat.timeout=1", "1ms"),
        ("observer.maxStaleness=300000", "5000m"),
        ("election.wait=4", None),
        ("election.wait=4000s", None),
        ("heartbeat.timeout=0", None),
        ("heartbeat.timeout=3000", None),
        ("observer.maxStaleness=300", None),
    ],
)
def test_a_duration_in_the_wrong_unit_is_noticed(tmp_path, line: str, means: str | None) -> None:
    found = [one for one in warnings(loaded(tmp_path, line)) if line in one]
    assert [f" {means}" in one for one in found] == [True] * bool(means)
