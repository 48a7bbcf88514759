"""`zkd ensemble` on ensembles that run: the members from one address on, lost ones too."""

from __future__ import annotations

import json
import re
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.ensemble import Ensemble, copy_data, lines
from tests.harness.errors import assert_fails
from tests.harness.process_tree import still
from tests.harness.servers import Server
from tests.harness.waiting import until
from tests.integration.commands.members import members
from tests.integration.conftest import RunZkd
from zkd import testing


def test_all_members_are_shown_whoever_answers(run_zkd: RunZkd) -> None:
    with Ensemble(3, 1) as ensemble:
        hosts = ",".join(server.hosts for server in ensemble.servers.values())
        leader = ensemble.leader()
        status, text = run_zkd("ensemble", hosts)
        assert status == 0, text
        assert max(map(len, text.splitlines()[:5])) <= 80, "the table"
        assert re.findall(r"\d+", text.splitlines()[-1]) == ["3", "3", "1"]
        lost = next(sid for sid in (1, 2, 3) if sid != leader)
        ensemble.kill(lost)
        status, text = run_zkd("ensemble", "status", "-s", hosts, "--json")
        assert status == 1
        found = json.loads(text)
        members = {one["id"]: one for one in found["members"]}
        assert (found["quorum"], found["may_be_lost"], found["current"]) == (True, 0, True)
        assert [members[sid]["serving"] for sid in (lost, leader, 4)] == [False, True, True]
        assert (members[4]["mode"], members[4]["votes"], members[4]["lag"]) == (
            "observer",
            False,
            0,
        )


def test_an_observer_that_serves_shows_a_quorum_only_by_a_sync(run_zkd: RunZkd) -> None:
    """The voter's client port is silent twice. The observer keeps its clients for a minute."""
    patient = {"election.wait": "60s", "syncLimit": 300, "standaloneEnabled": "false"}
    with Ensemble(1, 1, **patient) as ensemble:
        voter, observer = ensemble.servers.values()

        def quorum_and_serving() -> tuple[bool, list[bool]]:
            command = ("ensemble", f"{observer.hosts},{voter.hosts}", "--json", "-t", "1s")
            found = json.loads(run_zkd(*command)[1])
            return found["quorum"], [member["serving"] for member in found["members"]]

        with still(voter, *(name for name in voter.pids() if name.startswith("frontend"))):
            until(lambda: quorum_and_serving() == (True, [False, True]))
        with still(voter):
            until(lambda: quorum_and_serving() == (False, [False, True]))


def test_a_standalone_server_beside_members_is_a_problem(run_zkd: RunZkd) -> None:
    with Ensemble(1, standaloneEnabled="false") as ensemble, testing.server() as alone:
        both = f"{ensemble.servers[1].hosts},{alone.hosts}"
        status, text = run_zkd("status", both, "--json")
        of_member, of_alone = (one["problems_codes"] for one in json.loads(text)["servers"])
        assert (status, "standalone_among_members" in of_alone) == (1, True), text
        assert "standalone_among_members" not in of_member
        status, text = run_zkd("doctor", both, "--json")
        assert (status, "standalone_among_members" in text) == (1, True), text
        assert "standalone_among_members" not in run_zkd("status", alone.hosts, "--json")[1]


@pytest.mark.parametrize("is_observer", [False, True])
def test_a_server_that_follows_without_being_a_member_is_named(
    run_zkd: RunZkd, is_observer: bool
) -> None:
    with Ensemble(3) as ensemble:
        hosts = ",".join(server.hosts for server in ensemble.servers.values())

        def named() -> list[str]:
            shown = json.loads(run_zkd("ensemble", hosts, "--json")[1])["members"]
            pairs = (zip(one["problems_codes"], one["problems"], strict=True) for one in shown)
            return [text for own in pairs for code, text in own if code == "unlisted_server"]

        assert not named()
        ensemble.lines |= lines([], [47]) if is_observer else lines([47])
        ensemble.put(47)
        ensemble.start(47)
        [text] = until(named)
        assert re.search(r"\b47\b.*127\.0\.0\.1", text)
        for command in ("ensemble", "doctor"):
            status, printed = run_zkd(command, hosts)
            assert (status, text in printed) == (0, True), printed
        ensemble.kill(47)
        until(lambda: not named())


def test_one_address_is_enough_where_only_srvr_is_allowed(tmp_path: Path, run_zkd: RunZkd) -> None:
    """The members are read in a session then. Their lines have the client ports."""
    with members(Server, tmp_path) as found:
        found.start(1, 2, 3, **{"4lw.commands.whitelist": "srvr"})

        def in_step() -> dict | None:
            """A follower may not have applied the end of the command's own session yet."""
            status, text = run_zkd("ensemble", found.servers[2].hosts, "--json")
            shown = json.loads(text)
            if any(one["lag"] for one in shown["members"]):
                return None
            assert status == 0, text
            return shown

        shown = until(in_step)
        assert [one["id"] for one in shown["members"]] == [1, 2, 3]
        assert [one["disk_bytes"] for one in shown["members"]] == [None] * 3
        assert [one["lag"] for one in shown["members"]] == [0] * 3


def test_a_server_alone_is_a_table_of_one(run_zkd: RunZkd, zookeeper: testing.Server) -> None:
    status, text = run_zkd("ensemble", zookeeper.hosts)
    assert status == 0, text
    assert "standalone" in text


def test_a_command_that_is_mistyped_is_no_address(run_zkd: RunZkd) -> None:
    status, text = run_zkd("ensemble", "stauts")
    assert (status, "'ensemble status'?" in text) == (2, True)


def test_a_standalone_copy_of_a_member_does_not_lead_to_the_original(run_zkd: RunZkd) -> None:
    """Its /zookeeper/config still lists the original members, which a restart must not reach."""
    with Ensemble(2) as original:
        original.client().create("/app")
        member = original.servers[1]
        member.stop()
        only_srvr = {"4lw.commands.whitelist": "srvr", "4lw.loopback.whitelist": "srvr"}
        with closing(testing.Server(only_srvr)) as copy:
            copy_data(member.data_dir, copy.data_dir)
            (copy.data_dir / "myid").unlink()
            copy.start()
            assert_fails(run_zkd("ensemble", "restart", copy.hosts, "--plan"), "not_a_member")
