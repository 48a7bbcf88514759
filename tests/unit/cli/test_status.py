"""`zkd status`: what is read from the answers to four-letter words, and how it is shown."""

from __future__ import annotations

import json
from dataclasses import asdict
from typing import Any

import pytest

from tests.harness.commands import on_terminal
from tests.harness.errors import assert_facts
from tests.harness.servers import free_port
from tests.harness.words import NOT_ALLOWED, SRVR, answering
from zkd import cli
from zkd.base.errors import OperatorError
from zkd.base.releases import UPGRADE_FIRST, UPGRADE_NEXT
from zkd.base.units import duration
from zkd.cli.status import rows
from zkd.ops.client import server_status
from zkd.ops.client.addresses import address_of
from zkd.ops.client.server_status import REASON, WRITES_WAIT
from zkd.ops.client.words import parse_mntr, parse_srvr
from zkd.ops.diagnosis import checkup, examination
from zkd.ops.local.members import Replies, Silence
from zkd.telemetry.status.problems import Problem

MNTR = """zk_version\t3.9.5
zk_uptime\t90061000
zk_watch_count\t3
zk_approximate_data_size\t2048
zk_frontend_1_zkd_process_resident_bytes\t31457280
zk_frontend_1_zkd_process_cpu_seconds_total\t1.25
zk_missing_processes\t1
zk_zkd_compiled\t0
"""


def test_srvr_is_read() -> None:
    facts = parse_srvr(SRVR)
    assert facts["version"] == "3.9.5-zkd-1.3.0, built on 2026-11-22 18:12 UTC"
    assert (facts["mode"], facts["zxid"], facts["node_count"]) == ("standalone", "0x19", 6)
    assert facts["latency_avg_ms"] == 0.8714


def test_a_garbled_value_costs_only_its_own_fact() -> None:
    facts = parse_srvr(SRVR.replace("0x19", "0xg").replace("0.8714", "nan"))
    assert parse_srvr(SRVR).keys() - facts.keys() == {"zxid", "latency_avg_ms"}
    assert parse_srvr("no: answer") == {}
    assert parse_mntr("zk_uptime\tinf\nzk_watch_count\t3\n") == ({"watch_count": 3}, {})


def test_mntr_is_read() -> None:
    facts, processes = parse_mntr(MNTR)
    assert facts == {
        "uptime_ms": 90061000,
        "watch_count": 3,
        "data_bytes": 2048,
        "missing_processes": 1,
        "compiled": 0,
    }
    assert processes == {"frontend 1": {"resident_bytes": 31457280.0, "cpu_seconds": 1.25}}


def test_the_table_has_a_column_a_server() -> None:
    good = server_status.ServerStatus("a:1", serving=True, facts=parse_srvr(SRVR))
    facts, good.processes = parse_mntr(MNTR)
    good.facts |= facts
    bad = server_status.ServerStatus("b:2", error="Connection refused")
    table = {row[0]: row[1:] for row in rows([good, bad])}
    assert table["Serving"] == ["yes", "no: Connection refused"]
    assert table["Up"] == ["1 d 1 h", ""]
    assert table["Latency min/avg/max ms"] == ["0/0.9/7", ""]
    assert table["Data"] == ["2.0 KiB", ""]
    details = dict(rows([good]))
    assert details["Compiled"] == "no: see `zkd version`"
    assert details["frontend 1"] == "30.0 MiB, 1.2 s CPU"


@pytest.mark.parametrize("count", [3, 5, 7])
def test_an_ensemble_fits_a_screen_in_a_pipe(
    count: int, capsys: pytest.CaptureFixture[str]
) -> None:
    healthy = {"srvr": SRVR, "mntr": MNTR, "conf": f"dataDir=/{'d' * 60}\n"}
    reason = "a reason that is longer than any cell"
    with answering(healthy) as good, answering({"srvr": f"No\n{REASON}{reason}\n"}) as bad:
        assert cli.main(["status", ",".join([good] * (count - 1) + [bad])]) == 1
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) <= 20
    assert max(map(len, lines)) <= 80
    assert any(bad in line and reason in line for line in lines)


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("host", ("host", 2181)),
        ("host:1", ("host", 1)),
        ("[::1]:2", ("::1", 2)),
        ("[::1]", ("::1", 2181)),
    ],
)
def test_addresses(text: str, address: tuple[str, int]) -> None:
    assert address_of(text) == address


@pytest.mark.parametrize("text", ["", ":1", "host:x", "host:70000", "::1"])
def test_wrong_addresses(text: str) -> None:
    with pytest.raises(OperatorError):
        address_of(text)


@pytest.mark.parametrize(
    ("ms", "text"), [(0, "0 s"), (59000, "59 s"), (61000, "1 m 1 s"), (3600000, "1 h 0 m")]
)
def test_durations(ms: int, text: str) -> None:
    assert duration(ms) == text


STATES: dict[str, tuple[dict[str, str], int, list[str], str]] = {
    "all is well": ({"srvr": SRVR}, 0, [], "yes"),
    "writes wait": (
        {"srvr": f"{SRVR}{WRITES_WAIT}no room\nCode: disk_full\n"}, 1, ["disk_full"], "no room"
    ),
    "too old": (
        {"srvr": SRVR.replace("1.3.0", "1.2.0")}, 0, ["release_too_old"], "1.2.0"
    ),
    "read-only mode": (
        {"srvr": SRVR.replace("standalone", "read-only")}, 1, ["read_only"], "read-only"
    ),
    "no quorum": (
        {"srvr": f"This instance is not currently serving requests\n{REASON}no leader\n"
                 "Code: no_leader\n"},
        1, ["no_leader"], "This instance is not currently serving requests: no leader",
    ),
    "one process is silent": (
        {"srvr": f"{SRVR}Missing process: storage\n"}, 1, ["process_silent"], "storage"
    ),
    "no descriptors": (
        {"srvr": SRVR, "mntr": "zk_open_file_descriptor_count\t99\n"
                               "zk_max_file_descriptor_count\t100\n"},
        1, ["files_low"], "100",
    ),
    "damaged tree": (
        {"srvr": SRVR, "mntr": "zk_zkd_tree_damage_total\t3\n"}, 1, ["tree_damaged"], "`zkd check`"
    ),
    "clients are refused": (
        {"srvr": SRVR, "mntr": "zk_connection_rejected\t7\nzk_throttled_ops\t5\n"},
        0, ["connections_refused", "requests_throttled"], "maxClientCnxns",
    ),
    "no connection is left": ({}, 1, ["connection_lost"], "maxClientCnxns"),
    "no word is allowed": (NOT_ALLOWED, 1, ["not_allowed"], "4lw.commands.whitelist"),
    "only isro is allowed": (NOT_ALLOWED | {"isro": "rw"}, 0, [], "yes"),
    "only isro, and no quorum": (NOT_ALLOWED | {"isro": "null"}, 1, ["not_serving"], "no: "),
}  # fmt: skip


@pytest.mark.parametrize("state", STATES)
def test_what_is_said_of_a_server_that_does_not_do_all(
    state: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(checkup, "BUSY_S", 0.01)
    answers, status, codes, fact = STATES[state]
    with answering(answers) as address:
        assert cli.main(["status", address]) == status
        shown = capsys.readouterr().out
        assert cli.main(["status", address, "--json"]) == status
    (server,) = json.loads(capsys.readouterr().out)["servers"]
    assert ([server["code"]] if server["error"] else server["problems_codes"]) == codes
    assert_facts(shown, fact, server["error"] or "", *server.get("problems", ()))
    assert ("no writes" in shown) == (server["serving"] and bool(server["error"]))


def test_the_advice_for_an_old_server_covers_all_members(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with answering({"srvr": SRVR.replace("1.3.0", "1.2.0")}) as address:
        assert cli.main(["status", address, "--json"]) == 0
    (server,) = json.loads(capsys.readouterr().out)["servers"]
    assert_facts(server["problems"][0], UPGRADE_FIRST, UPGRADE_NEXT)


def test_many_servers_fit_into_a_terminal() -> None:
    with answering({"srvr": SRVR}) as address:
        others = [f"127.0.0.1:{free_port()}" for _ in range(4)]
        code, shown = on_terminal("status", ",".join([address, *others]))
    assert code == 1
    assert max(map(len, shown)) <= 80
    assert shown[1].split() == [address, "yes", "standalone", "0x19", "6", "1"]
    assert shown[2].split() == [others[0], "no"]
    assert f"{', '.join(others)}: Connection refused" in " ".join(" ".join(shown).split())


def test_what_a_server_says_does_not_reach_the_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    answers = {"srvr": SRVR, "conf": "dataDir=/\x1b[2J[bold]:smile:\n"}
    with answering(answers) as address:
        assert cli.main(["status", address]) == 0
    assert "/\\x1b[2J[bold]:smile:" in capsys.readouterr().out


def test_a_server_that_is_not_there_is_status_1(capsys: pytest.CaptureFixture[str]) -> None:
    port = free_port()
    assert cli.main(["status", "-s", f"127.0.0.1:{port}", "--json"]) == 1
    (server,) = json.loads(capsys.readouterr().out)["servers"]
    assert server == {
        "server": f"127.0.0.1:{port}",
        "serving": False,
        "error": "Connection refused",
        "code": "no_connection",
        "processes": {},
    }


def test_only_a_closed_port_points_to_the_log(capsys: pytest.CaptureFixture[str]) -> None:
    closed = f"127.0.0.1:{free_port()}"
    with answering({}) as address:
        for servers in (closed, address, f"{address},{closed}"):
            assert cli.main(["status", servers]) == 1
            assert ("journalctl" in capsys.readouterr().out) == (closed in servers)


def test_it_waits_until_a_server_serves(monkeypatch: pytest.MonkeyPatch) -> None:
    looks = iter([False, False, True])
    monkeypatch.setattr(checkup, "LOOK_AGAIN_S", 0.0)
    monkeypatch.setattr(
        server_status, "inquire", lambda server, *_: server_status.ServerStatus(server, next(looks))
    )
    assert cli.main(["status", "-s", f"127.0.0.1:{free_port()}", "--wait", "60"]) == 0
    assert next(looks, None) is None


@pytest.mark.parametrize("command", ["status", "doctor"])
def test_a_process_that_is_late_once_fails_no_command(
    command: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers = {"srvr": f"{SRVR}Missing process: storage\n"}
    inquire = server_status.inquire

    def inquire_once(*arguments: Any) -> server_status.ServerStatus:
        found = inquire(*arguments)
        answers["srvr"] = SRVR
        return found

    monkeypatch.setattr(server_status, "inquire", inquire_once)
    with answering(answers) as address:
        assert cli.main([command, address]) == 0


@pytest.mark.parametrize("command", ["status", "doctor"])
def test_only_the_named_member_decides_the_exit_status(
    command: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Server 1 is named. Server 2 has a damaged tree, and server 3 is down."""
    damage = asdict(Problem("critical", "tree_damaged", "DAMAGE", "", None))
    own = {"role": "leader", "serving": True, "problems": [], "client_addresses": []}
    own["membership"] = "\n".join(f"server.{sid}=zk{sid}:1:2" for sid in (1, 2, 3))
    answers = {1: own, 2: own | {"role": "follower", "problems": [damage]}}
    replies = Replies(1, answers, {3: Silence("unreachable", "")})
    with answering({"srvr": SRVR.replace("standalone", "leader")}) as address:
        monkeypatch.setattr(examination, "_ask", lambda *_: (replies, address))
        assert cli.main([command, address]) == 0
        assert_facts(capsys.readouterr().out, "Server 2: DAMAGE", "Server 3")
        own["problems"] = [damage]
        assert cli.main([command, address]) == 1


@pytest.mark.parametrize(
    ("mntr", "said", "doctor"),
    [
        ("zk_zkd_disk_free_bytes\t1000\n", "1000 B", 0),
        ("zk_open_file_descriptor_count\t85\nzk_max_file_descriptor_count\t100\n", "85|100", 0),
        ("zk_open_file_descriptor_count\t91\nzk_max_file_descriptor_count\t100\n", "91|100", 1),
        ("zk_zkd_tree_damage_total\t3\nzk_zkd_backup_age_seconds\tInfinity\n", "`zkd check`", 1),
    ],
)
def test_no_problem_fails_the_wait_of_a_rolling_restart(
    mntr: str, said: str, doctor: int, capsys: pytest.CaptureFixture[str]
) -> None:
    with answering({"srvr": SRVR, "mntr": mntr}) as address:
        for command, code in ((["status", "--wait", "1h"], 0), (["doctor"], doctor)):
            assert cli.main([*command, address]) == code
            assert_facts(capsys.readouterr().out, *said.split("|"))


@pytest.mark.parametrize(
    ("state", "codes"),
    [
        ("all is well", []),
        ("writes wait", ["disk_full"]),
        ("read-only mode", ["no_leader"]),
        ("no quorum", ["no_leader"]),
        ("one process is silent", ["process_silent"]),
        ("clients are refused", ["connections_refused", "requests_throttled"]),
        ("no connection is left", ["no_answer"]),
    ],
)
@pytest.mark.system
def test_top_finds_the_problems_in_four_letter_words(
    state: str, codes: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    with answering(STATES[state][0]) as address:
        cli.main(["top", address, "--json", "-i", "200ms", "-t", "200ms"])
    assert [one["code"] for one in json.loads(capsys.readouterr().out)["problems"]] == codes
