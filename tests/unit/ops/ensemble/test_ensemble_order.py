"""The order of restarts, what hinders them, and the commands that are made for each member."""

from __future__ import annotations

import pytest

from tests.unit.ops.ensemble.test_ensemble_members import THREE, answered, ensemble
from zkd.base.errors import OperatorError
from zkd.config.servers import parse_server
from zkd.ops.client.access import Access
from zkd.ops.client.server_status import ServerStatus
from zkd.ops.ensemble.member import Ensemble, Member
from zkd.ops.ensemble.order import hindrances, irreplaceable, order
from zkd.ops.ensemble.rolling import Rolling, check, filled, on_this_machine

FIVE = "".join(f"server.{n}=h{n}:1:2{':observer' if n in (1, 5) else ''}\n" for n in range(1, 6))


def all_well(lines: str, *modes: str) -> Ensemble:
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
    assert list(hindrances(found)) == []
    assert irreplaceable(found, found.members) == []


def test_what_hinders_a_restart_is_said_with_the_name_of_the_server() -> None:
    found = all_well(THREE, "follower", "leader", "leader")
    found.members[0].lag = 7
    assert list(hindrances(found)) == [
        "server 2 (leader:2181) and server 3 (leader:2181) are leaders at the same time",
        "server 1 (follower:2181) is 7 transactions behind the leader",
    ]
    found = ensemble(
        answered("a", "leader"), answered("b", "follower"), ServerStatus("c", error="x")
    )
    found.members[0].lag = 0
    assert list(hindrances(found)) == [
        "server 2 (b) is not following a reachable leader",
        "server 3 (c) is not serving: x",
    ]
    assert [one.id for one in irreplaceable(found, found.members)] == [1, 2]


def test_of_two_voters_none_can_restart_unnoticed() -> None:
    found = all_well("server.1=a:1:2\nserver.2=b:1:2", "leader", "follower")
    assert len(irreplaceable(found, found.members)) == 2


def member(host: str) -> Member:
    return Member(parse_server(3, f"{host}:1:2"), ServerStatus("x:1"))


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
    with pytest.raises(OperatorError, match="same for every server"):
        check("ssh {hots} x", "--run")
