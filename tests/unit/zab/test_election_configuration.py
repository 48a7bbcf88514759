"""Elections and configurations: learned, changed, a pair with an oracle; Apache's own messages.

Source: `FastLeaderElection.java`, `QuorumOracleMaj.java`;
docs/development/quorum-protocol.md 11 to 13.
"""

from __future__ import annotations

import json
import struct
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from election_support import (
    FOLLOWING,
    LEADING,
    LOOKING,
    OBSERVING,
    THREE,
    decided,
    elected,
    looking,
    members,
    sent,
    settled,
    started,
)

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.config.servers import Membership, parse_membership
from zkd.zab.electing.election import Election, NewerConfiguration, UnusableConfiguration
from zkd.zab.electing.fast_leader_election import Decided
from zkd.zab.electing.lists import Served, text_with
from zkd.zab.electing.votes import NOBODY, Notification, ServerState, Vote
from zkd.zab.outputs import Notify
from zkd.zab.settings import ElectionSettings
from zkd.zab.zxid import LOWEST

VECTORS = Path(__file__).parents[2] / "vectors" / "fle-messages.json"
RECONFIG = ElectionSettings(reconfig_enabled=True, trusts_new_members=True)

# ---- configurations

NEWER = members((1, 2, 3), (4,), version=0x10000002F)


def with_config(text: str) -> Notification:
    return Notification(LOOKING, 3, 0, 1, 0, text)


def test_a_newer_configuration_ends_the_election_at_round_zero() -> None:
    election = Election(4, members((1, 2, 3, 4)), settings=RECONFIG)
    election.start(5, 0, 0)
    outputs = election.received(3, with_config(NEWER.text()), 10)
    assert outputs == [NewerConfiguration(NEWER.text(), NEWER, restart=True)]
    assert (election.searching, election.round, election.deadline_ms) == (False, 0, None)
    assert election.electorate.observes
    (first, *_) = election.start(5, 0, 20)
    assert isinstance(first, Notify)
    assert first.notification == Notification(LOOKING, NOBODY, LOWEST, 1, LOWEST, NEWER.text())


def test_a_newer_version_of_the_same_content_does_not_end_the_election() -> None:
    same = members((1, 2, 3), version=5)
    election = Election(1, THREE, settings=RECONFIG)
    election.start(0, 0, 0)
    outputs = election.received(3, with_config(same.text()), 10)
    assert outputs[0] == NewerConfiguration(same.text(), same, restart=False)
    assert sent(outputs) == [(2, 3, 1), (3, 3, 1)]
    assert outputs[1] == Notify(2, Notification(LOOKING, 3, 0, 1, 0, same.text()))


@pytest.mark.parametrize("sid", [4, 9], ids=["observer", "in no configuration"])
def test_a_newer_configuration_is_not_taken_from_a_server_that_is_no_voter(sid: int) -> None:
    own = members((1, 2, 3), (4,))
    election = Election(1, own, settings=RECONFIG)
    election.start(0, 0, 0)
    taken_over = members((sid,), version=0x10000002F)
    first, *others = election.received(sid, with_config(taken_over.text()), 10)
    assert isinstance(first, UnusableConfiguration)
    assert first.from_sid == sid
    assert "version=10000002f" in first.why
    assert sent(others) == [(sid, 1, 1)]  # the answer that any server outside gets
    assert election.electorate.committed == own
    assert election.searching


NO_ID = EnsembleIdentity()
OURS = EnsembleIdentity("a" * 16, settled=True)
FOREIGN = EnsembleIdentity("b" * 16, settled=True)


def takes_list(
    own: EnsembleIdentity,
    theirs: EnsembleIdentity | None,
    voters: tuple[int, ...] = (3, 4, 5),
    *,
    authenticated: bool = False,
    empty: bool = False,
) -> bool:
    """Whether server 3 of the servers 1, 2 and 3 takes a newer list from server 4."""
    election = Election(3, THREE, settings=replace(RECONFIG, authenticated=authenticated))
    election.start(0 if empty else 5, 0 if empty else 1, 0, empty=empty)
    newer = members(voters, version=9)
    notification = replace(with_config(newer.text()), identity=theirs)
    election.hear_identity(4, notification, own)
    first, *_ = election.received(4, notification, 10)
    taken = election.electorate.committed == newer
    assert isinstance(first, NewerConfiguration if taken else UnusableConfiguration)
    return taken


def test_a_new_member_proves_itself_by_the_ensemble_id() -> None:
    assert takes_list(OURS, OURS)
    assert takes_list(replace(OURS, settled=False), OURS)
    assert not any(takes_list(OURS, theirs) for theirs in (None, NO_ID, FOREIGN))
    assert not takes_list(OURS, OURS, (4, 5, 6))
    assert not takes_list(OURS, OURS, (3, 5, 6))


def test_a_new_member_proves_itself_by_its_credentials() -> None:
    assert takes_list(OURS, None, authenticated=True)
    assert takes_list(NO_ID, OURS, authenticated=True)
    assert not takes_list(OURS, FOREIGN, authenticated=True)
    assert not takes_list(OURS, NO_ID, authenticated=True)
    for apart in (OURS.forked(), OURS.renewed(5)):
        assert not takes_list(apart, None, authenticated=True)
        assert not takes_list(apart, OURS, authenticated=True)


def test_servers_that_have_never_served_take_the_newest_list() -> None:
    assert takes_list(NO_ID, NO_ID, empty=True)
    assert not takes_list(NO_ID, NO_ID)
    assert not takes_list(NO_ID, FOREIGN, empty=True)


def test_a_newer_configuration_is_taken_from_a_voter_of_the_one_last_seen() -> None:
    """A reconfiguration that this server has logged and not yet committed names the sender."""
    election = Election(1, THREE, members((1, 2, 3, 4), version=5), settings=RECONFIG)
    election.start(0, 0, 0)
    newer = members((1, 2, 3, 4), version=5)
    outputs = election.received(4, with_config(newer.text()), 10)
    assert outputs == [NewerConfiguration(newer.text(), newer, restart=True)]


@pytest.mark.parametrize(("sid", "accepted"), [(2, True), (9, False)])
def test_who_is_elected_by_the_next_configuration_is_heard_of_from_voters(
    sid: int, accepted: bool
) -> None:
    """Server 1 has not logged the reconfiguration that makes server 4 a voter."""
    knowing = Election(2, THREE, members((2, 3, 4), version=5), settings=RECONFIG)
    (first, *_) = knowing.start(5, 0, 0)
    assert isinstance(first, Notify)
    election = Election(1, THREE, settings=RECONFIG)
    election.start(0, 0, 0)
    election.received(sid, first.notification, 10)
    outputs = election.received(4, looking(4, zxid=6), 20)
    assert ((2, 4, 1) in sent(outputs)) is accepted
    assert (election.electorate.line_of(4) is not None) is accepted


def test_a_vote_for_a_server_that_has_lost_its_weight_is_given_up() -> None:
    """It could lead while another server kept a list in which it weighs something."""
    now = Membership(THREE.servers, {1: (1, 2, 3)}, {1: 1, 2: 1, 3: 0})
    election = started(1, now)
    before = text_with(now, [Served(THREE, 1)])
    election.received(2, Notification(LOOKING, 2, 0, 1, 0, before), 10)
    assert sent(election.received(3, looking(3), 20)) == [(2, 3, 1), (3, 3, 1)]
    outputs = election.received(2, Notification(LOOKING, 2, 0, 1, 0, now.text()), 30)
    assert sent(outputs)[:2] == [(2, 1, 2), (3, 1, 2)]


def test_who_can_lead_is_heard_of_by_way_of_other_servers() -> None:
    """Server 1 is new, and its list names server 2, which has missed the list with server 4."""
    election = started(1, members((1, 2)))
    say = [
        (2, text_with(members((1, 2)), [Served(members((2, 3)), 1)])),
        (3, text_with(members((1, 2)), [Served(members((2, 3)), 1), Served(members((3, 4)), 2)])),
    ]
    for sid, text in say:
        election.received(sid, Notification(LOOKING, 2, 0, 1, 0, text), 10)
    outputs = election.received(4, looking(4, zxid=6), 20)
    assert sent(outputs) == [(2, 4, 1), (3, 4, 1), (4, 4, 1)]


def test_a_server_without_weight_does_not_vote_for_itself() -> None:
    """Its number is the highest: it would never vote for another one with the same log."""
    election = started(3, Membership(THREE.servers, {1: (1, 2, 3)}, {1: 1, 2: 1, 3: 0}))
    assert sent(election.received(2, looking(2), 10)) == [(1, 2, 1), (2, 2, 1)]


@pytest.mark.parametrize(("next_voters", "state"), [((1, 2, 3, 4), FOLLOWING), ((1, 2), OBSERVING)])
def test_an_observer_follows_a_leader_whose_next_configuration_makes_it_a_voter(
    next_voters: tuple[int, ...], state: ServerState
) -> None:
    """That leader may need its vote, and would not hear of it if it observed by a follower."""
    now = members((1, 2, 3), (4,))
    text = Election(2, now, members(next_voters, version=5), settings=RECONFIG).electorate.text
    election = Election(4, now, settings=RECONFIG)
    election.start(0, 0, 0)
    election.received(1, Notification(FOLLOWING, 2, 5, 1, 1, text), 10)
    outputs = election.received(2, Notification(LEADING, 2, 5, 1, 1, text), 10)
    assert decided(outputs) == (2, state)


@pytest.mark.parametrize(("theirs", "state"), [((1, 2, 4), FOLLOWING), ((1, 2), OBSERVING)])
def test_an_observer_follows_a_leader_whose_files_make_it_a_voter(
    theirs: tuple[int, ...], state: ServerState
) -> None:
    """That leader may have no majority of its list without it."""
    election = started(4, members((1, 2, 3), (4,)))
    text = members(theirs).text()
    election.received(1, Notification(FOLLOWING, 2, 5, 1, 1), 10)
    outputs = election.received(2, Notification(LEADING, 2, 5, 1, 1, text), 10)
    assert decided(outputs) == (2, state)


@pytest.mark.parametrize("version", [0, 0x10000002E, 0x10000002F])
def test_a_configuration_that_is_not_newer_is_left_alone(version: int) -> None:
    election = Election(1, NEWER, settings=RECONFIG)
    election.start(0, 0, 0)
    other = members((1, 2, 3), version=version)
    assert sent(election.received(3, with_config(other.text()), 10)) == [(2, 3, 1), (3, 3, 1)]
    assert election.electorate.committed == NEWER


def test_a_newer_configuration_is_left_alone_by_who_has_a_leader() -> None:
    election = Election(1, THREE, settings=RECONFIG)
    election.fle.settle(Vote(2, 0, 1, 1), FOLLOWING)
    assert sent(election.received(3, with_config(NEWER.text()), 10)) == [(3, 2, 1)]
    assert election.electorate.committed == THREE


def test_a_newer_configuration_is_left_alone_where_reconfiguration_is_disabled() -> None:
    election = started(1)
    assert sent(election.received(3, with_config(NEWER.text()), 10)) == [(2, 3, 1), (3, 3, 1)]


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("server.1=nonsense", "'nonsense'"),
        ("server.1=a:1:2:observer\nversion=9", "participant"),
        ("server.1=a:1:2\nweight.1=3\nversion=9", "group"),
    ],
)
def test_an_unusable_configuration_is_told_and_the_vote_counts(text: str, why: str) -> None:
    election = Election(1, THREE, settings=RECONFIG)
    election.start(0, 0, 0)
    (first, *others) = election.received(3, with_config(text), 10)
    assert isinstance(first, UnusableConfiguration)
    assert first.from_sid == 3
    assert why in first.why
    assert sent(others) == [(2, 3, 1), (3, 3, 1)]


def test_a_changed_configuration_begins_the_service_anew_and_keeps_the_vote() -> None:
    """A reconfiguration while following: who asks from outside hears round 0."""
    election = elected(1)
    assert election.configured(NEWER)
    assert sent(election.received(4, looking(4), 0)) == [(4, 3, 0)]
    assert sent(election.received(2, looking(2), 0)) == [(2, 3, 1)]


def test_a_configuration_of_the_same_content_changes_its_version_only() -> None:
    election = elected(1)
    assert not election.configured(members((1, 2, 3), version=5))
    (answer,) = election.received(2, looking(2), 0)
    assert isinstance(answer, Notify)
    assert answer.notification.config.endswith("version=5")
    assert election.fle.round == 1


# ---- a pair with an oracle


def pair(said: str) -> Election:
    election = Election(1, members((1, 2)))
    election.hear_oracle(said)
    election.start(0, 0, 0)
    return election


def test_an_oracle_that_grants_lets_one_of_two_lead() -> None:
    assert decided(pair("1").tick(200, delivered=True)) == (1, LEADING)


def test_an_oracle_that_comes_to_grant_is_heard_at_the_next_empty_poll() -> None:
    election = pair("0")
    assert decided(election.tick(200, delivered=True)) is None
    election.hear_oracle("1")
    assert decided(election.tick(600, delivered=True)) == (1, LEADING)


def test_an_oracle_that_comes_to_refuse_ends_the_wait() -> None:
    election = pair("1")
    election.hear_oracle("0")
    assert decided(election.tick(200, delivered=True)) is None


def test_an_oracle_that_refuses_makes_its_server_follow_who_leads() -> None:
    outputs = pair("0").received(2, settled(LEADING, 2, round_=9), 0)
    assert outputs == [Decided(Vote(2, 0, 9, 1), FOLLOWING, frozenset())]


def test_without_an_oracle_one_of_two_neither_leads_nor_follows_alone() -> None:
    election = started(1, members((1, 2)))
    assert decided(election.tick(200, delivered=True)) is None
    assert decided(election.received(2, settled(LEADING, 2, round_=9), 0)) is None


# ---- what Apache's servers said


def notifications() -> list[dict[str, Any]]:
    vectors = json.loads(VECTORS.read_text())
    return [vector for vector in vectors if vector["name"].startswith("notification")]


def encoded(said: Notification) -> str:
    text = said.config.encode()
    body = struct.pack(
        ">iqqqqii",
        *(said.state, said.leader, said.zxid, said.round, said.peer_epoch),
        *(said.version, len(text)),
    )
    return (struct.pack(">i", len(body) + len(text)) + body + text).hex()


def signed(text: str) -> int:
    value = int(text, 16)
    return value - (1 << 64) if value >> 63 else value


@pytest.mark.parametrize("vector", notifications(), ids=lambda vector: vector["name"])
def test_the_notifications_are_apaches_byte_by_byte(vector: dict[str, Any]) -> None:
    """Brought about by an election that reaches the state in which they were sent."""
    said = vector["decoded"]
    state, zxid = ServerState(said["state"]), signed(said["zxid"])
    config = parse_membership(said["config"])
    sid = said["leader"] if state is not FOLLOWING else 1
    if sid == NOBODY:
        sid = next((line.id for line in config.observers()), 99)
    election = Election(sid, config)
    if state is LOOKING:
        epoch = 7 if zxid == LOWEST else said["peerEpoch"]
        election.fle.round = said["electionEpoch"] - 1
        (first, *_) = election.start(zxid, epoch, 0)
    else:
        election.fle.settle(Vote(said["leader"], zxid, said["electionEpoch"], 0), state)
        election.fle.established(said["peerEpoch"])
        (*_, first) = election.received(2, looking(2), 0)
    assert isinstance(first, Notify)
    assert encoded(first.notification) == vector["hex"]
