"""Changes of the members: the request that is made, and the mistakes that are refused."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest

from tests.harness.errors import (
    assert_reasons,
    raises,
)
from zkd.base.errors import NO_REASON, Reason
from zkd.config.servers import OBSERVER, PARTICIPANT, parse_membership, parse_server
from zkd.ops.client.server_status import ServerStatus
from zkd.ops.ensemble import changes, reconfigure
from zkd.ops.ensemble.changes import Grouping, MembershipChange, for_new_server
from zkd.ops.ensemble.joiner import CLOSED, OPEN, SILENT, Joiner, Reached, faults
from zkd.ops.ensemble.member import MemberInfo
from zkd.telemetry.status.reasons import NO_LEADER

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
    with raises("no_change", "secureClientPort"):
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
    assert_reasons(changes.remarks(made), ["member_down"], 3)
    grouped = changes.vacate(GROUPS, 6, changes.read_line("h9:1:2", 2181, 6), Grouping())
    assert grouped.successor is not None
    assert grouped.successor[1] == Grouping(2, 2), "that of the lost one"
    with pytest.raises(ValueError, match="h2"):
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
    with raises("missing_key", "--group", 7, "1, 2"):
        changes.add(GROUPS, [line("7=h7:1:2")], Grouping())
    added = changes.add(GROUPS, [line("7=h7:1:2")], Grouping(group=1, weight=3))
    assert (added.after.groups[1], added.after.weights[7]) == ((1, 2, 3, 7), 3)
    other = changes.substitute(GROUPS, 6, line("7=h7:1:2"), Grouping())
    assert (other.after.groups[2], other.after.weights[7]) == ((4, 5, 7), 2)


def add(*lines: str, group: int | None = None) -> MembershipChange:
    return changes.add(THREE, list(map(line, lines)), Grouping(group))


def replace_3(text: str) -> MembershipChange:
    return changes.substitute(THREE, 3, line(text), Grouping())


@pytest.mark.parametrize(
    ("make", "code", "facts"),
    [
        (lambda: line("4=h4:2888:3888:observr"), "invalid_membership", ["'observr'"]),
        (lambda: line("4=h4:2888:3888:2181"), "invalid_syntax", ["'h4:2888:3888;2181'"]),
        (lambda: line("h4:2888:3888"), "invalid_syntax", ["N=HOST"]),
        (lambda: line("four=h4:2888:3888"), "invalid_value", ["'four'"]),
        (lambda: line("4=h4:2888"), "invalid_membership", ["h4:2888"]),
        (lambda: add("3=h4:2888:3888"), "member_exists", ["zkd ensemble replace 3"]),
        (lambda: add("4=h3:2888:3888"), "invalid_membership", [3, 4, "h3"]),
        (lambda: add("4=h4:2181:3888"), "port_in_use", [2181]),
        (lambda: add("4=a:1:2", "4=b:1:2"), "duplicate_name", [4]),
        (lambda: add("4=h4:2888:3888", group=1), "conflicting_keys", ["--group"]),
        (lambda: changes.remove(THREE, [3, 3]), "duplicate_name", [3]),
        (lambda: changes.remove(THREE, [7]), "no_such_member", [7, "1, 2, 3"]),
        (lambda: changes.remove(THREE, [1, 2, 3]), "invalid_membership", [0]),
        (lambda: replace_3("2=h9:1:2"), "member_exists", [2, "h2"]),
        (lambda: replace_3("3=h3:2888:3888"), "no_change", ["server.3"]),
        (lambda: replace_3("3=h9:1:2"), "member_exists", ["--write"]),
        (lambda: changes.give_role(THREE, 3, PARTICIPANT, 1), "no_change", [3]),
    ],
)
def test_a_mistake_is_named(make, code: str, facts: list[object], monkeypatch) -> None:
    monkeypatch.setattr(reconfigure, "plain_port", lambda *_: None)
    ensemble = SimpleNamespace(membership=THREE)
    with raises(code, *facts):
        reconfigure.plain_change(lambda *_: make(), ensemble, None, allow_plain=True)


@pytest.mark.parametrize(
    ("made", "running", "codes", "facts"),
    [
        (changes.remove(THREE, [3]), {1, 2, 3}, [], []),
        (changes.remove(THREE, [3]), {1, 2}, [], []),
        (changes.remove(THREE, [2, 3]), {1, 2, 3}, ["quorum_removed"], [2, 3]),
        (changes.remove(THREE, [3]), {1, 3}, ["no_quorum"], [2]),
        (changes.remove(FIVE, [4, 5]), {1, 2, 3, 4, 5}, [], []),
        (add("4=h4:1:2"), {1, 2}, ["no_quorum"], ["3, 4"]),
    ],
)
def test_what_would_lose_the_quorum_is_refused(
    made: MembershipChange, running: set[int], codes: list[str], facts: list[object]
) -> None:
    assert_reasons(changes.refusals(made, running), codes, *facts)


def test_a_fourth_voter_helps_nobody() -> None:
    made = changes.add(THREE, [line("4=h4:2888:3888")], Grouping())
    assert_reasons(changes.remarks(made), ["tolerance_unchanged"], 4, 3)
    assert_reasons(changes.remarks(changes.remove(THREE, [3])), ["tolerance_lower"], 1, 0)


@pytest.mark.parametrize(
    ("election", "quorum", "mode", "codes", "facts"),
    [
        (OPEN, CLOSED, "follower", [], []),
        (OPEN, OPEN, "observer", [], []),
        (CLOSED, OPEN, "follower", ["ports_swapped"], [2888, 3888]),
        (CLOSED, CLOSED, "follower", ["port_closed"], [3888, "h4"]),
        (SILENT, SILENT, "follower", ["port_silent"], [3888, "h4"]),
        (OPEN, CLOSED, "", ["no_answer"], ["h4:2181"]),
    ],
)
def test_a_server_that_is_not_ready_cannot_join(
    election: str, quorum: str, mode: str, codes: list[str], facts: list[object]
) -> None:
    wanted = parse_server(4, "h4:2888:3888;2181")
    status = ServerStatus("h4:2181", serving=bool(mode), code="no_answer", facts={"mode": mode})
    member = MemberInfo(wanted, status, lag=0)
    reached = Reached(wanted.addresses[0], election, quorum)
    assert_reasons(faults(Joiner(wanted, member, [reached])), codes, *facts)
    unknown = replace(reached, unknown="Name or service not known")
    found = faults(Joiner(wanted, member, [unknown]))
    assert_reasons(found, ["unknown_host"], "h4", unknown.unknown)


@pytest.mark.parametrize(
    ("reason", "code", "facts"),
    [
        (Reason("synchronizing", "(discovery)"), "synchronizing", ["(discovery)"]),
        (NO_LEADER, "no_leader", []),
        (Reason("epoch_conflict", "epoch 5"), "not_serving", ["epoch 5"]),
        (NO_REASON, "not_serving", ["version-2", "dataDir"]),
    ],
)
def test_a_server_that_runs_and_does_not_serve_is_told_apart(
    reason: Reason, code: str, facts: list[str]
) -> None:
    wanted = parse_server(4, "h4:2888:3888;2181")
    member = MemberInfo(wanted, ServerStatus("h4:2181", waits=True, blocker=reason))
    found = faults(Joiner(wanted, member, [Reached(wanted.addresses[0], OPEN, CLOSED)]))
    assert_reasons(found, [code], "server 4", "h4:2181", *facts)


def test_a_wrong_client_port_is_named() -> None:
    wanted = parse_server(4, "h4:2888:3888;2181")

    def found(election: str, other: int | None = None) -> list[Reason]:
        status = ServerStatus("h4:2181", error="no", code="no_connection", other_id=other)
        reached = Reached(wanted.addresses[0], election, CLOSED)
        return list(faults(Joiner(wanted, MemberInfo(wanted, status), [reached])))

    assert_reasons(found(OPEN, 1), ["other_server"], "h4:2181", "server 1", "server 4")
    assert_reasons(found(OPEN), ["no_connection"], "h4:2181")
    assert_reasons(found(CLOSED), ["port_closed", "no_connection"], "h4:2181")
    assert len(found(OPEN)[-1].text) > len(found(CLOSED)[-1].text), "a hint if the server runs"


def test_a_member_that_was_not_asked_is_not_called_down() -> None:
    made = changes.remove(THREE, [3])
    assert_reasons(changes.refusals(made, {1}, unasked={2, 3}), ["client_ports_unknown"], 2, "-s")
    assert_reasons(changes.refusals(made, {3}, unasked={2}), ["no_quorum"], 1)
