"""The members of an ensemble: their answers, how many may be lost, recovery and restarts."""

from __future__ import annotations

import re
from types import SimpleNamespace

import pytest

from tests.harness.errors import (
    assert_facts,
    assert_reasons,
    raises,
)
from zkd.base.errors import OperatorError
from zkd.cli.ensemble.command import (
    TITLES,
    as_object,
    print_table,
    remarks,
    row,
    short_size,
)
from zkd.config.servers import parse_membership, parse_server
from zkd.ops.client.access import Access
from zkd.ops.client.server_status import ServerStatus
from zkd.ops.client.words import parse_mntr, parse_srvr
from zkd.ops.ensemble import survey
from zkd.ops.ensemble.member import MemberInfo, Survey, short_version
from zkd.ops.ensemble.order import blockers, irreplaceable, order
from zkd.ops.ensemble.recovery import Held, refusals
from zkd.ops.ensemble.rolling import Rolling, check, filled, on_this_machine
from zkd.ops.ensemble.strength import needed, strength_of
from zkd.telemetry.status.health import lag

THREE = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\n"
GROUPS = "".join(f"server.{n}=h{n}:1:2\n" for n in range(1, 10))
GROUPS += "group.1=1:2:3\ngroup.2=4:5:6\ngroup.3=7:8:9\n"


def answered(server: str, mode: str, zxid: str = "0x100000005", **facts: object) -> ServerStatus:
    return ServerStatus(server, serving=True, facts={"mode": mode, "zxid": zxid, **facts})


def ensemble(*statuses: ServerStatus, lines: str = THREE) -> Survey:
    membership = parse_membership(lines)
    pairs = zip(membership.servers.values(), statuses, strict=True)
    return Survey(membership, [MemberInfo(line, status) for line, status in pairs])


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
    silent, strength = remarks(found)
    assert silent == "server 3 (c:2181): Connection refused"
    assert_facts(strength, 2, 3)
    assert as_object(found)["may_be_lost"] == 0
    assert [one["serving"] for one in as_object(found)["members"]] == [True, True, False]


def test_only_a_witness_proves_a_quorum_of_silent_voters() -> None:
    other = ServerStatus("a:2181", error="specify the address of server 2", other_id=1)
    found = ensemble(answered("a:2181", "follower"), other, other)
    assert row(found.members[1])[TITLES.index("Role")] == "not queried"
    assert re.findall(r"\d+", remarks(found)[-1]) == ["1", "3"]
    assert not as_object(found)["quorum"]
    found.witness = 1
    assert re.findall(r"\d+", remarks(found)[-1]) == ["1", "3", "1"], "the last is the witness"
    assert as_object(found)["quorum"]
    found.witness = None
    found.members[0].status = ServerStatus("a:2181", error="Connection refused")
    assert re.findall(r"\d+", remarks(found)[-1]) == ["0", "3"]
    assert not as_object(found)["quorum"]


def test_apaches_folder_is_counted_once() -> None:
    facts = {"data_dir": "/d", "data_log_dir": "/d", "tree_bytes": 700, "log_bytes": 700}
    apache = MemberInfo(None, ServerStatus("a:1", facts=facts | {"version": "3.8.0, built"}))
    zkd = MemberInfo(None, ServerStatus("a:1", facts=facts | {"version": "3.9.5-zkd-0.2.0, built"}))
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
    cut_off = parse_srvr("not serving\nData age: 61.5 s\nRegion: east\n")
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


# -- a follower that lags, and a follower that is briefly behind -----------------------------------

LEADER_ZXID = 0x100000009


@pytest.mark.parametrize(("answers", "lag"), [((6, 7, 8, 12), 0), ((6, 7), 2)])
def test_a_member_lags_only_if_it_does_not_catch_up(monkeypatch, answers, lag):
    zxids = [0x100000000 + counter for counter in answers]
    monkeypatch.setattr(survey, "_zxid_at", lambda *_: zxids.pop(0) if zxids[1:] else zxids[0])
    follower = SimpleNamespace(mode="follower", zxid=0x100000005, status=SimpleNamespace(server=""))
    ensemble = SimpleNamespace(leader=SimpleNamespace(zxid=LEADER_ZXID), members=[follower])
    survey._compare_with_leader(ensemble, None)
    assert follower.lag == lag


# -- when a server may begin a new ensemble without the others -------------------------------------

OWN = Held("here", 2, 0x200000005)


@pytest.mark.parametrize(
    ("lines", "running", "others", "codes", "facts"),
    [
        (THREE, [], [], [], []),
        (THREE, [2], [], ["quorum_exists"], ["1, 2"]),
        (GROUPS, [2, 3, 4], [], [], []),
        (GROUPS, [2, 4, 5], [], ["quorum_exists"], ["1, 2, 4, 5"]),
        (THREE, [], [Held("/b", 2, 0x200000005)], [], []),
        (THREE, [], [Held("/b", 2, 0x200000006)], ["newer_data"], ["/b", "0x200000006"]),
        (THREE, [], [Held("/b", 1, 0x100000009)], [], []),
        (THREE, [], [Held("/b", 3, 0x100000009)], ["newer_data"], ["/b", 3]),
    ],
)
def test_a_new_ensemble_is_refused_while_there_is_a_better_way(
    lines: str, running: list[int], others: list[Held], codes: list[str], facts: list[object]
) -> None:
    assert_reasons(refusals(parse_membership(lines), 1, running, OWN, others), codes, *facts)


# -- the order of restarts, their blockers, and their commands -------------------------------------

FIVE = "".join(f"server.{n}=h{n}:1:2{':observer' if n in (1, 5) else ''}\n" for n in range(1, 6))


def all_well(lines: str, *modes: str) -> Survey:
    found = ensemble(*(answered(f"{mode}:2181", mode) for mode in modes), lines=lines)
    for one in found.members:
        one.lag = 0
    return found


def test_observers_are_first_and_the_leader_is_last() -> None:
    found = all_well(FIVE, "observer", "leader", "follower", "follower", "observer")
    assert [one.id for one in order(found)] == [1, 5, 3, 4, 2]
    assert [one.id for one in order(found, {1, 3})] == [5, 4, 2]


def test_a_relay_restarts_after_the_observers_that_it_feeds() -> None:
    found = all_well(FIVE, "observer", "leader", "follower", "follower", "observer")
    found.members[4].status.facts["fed_by"] = 1
    assert [one.id for one in order(found)] == [5, 1, 3, 4, 2]


def test_nothing_hinders_when_all_serve_and_keep_up() -> None:
    found = all_well(THREE, "follower", "leader", "follower")
    assert list(blockers(found)) == []
    assert irreplaceable(found, found.members) == []


def test_what_hinders_a_restart_is_said_with_the_name_of_the_server() -> None:
    found = all_well(THREE, "follower", "leader", "leader")
    found.members[0].lag = 7
    leaders, behind = blockers(found)
    assert_reasons([leaders], ["several_leaders"], "server 2 (leader:2181)", "server 3 (leader:")
    assert_reasons([behind], ["member_behind"], "server 1 (follower:2181)", 7)
    found = ensemble(
        answered("a", "leader"), answered("b", "follower"), ServerStatus("c", error="x")
    )
    found.members[0].lag = 0
    astray, down = blockers(found)
    assert_reasons([astray], ["no_leader"], "server 2 (b)")
    assert_reasons([down], ["not_serving"], "server 3 (c)", ": x")
    assert [one.id for one in irreplaceable(found, found.members)] == [1, 2]


def test_of_two_voters_none_can_restart_unnoticed() -> None:
    found = all_well("server.1=a:1:2\nserver.2=b:1:2", "leader", "follower")
    assert len(irreplaceable(found, found.members)) == 2


def member(host: str) -> MemberInfo:
    return MemberInfo(parse_server(3, f"{host}:1:2"), ServerStatus("x:1"))


def test_a_command_gets_host_and_number() -> None:
    text = "ssh {host} 'echo {id} ${HOME}'"
    assert filled(text, member("zk3.example.com")) == "ssh zk3.example.com 'echo 3 ${HOME}'"
    assert filled("ssh {host}", member("[2001:db8::1]")) == "ssh 2001:db8::1"


@pytest.mark.parametrize("host", ["a&reboot", "$(reboot)", "-oProxyCommand=x", "a b", "a'b", "`x`"])
def test_a_name_that_a_shell_would_read_otherwise_is_refused(host: str) -> None:
    with pytest.raises(OperatorError):
        filled("ssh {host} x", member(host))
    assert filled("restart {id}", member(host)) == "restart 3"


def test_the_member_of_this_machine_needs_no_ssh() -> None:
    here, away = member("127.0.0.1"), member("192.0.2.1")
    assert on_this_machine([here, away]) == 3
    assert on_this_machine([here, here]) is None
    assert Rolling(Access(), None, here=3).commands(here) == ["systemctl restart zkd"]
    assert Rolling(Access(), None).commands(away) == [
        "ssh -o BatchMode=yes -o ConnectTimeout=10 -o ServerAliveInterval=10 "
        "192.0.2.1 systemctl restart zkd"
    ]


def test_a_command_that_is_the_same_for_all_is_refused() -> None:
    check("ssh {host} x", "--run")
    with raises(OperatorError, "--run", "{hots}", "{host}"):
        check("ssh {hots} x", "--run")


def test_the_disk_use_is_unknown_if_storage_does_not_answer() -> None:
    status = ServerStatus("a:1", facts={"tree_bytes": -1, "log_bytes": -1})
    assert MemberInfo(None, status).disk_bytes is None
