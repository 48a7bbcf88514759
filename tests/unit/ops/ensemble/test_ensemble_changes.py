"""Changes of the members: the request that is made, and the mistakes that are refused."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from zkd.config.servers import OBSERVER, PARTICIPANT, parse_membership, parse_server
from zkd.ops.client.server_status import ServerStatus
from zkd.ops.ensemble import changes
from zkd.ops.ensemble.changes import Grouping, MembershipChange, for_new_server
from zkd.ops.ensemble.joiner import CLOSED, OPEN, SILENT, Joiner, Reached, faults
from zkd.ops.ensemble.member import MemberInfo
from zkd.telemetry.status.reasons import received

THREE = parse_membership("".join(f"server.{n}=h{n}:2888:3888;2181\n" for n in (1, 2, 3)))
FIVE = parse_membership("".join(f"server.{n}=h{n}:2888:3888;2181\n" for n in range(1, 6)))
GROUPS = parse_membership(
    "".join(f"server.{n}=h{n}:2888:3888;2181\n" for n in range(1, 7))
    + "group.1=1:2:3\ngroup.2=4:5:6\nweight.6=2"
)


def line(text: str) -> changes.ServerLine:
    return changes.read_line(text, 2181)


def test_a_new_server_gets_the_client_port_of_the_others() -> None:
    made = changes.add(THREE, [line("server.4=h4:2888:3888:observer")], Grouping())
    assert made.request() == ("server.4=h4:2888:3888:observer;0.0.0.0:2181", None, None)
    assert sorted(made.after.servers) == [1, 2, 3, 4]


def test_a_tls_port_that_the_list_cannot_take_is_refused() -> None:
    before = parse_membership("server.1=h1:2888:3888\nserver.2=h2:2888:3888")
    with pytest.raises(ValueError, match="secureClientPort"):
        changes.substitute(before, 1, line("1=h1:2888:3888;;2291"), Grouping())


def test_a_replacement_is_one_step() -> None:
    made = changes.substitute(THREE, 3, line("5=h5:2888:3888"), Grouping())
    assert made.request()[:2] == ("server.5=h5:2888:3888:participant;0.0.0.0:2181", "3")
    moved = changes.substitute(THREE, 3, changes.read_line("h3:2889:3889", 2181, 3), Grouping())
    assert moved.request()[:2] == ("server.3=h3:2889:3889:participant;0.0.0.0:2181", None)


def test_a_lost_server_leaves_before_another_host_gets_its_number() -> None:
    new = changes.read_line("h9:2888:3888", 2181, 3)
    assert changes.moves(THREE, 3, new)
    assert not changes.moves(THREE, 3, changes.read_line("h3:1:2", 2181, 3))
    made = changes.vacate(THREE, 3, new, Grouping())
    assert made.request() == (None, "3", None)
    assert made.successor == (new, Grouping())
    assert re.search(r"server 3 .*already down", next(changes.remarks(made)))
    grouped = changes.vacate(GROUPS, 6, changes.read_line("h9:1:2", 2181, 6), Grouping())
    assert grouped.successor is not None
    assert grouped.successor[1] == Grouping(2, 2), "that of the lost one"
    with pytest.raises(ValueError, match="both use h2"):
        changes.vacate(THREE, 3, changes.read_line("h2:2888:3888", 2181, 3), Grouping())


def test_a_role_changes_and_the_rest_of_the_line_stays() -> None:
    made = changes.give_role(THREE, 2, OBSERVER, 9)
    assert made.request()[0] == "server.2=h2:2888:3888:observer;0.0.0.0:2181"
    assert changes.give_role(made.after, 2, PARTICIPANT, 9).after.servers == THREE.servers


def test_a_new_server_begins_as_an_observer_that_knows_all_members() -> None:
    template = "# ours\ndataDir=/d\nclientPort=2181\npeerType=observer\nserver.1=old:1:2\n"
    made = for_new_server(template, THREE, line("4=h4:2888:3888"))
    assert made.splitlines() == [
        "# ours",
        "dataDir=/d",
        "clientPort=2181",
        *(f"server.{n}=h{n}:2888:3888:participant;0.0.0.0:2181" for n in (1, 2, 3)),
        "server.4=h4:2888:3888:observer;0.0.0.0:2181",
    ]


def test_a_new_server_may_listen_at_one_address() -> None:
    made = for_new_server("dataDir=/d", THREE, line("4=h4:2888:3888;h4:2182"))
    assert made.splitlines()[1:3] == ["clientPort=2182", "clientPortAddress=h4"]


TLS_ONLY = parse_membership("".join(f"server.{n}=h{n}:2888:3888\n" for n in (1, 2, 3)))
TLS_CONFIG = "dataDir=/d\nsecureClientPort=2281\nsecureClientPortAddress=h1\n"


@pytest.mark.parametrize(
    ("text", "keys"),
    [
        ("4=h4:2888:3888", ["secureClientPort=2281", "secureClientPortAddress=h4"]),
        ("4=h4:2888:3888;;2282", ["secureClientPort=2282"]),
    ],
)
def test_a_tls_port_stays_a_tls_port_and_out_of_the_lines(text, keys):
    new = changes.read_line(text, None)
    made = changes.add(TLS_ONLY, [new], Grouping())
    lines = ",".join(f"server.{n}=h{n}:2888:3888:participant" for n in (1, 2, 3, 4))
    assert made.request() == (None, None, lines)
    written = for_new_server(TLS_CONFIG, TLS_ONLY, new).splitlines()
    assert [one for one in written if "lientPort" in one] == keys
    assert written[-1] == "server.4=h4:2888:3888:observer"


def test_a_new_line_gets_the_tls_port_of_lines_that_have_one():
    before = parse_membership("server.1=h1:2888:3888;;2281\nserver.2=h2:2888:3888;;2281")
    made = changes.add(before, [changes.read_line("3=h3:2888:3888", None)], Grouping())
    assert str(made.after.servers[3]) == "h3:2888:3888:participant;;0.0.0.0:2281"


def test_another_role_opens_no_port():
    made = changes.give_role(TLS_ONLY, 3, OBSERVER, None)
    assert str(made.after.servers[3]) == "h3:2888:3888:observer"


def test_with_groups_all_lines_are_sent() -> None:
    """Apache ZooKeeper takes nothing else then."""
    joining, leaving, members = changes.remove(GROUPS, [6]).request()
    assert (joining, leaving) == (None, None)
    assert members is not None
    assert "group.2=4:5," in members
    assert "server.6" not in members
    assert "weight.6" not in members
    with pytest.raises(ValueError, match="--group for server 7: the groups are 1, 2"):
        changes.add(GROUPS, [line("7=h7:1:2")], Grouping())
    added = changes.add(GROUPS, [line("7=h7:1:2")], Grouping(group=1, weight=3))
    assert (added.after.groups[1], added.after.weights[7]) == ((1, 2, 3, 7), 3)
    other = changes.substitute(GROUPS, 6, line("7=h7:1:2"), Grouping())
    assert (other.after.groups[2], other.after.weights[7]) == ((4, 5, 7), 2)


@pytest.mark.parametrize(
    ("make", "mistake"),
    [
        (lambda: line("4=h4:2888:3888:observr"), "'observr' is neither participant nor observer"),
        (lambda: line("4=h4:2888:3888:2181"), "before the client port: 'h4:2888:3888;2181'"),
        (lambda: line("h4:2888:3888"), "has no server ID"),
        (lambda: line("four=h4:2888:3888"), "'four' is not a server ID"),
        (lambda: line("4=h4:2888"), "does not have the form"),
        (
            lambda: changes.add(THREE, [line("3=h4:2888:3888")], Grouping()),
            "server 3 already exists",
        ),
        (lambda: changes.add(THREE, [line("4=h3:2888:3888")], Grouping()), "both use h3"),
        (
            lambda: changes.add(THREE, [line("4=h4:2181:3888")], Grouping()),
            "port 2181 both for clients",
        ),
        (
            lambda: changes.add(THREE, [line("4=a:1:2"), line("4=b:1:2")], Grouping()),
            "specified twice",
        ),
        (lambda: changes.add(THREE, [line("4=h4:2888:3888")], Grouping(1)), "has no groups"),
        (lambda: changes.remove(THREE, [3, 3]), "specified twice"),
        (lambda: changes.remove(THREE, [7]), "no server 7: the members are 1, 2, 3"),
        (lambda: changes.remove(THREE, [1, 2, 3]), "0 participants would remain"),
        (
            lambda: changes.substitute(THREE, 3, line("2=h9:1:2"), Grouping()),
            "server 2 already exists",
        ),
        (
            lambda: changes.substitute(THREE, 3, line("3=h3:2888:3888"), Grouping()),
            "needs no reconfiguration",
        ),
        (lambda: changes.substitute(THREE, 3, line("3=h9:1:2"), Grouping()), "add --write FILE"),
        (lambda: changes.give_role(THREE, 3, PARTICIPANT, 1), "is already a voter"),
    ],
)
def test_a_mistake_is_named(make, mistake: str) -> None:
    with pytest.raises(ValueError, match=mistake):
        make()


@pytest.mark.parametrize(
    ("made", "running", "reason"),
    [
        (changes.remove(THREE, [3]), {1, 2, 3}, ""),
        (changes.remove(THREE, [3]), {1, 2}, ""),
        (changes.remove(THREE, [2, 3]), {1, 2, 3}, "2 of 3 voters would be removed at once"),
        (changes.remove(THREE, [3]), {1, 3}, "not up to date: 2"),
        (changes.remove(FIVE, [4, 5]), {1, 2, 3, 4, 5}, ""),
        (changes.add(THREE, [line("4=h4:1:2")], Grouping()), {1, 2}, "not up to date: 3, 4"),
    ],
)
def test_what_would_lose_the_quorum_is_refused(
    made: MembershipChange, running: set[int], reason: str
) -> None:
    found = " ".join(changes.refusals(made, running))
    assert reason in found
    assert bool(found) == bool(reason)


def test_a_fourth_voter_helps_nobody() -> None:
    made = changes.add(THREE, [line("4=h4:2888:3888")], Grouping())
    (remark,) = changes.remarks(made)
    assert re.match(r"4 voters .*failures.* 3\b.* add", remark)
    assert "fault tolerance drops" in next(iter(changes.remarks(changes.remove(THREE, [3]))))


@pytest.mark.parametrize(
    ("election", "quorum", "mode", "fault"),
    [
        (OPEN, CLOSED, "follower", ""),
        (OPEN, OPEN, "leader", ""),
        (CLOSED, OPEN, "follower", "are swapped: 2888 is open, 3888 is not"),
        (OPEN, OPEN, "follower", "port 2888 of h4 is open"),
        (CLOSED, CLOSED, "follower", "nothing is listening on election port 3888 of h4"),
        (SILENT, SILENT, "follower", "a firewall, or the host is down"),
        (OPEN, CLOSED, "", "Start it first"),
    ],
)
def test_a_server_that_is_not_ready_cannot_join(
    election: str, quorum: str, mode: str, fault: str
) -> None:
    wanted = parse_server(4, "h4:2888:3888;2181")
    status = ServerStatus("h4:2181", serving=bool(mode), facts={"mode": mode})
    member = MemberInfo(wanted, status, lag=0)
    reached = Reached(wanted.addresses[0], election, quorum)
    found = " ".join(faults(Joiner(wanted, member, [reached])))
    assert fault in found
    assert bool(found) == bool(fault)
    unknown = replace(reached, unknown="Name or service not known")
    (found,) = faults(Joiner(wanted, member, [unknown]))
    assert re.search(rf"resolve h4: {unknown.unknown}", found)


@pytest.mark.parametrize(
    ("reason", "message"),
    [
        ("it takes over the leader's data (following - discovery)", "Try again later"),
        ("no leader: a quorum of the voting servers must be running", "must list all members"),
        ("server 4 has data of epoch 5, but ...", "is not serving: server 4 has data of epoch 5"),
        ("", "move version-2 out of its dataDir"),
    ],
)
def test_a_server_that_runs_and_does_not_serve_is_told_apart(reason: str, message: str) -> None:
    wanted = parse_server(4, "h4:2888:3888;2181")
    member = MemberInfo(
        wanted, ServerStatus("h4:2181", waits=True, hindrance=received(reason, None))
    )
    (found,) = faults(Joiner(wanted, member, [Reached(wanted.addresses[0], OPEN, CLOSED)]))
    assert re.match(r"server 4 .*running .*h4:2181.* not serving", found)
    assert message in found


@pytest.mark.parametrize(
    ("election", "other", "message"),
    [
        (OPEN, None, "if it is running, specify its client port after a semicolon"),
        (OPEN, 1, "server 1 responds at h4:2181, not server 4"),
        (CLOSED, None, "Start it first"),
    ],
)
def test_a_wrong_client_port_is_named(election: str, other: int | None, message: str) -> None:
    wanted = parse_server(4, "h4:2888:3888;2181")
    member = MemberInfo(wanted, ServerStatus("h4:2181", error="no", other_id=other))
    found = list(faults(Joiner(wanted, member, [Reached(wanted.addresses[0], election, CLOSED)])))
    assert message in found[-1]


def test_a_member_that_was_not_asked_is_not_called_down() -> None:
    made = changes.remove(THREE, [3])
    (unknown,) = changes.refusals(made, {1}, unasked={2, 3})
    assert "are unknown: 2. Specify the addresses" in unknown
    (down,) = changes.refusals(made, {3}, unasked={2})
    assert re.search(r"not serving.*: 1\. Start", down)
