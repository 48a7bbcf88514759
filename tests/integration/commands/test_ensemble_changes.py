"""`zkd ensemble add` and its like on running ensembles: what is done, and what is refused."""

from __future__ import annotations

import json
import re
import shlex
import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness import process_tree, wire
from tests.harness.apache import Apache
from tests.harness.errors import assert_fails, codes_in
from tests.harness.servers import Server, free_port
from tests.harness.waiting import until
from tests.harness.words import role
from tests.integration.commands.members import members
from tests.integration.conftest import RunZkd


@pytest.fixture
def zkd(run_zkd: RunZkd) -> Callable[..., tuple[int, str]]:
    return lambda *words: run_zkd("ensemble", *words)


KINDS = [
    pytest.param(Server, id="Zkd"),
    pytest.param(Apache, marks=[pytest.mark.needs("apache"), pytest.mark.suite("ensembles")]),
]


@pytest.mark.suite("ensembles")
@pytest.mark.parametrize("kind", KINDS)
def test_servers_join_leave_and_change_their_role(
    kind: type[Server], tmp_path: Path, zkd: RunZkd
) -> None:
    with members(kind, tmp_path) as found:
        found.start(1, 2, 3)
        here = ("-s", found.servers[1].hosts)
        assert_fails(zkd("add", f"4={found.line(4)}", *here), "port_closed", status=1)
        found.start(4)
        status, text = zkd("add", f"4={found.line(4)}", *here, "--plan", "--json")
        plan = json.loads(text)
        assert (status, plan["refused"], "version" in plan) == (0, [], False)
        assert plan["joiners"][0]["lag"] == 0
        for words in (("add", f"4={found.line(4)}"), ("demote", 4), ("promote", 4)):
            status, text = zkd(*words, *here)
            assert (status, "done: " in text) == (0, True), text
        found.start(5, role="observer")
        status, text = zkd("replace", 4, f"5={found.line(5)}", *here)
        assert (status, "server 4" in text.partition("done:")[2]) == (0, True), text
        found.servers.pop(4).stop()
        status, text = zkd("status", *here, "--json")
        assert [one["id"] for one in json.loads(text)["members"]] == [1, 2, 3, 5]


@pytest.mark.suite("ensembles")
@pytest.mark.parametrize("kind", KINDS)
def test_the_leader_leaves_and_another_takes_over(
    kind: type[Server], tmp_path: Path, zkd: RunZkd
) -> None:
    with members(kind, tmp_path) as found:
        found.start(1, 2, 3)
        leader = found.leader()
        others = ",".join(one.hosts for one in found.servers.values())
        status, text = zkd("remove", leader, "-s", others)
        assert (status, "done: " in text) == (0, True), text
        found.servers.pop(leader).stop()
        assert found.leader() != leader


@pytest.mark.suite("ensembles")
@pytest.mark.parametrize("kind", KINDS)
def test_mistakes_are_refused_and_the_ensemble_stays_as_it_is(
    kind: type[Server], tmp_path: Path, zkd: RunZkd
) -> None:
    with members(kind, tmp_path) as found:
        found.start(1, 2, 3, 4)
        here = ("-s", found.servers[1].hosts)
        before = zkd("status", *here, "--json")[1]
        quorum, election, client = found.ports[4]
        for words, status, code in (
            (("remove", 2, 3), 1, "quorum_removed"),
            (("add", f"3={found.line(4)}"), 2, "member_exists"),
            (("add", f"4=127.0.0.1:{election}:{quorum};{client}"), 1, "ports_swapped"),
            (("add", f"4=127.0.0.1:{quorum}:{free_port()};{client}"), 1, "port_closed"),
            (("add", f"4=127.0.0.1:{quorum}:{election};{free_port()}"), 1, "no_connection"),
            (("add", f"4=127.0.0.1:{quorum}:{election}:observr"), 2, "invalid_membership"),
            (
                ("add", f"4=127.0.0.1:{quorum}:{election}:{client}"),
                2,
                "invalid_syntax",
            ),
            (("add", f"6=127.0.0.1:{quorum}:{election};{client}"), 1, "other_server"),
            (("add", f"4={found.line(4)}", f"4={found.line(5)}"), 2, "duplicate_name"),
            (("add", "4=no-such-host.invalid:1:2;3"), 1, "unknown_host"),
            (("promote", 1), 2, "no_change"),
        ):
            assert_fails(zkd(*words, *here), code, status=status)
        refused = json.loads(zkd("remove", 2, 3, *here, "--json")[1])
        assert (refused["refused_codes"], len(refused["refused"])) == (["quorum_removed"], 1)
        after = zkd("status", *here, "--json")[1]
        assert json.loads(after)["version"] == json.loads(before)["version"]


@pytest.mark.suite("ensembles")
def test_a_host_that_does_not_answer_is_not_added(tmp_path: Path, zkd: RunZkd) -> None:
    """Its connections are accepted by the kernel, as those of a machine that hangs."""
    with members(Server, tmp_path) as found:
        found.start(1, 2, 3, 4)
        here = ("-s", found.servers[1].hosts)
        before = json.loads(zkd("status", *here, "--json")[1])["version"]
        frozen = process_tree.freeze_tree(found.servers[4].pid)
        try:
            status, text = zkd("add", f"4={found.line(4)}", *here)
        finally:
            process_tree.signal_all(reversed(frozen), signal.SIGCONT)
        assert_fails((status, text), "no_answer", "server 4", status=1)

        assert json.loads(zkd("status", *here, "--json")[1])["version"] == before


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("setting", "value", "code"),
    [
        ("skipACL", "no", "no_auth"),
        ("reconfigEnabled", "false", "reconfig_disabled"),
    ],
)
def test_why_the_servers_refuse_a_change(
    kind: type[Server], setting: str, value: str, code: str, tmp_path: Path, zkd: RunZkd
) -> None:
    with members(kind, tmp_path) as found:
        found.start(1, 2, 3, **{setting: value})
        assert_fails(zkd("demote", 1, "-s", found.servers[1].hosts), code)


@pytest.mark.suite("ensembles")
@pytest.mark.parametrize("kind", KINDS)
def test_a_server_with_data_of_a_higher_epoch_is_refused_with_the_way_out(
    kind: type[Server], tmp_path: Path, zkd: RunZkd
) -> None:
    """An old volume under a new server."""
    with members(kind, tmp_path) as found:
        found.age(4, epochs=3)
        found.start(1, 2, 3)
        found.spawn(4)
        here = ("-s", found.servers[1].hosts)
        before = zkd("status", *here, "--json")[1]
        wanted = "epoch 3" if kind is Server else "version-2"
        for words in (("--plan",), ()):
            until(lambda words=words: wanted in zkd("add", f"4={found.line(4)}", *here, *words)[1])
        after = zkd("status", *here, "--json")[1]
        assert json.loads(after)["version"] == json.loads(before)["version"]


@pytest.mark.suite("ensembles")
def test_the_refusal_is_told_once_and_its_way_out_leads_to_a_member(
    tmp_path: Path, run_zkd: RunZkd
) -> None:
    with members(Server, tmp_path) as found:
        found.age(4, epochs=3)
        found.start(1, 2, 3)
        found.spawn(4)
        server = found.servers[4]
        until(lambda: "epoch_conflict" in codes_in(run_zkd("status", server.hosts, "--json")[1]))
        until(lambda: "member.cannot_follow" in server.log.read_text())
        tries = "learner.connected"
        led = found.servers[found.leader()]
        known = led.log.read_text().count(tries)
        until(lambda: led.log.read_text().count(tries) > known + 3)
        after = server.log.read_text().partition("member.cannot_follow")[2]
        assert "cannot_follow" not in after
        assert "quorum.warning" not in after
        assert "member.role" not in after
        (command,) = re.findall(r"`zkd (init .*?)`", after)
        assert run_zkd(*command.split())[0] == 2, "it runs"
        server.stop()
        status, text = run_zkd(*command.split())
        assert (status, "replaced-" in text) == (0, True), text
        server.start()
        status, text = run_zkd("ensemble", "add", f"4={found.line(4)}", "-s", led.hosts)
        assert (status, "done: " in text) == (0, True), text


def test_data_of_another_ensemble_are_never_served(tmp_path: Path) -> None:
    """They end at a zxid that this ensemble's log has too, so a DIFF would seem to fit."""
    with members(Server, tmp_path) as found:
        found.age(4, epochs=1, writes=5)
        found.start(1, 2, 3)
        with wire.Client(found.servers[1].port) as client:
            for number in range(20):
                client.call(wire.CREATE, wire.create(f"/new{number}", b"", wire.OPEN, 0))
            client.close()
        found.start(4)
        log = found.servers[4].log.read_text().rpartition("member.begins incarnation=2")[2]
        assert "member.synchronising by=DIFF" not in log
        assert log.index("member.data_put_aside") < log.index("snapshot.installed")
        assert log.index("snapshot.installed") < log.index("member.serving")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("lost", [1, 3])
@pytest.mark.suite("ensembles")
def test_a_new_machine_gets_the_number_of_a_lost_one(
    kind: type[Server], lost: int, tmp_path: Path, zkd: RunZkd
) -> None:
    """Server 3 has led. Those with smaller numbers connect to it, it connects to server 1."""
    with members(kind, tmp_path) as found:
        found.start(1, 2, 3)
        here = ("-s", found.servers[2].config)
        file = tmp_path / "new.cfg"
        old, found.hosts[lost] = found.line(lost), "127.0.0.2"
        replace = ("replace", lost, found.line(lost), *here)
        assert_fails(zkd(*replace), "member_exists", "--write")
        assert_fails(zkd(*replace, "--write", file), "server_running", status=1)
        found.servers.pop(lost).kill()
        found.leader()
        for server in found.servers.values():
            role(server.port)  # a follower serves a moment after its leader
        status, text = zkd(*replace, "--write", file, "--plan")
        assert (status, file.exists()) == (0, False), text
        assert f"server {lost} leaves: {old}" in text
        status, text = zkd(*replace, "--write", file)
        assert status == 0, text
        found.start_with(lost, file)
        (command,) = re.findall(r"then: zkd ensemble (.*)", text)
        status, text = zkd(*shlex.split(command), *here)
        assert (status, "done: " in text) == (0, True), text
        status, text = zkd("status", *here, "--json")
        shown = {one["id"]: (one["line"], one["serving"]) for one in json.loads(text)["members"]}
        assert shown == {sid: (found.line(sid), True) for sid in (1, 2, 3)}
