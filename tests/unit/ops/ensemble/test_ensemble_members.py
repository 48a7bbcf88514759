"""The table of all members: what is read from their answers, and how many may be lost."""

from __future__ import annotations

import re

import pytest

from zkd.cli.ensemble.command import TITLES, as_object, print_table, remarks, row, short_size
from zkd.config.servers import parse_membership
from zkd.ops.client.server_status import ServerStatus, parse_mntr
from zkd.ops.client.words import parse_feed
from zkd.ops.ensemble.member import Ensemble, Member, short_version
from zkd.ops.ensemble.strength import needed, strength_of
from zkd.telemetry.status.health import lag

THREE = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\n"
GROUPS = "".join(f"server.{n}=h{n}:1:2\n" for n in range(1, 10))
GROUPS += "group.1=1:2:3\ngroup.2=4:5:6\ngroup.3=7:8:9\n"


def answered(server: str, mode: str, zxid: str = "0x100000005", **facts: object) -> ServerStatus:
    return ServerStatus(server, serving=True, facts={"mode": mode, "zxid": zxid, **facts})


def ensemble(*statuses: ServerStatus, lines: str = THREE) -> Ensemble:
    membership = parse_membership(lines)
    pairs = zip(membership.servers.values(), statuses, strict=True)
    return Ensemble(membership, [Member(line, status) for line, status in pairs])


@pytest.mark.parametrize(
    ("wanted", "reached", "txns"),
    [
        (0x100000009, 0x100000009, 0),
        (0x100000009, 0x100000002, 7),
        (0x100000009, 0x10000000B, 0),  # it was asked later
        (0x200000000, 0x100000009, 0),  # a new epoch without a transaction
        (0x200000003, 0x100000009, 3),  # who serves has all of the epoch before
    ],
)
def test_how_far_a_member_is_behind(wanted: int, reached: int, txns: int) -> None:
    assert lag(reached, wanted) == txns


@pytest.mark.parametrize(
    ("text", "short"),
    [
        ("3.9.5-zkd-0.2.0, built on 2026-11-22 18:12 UTC", "zkd 0.2.0"),
        ("3.8.0-5a02a05eddb59aee6ac762f7ea82e92a68eb9c0f, built on 2022-02-25", "3.8.0"),
        ("", ""),
    ],
)
def test_versions_without_the_day_they_were_built(text: str, short: str) -> None:
    assert short_version(text) == short


@pytest.mark.parametrize(
    ("lines", "running", "spare"),
    [
        (THREE, None, 1),
        (THREE, {1, 2}, 0),
        (THREE, {3}, -1),
        (THREE + "server.4=d:1:2:observer\n", {1, 4}, -1),
        (GROUPS, None, 3),
        (GROUPS, {1, 2, 4, 5, 7, 8}, 1),
        (GROUPS, {1, 2, 3, 4, 5}, 0),
    ],
)
def test_how_many_voters_may_be_lost(lines: str, running: set[int] | None, spare: int) -> None:
    assert strength_of(parse_membership(lines), running).spare == spare


def test_the_voters_without_whom_there_is_no_quorum() -> None:
    assert needed(parse_membership(THREE), {1, 2}) == {1, 2}
    assert needed(parse_membership(THREE), {1, 2, 3}) == frozenset()
    assert needed(parse_membership(GROUPS), {1, 2, 3, 4, 5}) == {4, 5}


def test_a_member_that_does_not_answer_has_a_line_and_a_reason() -> None:
    found = ensemble(
        answered("a:2181", "leader", version="3.9.5-zkd-0.2.0, built"),
        answered("b:2181", "follower"),
        ServerStatus("c:2181", error="Connection refused"),
    )
    shown = [dict(zip(TITLES, row(one), strict=True)) for one in found.members]
    assert shown[0] | {"Role": "leader", "Server": "a", "Version": "zkd 0.2.0"} == shown[0]
    assert (shown[2][""], shown[2]["Role"], shown[2]["Zxid"]) == ("3", "no response", "")
    assert remarks(found) == [
        "server 3 (c:2181): Connection refused",
        "2 of 3 voters are serving: can tolerate no failure",
    ]
    assert as_object(found)["may_be_lost"] == 0
    assert [one["serving"] for one in as_object(found)["members"]] == [True, True, False]


def test_a_member_that_serves_proves_a_quorum() -> None:
    other = ServerStatus("a:2181", error="specify the address of server 2", other_id=1)
    found = ensemble(answered("a:2181", "follower"), other, other)
    assert row(found.members[1])[TITLES.index("Role")] == "not queried"
    assert "a quorum exists" in remarks(found)[-1]
    assert as_object(found)["quorum"]
    found.members[0].status = ServerStatus("a:2181", error="Connection refused")
    assert remarks(found)[-1] == "0 of 3 voters are serving: no quorum"
    assert not as_object(found)["quorum"]


def test_two_leaders_are_named() -> None:
    found = ensemble(*(answered(f"{host}:2181", "leader") for host in "abc"))
    assert any(
        "there are several leaders" in text and "server 3" in text for text in remarks(found)
    )


def test_apaches_folder_is_counted_once() -> None:
    facts = {"data_dir": "/d", "data_log_dir": "/d", "tree_bytes": 700, "log_bytes": 700}
    apache = Member(None, ServerStatus("a:1", facts=facts | {"version": "3.8.0, built"}))
    zkd = Member(None, ServerStatus("a:1", facts=facts | {"version": "3.9.5-zkd-0.2.0, built"}))
    assert (apache.disk_bytes, zkd.disk_bytes) == (700, 1400)


@pytest.mark.parametrize(
    ("count", "text"), [(0, "0"), (999, "999"), (4313240, "4.1M"), (33e9, "31G")]
)
def test_short_sizes(count: int, text: str) -> None:
    assert short_size(int(count)) == text


def test_the_table_fits_80_columns_with_long_names(monkeypatch, capsys):
    monkeypatch.setenv("FORCE_COLOR", "1")  # rich then writes as to a terminal
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "80")
    facts = {"version": "3.9.5-zkd-0.10.0", "connections": 30000, "latency_avg_ms": 123.4}
    hosts = [f"zookeeper-{n}.zookeeper.production.example.com:2281" for n in range(3)]
    print_table(ensemble(*(answered(one, "follower", "0x12300abcdef", **facts) for one in hosts)))
    shown = re.sub(r"\x1b\[\d+m", "", capsys.readouterr().out)
    assert max(map(len, shown.splitlines()[:-1])) <= 80
    assert [shown.count(one) for one in ("0x12300abcdef", "zkd 0.10.0", "30000")] == [3] * 3


def test_regions_sources_and_ages_are_shown_for_regions_and_waiting_observers(capsys) -> None:
    relayed = parse_mntr("zk_zkd_region\teast\nzk_zkd_fed_by\t1\nzk_zkd_data_age_seconds\t0.25\n")[
        0
    ]
    cut_off = parse_feed("not serving\nData age: 61.5 s\nRegion: east\n")
    statuses = answered("a", "leader"), answered("b", "observer", **relayed)
    print_table(ensemble(*statuses, answered("c", "follower")))
    assert capsys.readouterr().out.splitlines()[2].split()[-3:] == ["east", "1", "0.2s"]
    waiting = ServerStatus("c", error="no leader", facts=cut_off, waits=True)
    print_table(ensemble(*statuses, waiting, lines=THREE.replace("c:1:2", "c:1:2:observer")))
    assert capsys.readouterr().out.splitlines()[3].split() == ["3", "c", "waiting", "east", "61.5s"]
    voters = answered("a", "leader"), answered("b", "follower")
    waiting = ServerStatus("c", error="no leader", facts={"data_age_seconds": 61.5}, waits=True)
    print_table(ensemble(*voters, waiting, lines=THREE.replace("c:1:2", "c:1:2:observer")))
    assert capsys.readouterr().out.splitlines()[3].split() == ["3", "c", "waiting", "61.5s"]
    print_table(ensemble(*[answered("a", "follower", data_age_seconds=0.1)] * 3))
    assert "Age" not in capsys.readouterr().out
