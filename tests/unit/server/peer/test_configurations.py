"""A member keeps what its ensemble has agreed on, and begins with that again."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from zkd import config
from zkd.config.servers import Membership, parse_membership
from zkd.server.peer.member.persistence.configurations import Configurations
from zkd.telemetry import logs

TEXT = "server.1=a:2888:3888\nserver.2=b:2888:3888\nserver.3=c:2888:3888\nversion={:x}"


def agreed(version: int) -> Membership:
    return parse_membership(TEXT.format(version))


@pytest.fixture(name="zoo")
def _zoo(tmp_path: Path) -> Path:
    data = tmp_path / "data"
    data.mkdir()
    (data / "myid").write_text("1\n")
    path = tmp_path / "zoo.cfg"
    lines = f"dataDir={data}\nclientPort=2181\ninitLimit=5\nsyncLimit=5\nreconfigEnabled=true\n"
    path.write_text(lines + TEXT.rpartition("\n")[0] + "\n")
    return path


def begin(zoo: Path, **more: Any) -> Configurations:
    """As the server does at its start."""
    return Configurations(config.load(zoo, more), logs.get("peer"))


def test_the_last_configuration_counts_at_the_next_start(zoo: Path) -> None:
    first = begin(zoo)
    assert (first.committed, first.seen) == (agreed(0), None)
    first.activate(agreed(7))
    first.saw(agreed(9))
    again = begin(zoo)
    assert (again.committed, again.seen) == (agreed(7), agreed(9))
    again.activate(agreed(9))
    last = begin(zoo)
    assert (last.committed, last.seen) == (agreed(9), None)
    assert zoo.with_name("zoo.cfg.dynamic.9").exists()


def test_a_proposed_configuration_outlasts_the_activation_of_an_earlier_one(zoo: Path) -> None:
    """The core repeats an activation at the end of a step, which may have brought the next one."""
    first = begin(zoo)
    first.activate(agreed(7))
    first.saw(agreed(9))
    first.activate(agreed(7))
    assert begin(zoo).seen == agreed(9)


def test_a_server_that_may_not_write_its_files_remembers_all_the_same(zoo: Path) -> None:
    before = zoo.read_text()
    zoo.with_name(".zoo.cfg.dynamic.7.new").mkdir()  # stands for any failure to write
    begin(zoo).activate(agreed(7))
    assert zoo.read_text() == before
    assert begin(zoo).committed == agreed(7)


def test_a_server_that_was_removed_begins_without_a_vote(zoo: Path) -> None:
    others = parse_membership("server.2=b:2888:3888\nserver.3=c:2888:3888\nversion=7")
    begin(zoo).activate(others)
    assert begin(zoo).committed == others
    read = config.load(zoo)
    assert read.membership == others
    assert read.listen_port == 2181


def test_lines_that_an_operator_has_edited_count_more(zoo: Path) -> None:
    zoo.with_name(".zoo.cfg.dynamic.7.new").mkdir()
    begin(zoo).activate(agreed(7))
    zoo.write_text(zoo.read_text() + "server.4=d:2888:3888\n")
    assert set(begin(zoo).committed.servers) == {1, 2, 3, 4}
