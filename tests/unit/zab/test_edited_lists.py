"""Operators edit the lists of members in the files, and restart the servers in any order."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from itertools import permutations

import pytest

from tests.faults.zab.group import Group, membership_of
from tests.faults.zab.hand import SETTINGS, Hand, ack_epoch, of
from tests.faults.zab.rows import rows, z
from zkd.config.servers import Membership, PeerAddress, parse_membership
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.election import Election
from zkd.zab.electing.lists import (
    Served,
    begun,
    established,
    lists_in,
    moved,
    others,
    proposed_in,
    text_with,
    without_superseded,
)
from zkd.zab.electing.votes import NOBODY, Notification, ServerState
from zkd.zab.leading.leader import Leader, LeaderPhase
from zkd.zab.peer import QuorumPeer
from zkd.zab.quorum import verifier_of
from zkd.zab.settings import StoredState

LOOKING = ServerState.LOOKING
OLD, NEW = [1, 2, 3], [1, 2, 3, 4, 5]
DYNAMIC = replace(
    SETTINGS, reconfig_enabled=True, election=replace(SETTINGS.election, reconfig_enabled=True)
)


def leaders(group: Group) -> list[int]:
    """Servers that lead and acknowledge writes."""
    nodes = group.nodes.values()
    return [n.sid for n in nodes if n.serving and n.role is ServerState.LEADING]


def serving(*, spares: int = 0, voters: Sequence[int] = OLD, seed: int = 0) -> Group:
    """All voters serve; the spare servers are empty and have not been started."""
    group = Group(members=membership_of(voters), spares=spares, seed=seed)
    group.start(*voters)
    assert group.run(10_000, lambda: group.all_serve(*voters))
    assert group.write(b"before")
    group.run(500)
    return group


def restart(group: Group, *sids: int) -> None:
    for sid in sids:
        group.nodes[sid].crash()
        group.nodes[sid].start()


def test_one_member_restarted_with_the_new_servers_makes_no_second_leader() -> None:
    """They are a majority of the new list; the other two are one of the old list."""
    group = serving(spares=2)
    group.without = frozenset({"leaders", "future", "history"})
    group.edit(membership_of(NEW))
    restart(group, 1, 4, 5)
    for _ in range(100):
        group.run(100)
        assert len(leaders(group)) <= 1


def goes_on(group: Group, *sids: int) -> bool:
    """These servers serve one history, and a write reaches all of them. That others are gone is
    noticed after a while."""
    for attempt in range(20):
        body = b"%d at %d" % (attempt, group.now)
        group.write(body)

        def done(body: bytes = body) -> bool:
            applied = [group.nodes[sid].applied for sid in sids]
            written = bool(group.history) and group.history[-1][1] == body
            return written and group.all_serve(*sids) and all(a == group.history for a in applied)

        if group.run(1000, done):
            return True
    return False


def lists(group: Group, sid: int) -> list[list[int]]:
    """The voters of each list that a server keeps."""
    kept = group.nodes[sid].disk.lists
    return [[line.id for line in one.membership.voters()] for one in kept]


def test_a_member_and_new_servers_join_those_who_serve_by_the_old_list() -> None:
    """Nobody waits for the others to be restarted."""
    group = serving(spares=2)
    group.edit(membership_of(NEW))
    restart(group, 1, 4, 5)
    assert goes_on(group, *NEW)
    assert group.leaders == {1: 3}


def test_new_servers_that_are_a_majority_begin_no_history_of_their_own() -> None:
    group = serving(spares=4)
    group.edit(membership_of(range(1, 8)))
    restart(group, 4, 5, 6, 7)
    assert goes_on(group, *range(1, 8))
    assert group.leaders == {1: 3}


@pytest.mark.parametrize("order", list(permutations(OLD)), ids=str)
@pytest.mark.parametrize("seed", range(3))
def test_members_are_restarted_one_at_a_time(order: tuple[int, ...], seed: int) -> None:
    group = serving(spares=2, seed=seed)
    group.edit(membership_of(NEW))
    restart(group, 4, 5)
    assert goes_on(group, *NEW)
    for sid in order:
        group.nodes[sid].crash()
        assert goes_on(group, *(other for other in NEW if other != sid))
        group.nodes[sid].start()
        assert goes_on(group, *NEW)
    assert lists(group, 1) == [NEW]


@pytest.mark.parametrize("new", [NEW, [1, 2], [2, 3, 4]], ids=str)
def test_all_are_restarted_at_once(new: list[int]) -> None:
    group = serving(spares=2)
    group.edit(membership_of(new))
    for node in group.nodes.values():
        node.crash()
    group.start(*new)
    assert goes_on(group, *new)
    assert [lists(group, sid) for sid in new] == [[new]] * len(new)


def test_of_five_servers_two_are_removed() -> None:
    group = serving(voters=NEW)
    group.edit(membership_of(OLD))
    group.nodes[4].crash()
    group.nodes[5].crash()
    for sid in OLD:
        restart(group, sid)
        assert goes_on(group, *OLD)
    group.nodes[3].crash()
    assert goes_on(group, 1, 2), "the new list alone counts"


def test_a_server_that_was_down_comes_back_with_the_old_list() -> None:
    group = serving(spares=2)
    group.nodes[1].crash()
    group.edit(membership_of(NEW), 2, 3, 4, 5)
    restart(group, 4, 5)
    assert goes_on(group, 2, 3, 4, 5)
    restart(group, 3)
    assert goes_on(group, 2, 3, 4, 5)
    restart(group, 2)
    assert goes_on(group, 2, 3, 4, 5)
    group.nodes[1].start()
    assert goes_on(group, *NEW)


def test_two_edits_in_a_row() -> None:
    group = serving(spares=2)
    group.edit(membership_of([1, 2, 3, 4]))
    restart(group, 1, 4)
    group.edit(membership_of([1, 2, 4, 5]))
    restart(group, 2, 5)
    assert goes_on(group, *NEW)
    for sid in (3, 4, 1, 2, 5):
        restart(group, sid)
        assert goes_on(group, 1, 2, 4, 5)
    assert lists(group, 1) == [[1, 2, 4, 5]]


def test_who_needs_more_servers_than_another_one_lets_it_lead() -> None:
    """Server 3 has the new list, of which two servers were not started yet."""
    group = serving(spares=2)
    group.edit(membership_of(NEW), 3)
    group.nodes[3].crash()
    assert goes_on(group, 1, 2)
    group.nodes[3].start()
    assert goes_on(group, *OLD)
    group.nodes[2].crash()
    assert goes_on(group, 1, 3)
    assert leaders(group) == [1]


@pytest.mark.parametrize("seed", range(8))
def test_a_leader_that_stops_hands_over_to_none_that_is_about_to_be_removed(seed: int) -> None:
    """Server 4 leads by the old list, two others have been restarted with the new one."""
    group = serving(voters=[1, 2, 3, 4], seed=seed)
    assert leaders(group) == [4]
    group.edit(membership_of([2, 3, 4]))
    restart(group, 2, 3)
    assert goes_on(group, 1, 2, 3, 4)
    node = group.nodes[4]
    before = len(role_ends(node))
    node.feed(i.HandOver(None, stays=False))
    assert group.run(2000, lambda: len(role_ends(node)) > before)
    assert re.findall(r"server (\d)", role_ends(node)[before]) in (["2"], ["3"])


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    ("files", "other", "odd"),
    [([1, 2], [3, 4], 1), ([1, 2], [3, 4], 2), ([1, 3], [1, 2], 3)],
    ids=["none would stay", "the leader's own", "one would stay"],
)
def test_leaders_that_their_own_files_do_not_name_do_not_hand_over_without_end(
    files: list[int], other: list[int], odd: int, seed: int
) -> None:
    """The files of one server name others than those of all. Whom a leader has named is lost here,
    as if Apache ZooKeeper's servers followed: they elect the next one."""
    group = serving(voters=[1, 2, 3], spares=1, seed=seed)
    group.edit(membership_of(files))
    group.edit(membership_of(other), odd)
    restart(group, 1, 2, 3, 4)
    group.run(3000)
    epochs = len(group.leaders)
    group.run(5000)
    assert len(group.leaders) <= epochs + 1
    assert goes_on(group, 1, 2, 3)


def role_ends(node) -> list[str]:
    return [out.role_over for out in node.outputs if isinstance(out, o.Warned) and out.role_over]


def warnings(group: Group, sid: int, text: str) -> list[str]:
    outputs = group.nodes[sid].outputs
    return [out.text for out in outputs if isinstance(out, o.Warned) and text in out.text]


def test_another_list_is_reported_once() -> None:
    group = serving()
    group.edit(membership_of([1, 2]), 1)
    restart(group, 1)
    assert goes_on(group, *OLD)
    group.nodes[3].crash()
    group.nodes[3].start()
    assert goes_on(group, *OLD)
    (said,) = warnings(group, 1, "server 2 requires")
    assert re.search(r"servers 1 2 3, .*\(1\)\D* 1 2:", said)


def test_lists_that_differ_in_addresses_alone_are_not_reported() -> None:
    """Of its own line a server may say 0.0.0.0."""
    group = serving()
    line = replace(membership_of([1]).servers[1], addresses=(PeerAddress("0.0.0.0", 2888, 3888),))
    group.edit(Membership({**membership_of(OLD).servers, 1: line}), 1)
    restart(group, 1, 2)
    assert goes_on(group, *OLD)
    assert [warnings(group, sid, "majority") for sid in OLD] == [[], [], []]


def test_servers_that_wait_for_a_majority_of_the_old_list_say_so() -> None:
    group = serving(voters=range(1, 8))
    for node in group.nodes.values():
        node.crash()
    group.edit(membership_of(OLD))
    group.start(*OLD)
    assert not group.run(10_000, lambda: group.all_serve(1))
    (said,) = warnings(group, 3, "start more of them")
    assert re.match(r"servers 1 2 3 \D* 1 2 3 4 5 6 7;", said)
    group.start(4)
    assert goes_on(group, *OLD)


@pytest.mark.parametrize("files", [[3], [3, 4]], ids=str)
def test_who_has_missed_that_a_list_was_established_hears_it_from_others(files: list[int]) -> None:
    """Servers 1 and 2 have logged what server 3 alone could commit, so they do not follow it; and
    by the present list they cannot lead."""
    last = Served(membership_of([3]), 2)
    served = (Served(membership_of(OLD), 1), last)
    hand = Hand(3, rows("1:1"), accepted=2, current=2, members=membership_of([3]), served=served)
    assert not of(hand.tick(1000), o.RoleChanged)
    told = Election(1, membership_of(files), lists=(last,))
    told.received(3, Notification(LOOKING, 3, 1, 1, 2, hand.peer.election.electorate.text), 0)
    said = Notification(LOOKING, NOBODY, 2 << 32 | 1, 1, 2, told.electorate.text)
    assert of(hand.feed(i.Notified(1, said)), o.SaveLists) == [o.SaveLists((last,))]
    assert [out.role for out in of(hand.tick(1000), o.RoleChanged)] == [ServerState.LEADING]


@pytest.mark.parametrize(("epoch", "needed"), [(9, [NEW]), (11, [NEW, OLD])])
def test_a_higher_version_ends_no_list_of_a_later_epoch(epoch: int, needed: list) -> None:
    """Server 2 has a configuration of epoch 9, and has been down since. An edited list keeps the
    version of the one that it replaces, so it may have served later under a lower version."""
    own = replace(membership_of(OLD), version=z("7:1"))
    theirs = replace(membership_of(NEW), version=z("9:0"))
    hand = Hand(1, rows("7:1"), accepted=epoch, current=epoch, members=own, settings=DYNAMIC)
    hand.feed(i.Notified(2, Notification(LOOKING, 2, z("9:7"), 1, 9, theirs.text())))
    assert hand.peer.state.committed == theirs
    assert [sorted(one.voters) for one in hand.peer.state.verifiers] == needed


def test_a_committed_reconfiguration_ends_the_list_before_it_in_a_later_epoch_too() -> None:
    """Only the leader has seen the commit. The new members begin the next epoch, and crash before
    it stands. The removed servers never return."""
    group = Group(members=membership_of(OLD), spares=2, settings=DYNAMIC)
    group.start()
    assert group.run(10_000, group.all_serve)
    group.run(500)
    leader, version = group.nodes[3], group.nodes[3].disk.committed.version
    assert group.reconfigure(membership_of([3, 4, 5]))
    assert group.run(3000, lambda: leader.disk.committed.version > version)
    group.partition(3)
    leader.crash()
    assert group.run(30_000, lambda: lists(group, 4) == lists(group, 5) == [OLD, [3, 4, 5]])
    assert group.run(1000, lambda: group.nodes[4].disk.current == group.nodes[5].disk.current == 2)
    for sid in (1, 2, 4, 5):
        group.nodes[sid].crash()
    group.heal()
    group.start(3, 4, 5)
    assert group.run(60_000, lambda: group.all_serve(3, 4, 5))


def test_a_list_that_has_served_again_is_not_superseded_by_the_one_in_between() -> None:
    """Server 1 has followed by the old list in the epochs 3 and 11, and was down while the new one
    served in epoch 9. It now begins an epoch by the new list. Server 5 has been down since 9."""
    old, new = membership_of(OLD), membership_of(NEW)
    hand = Hand(1, rows("3:1"), accepted=11, current=11, members=new, served=[Served(old, 3)])
    hand.lead()
    for sid in (2, 3):
        hand.join(sid, sid, accepted=11)
    hand.disk()
    for sid in (2, 3):
        hand.packets(sid, ack_epoch(z("3:1"), 11))
    kept = hand.peer.state.lists
    assert [one.membership for one in kept] == [old, new]
    assert without_superseded(kept, [Served(new, 9)]) == kept
    assert without_superseded(kept, [Served(new, 12)]) == kept[1:]


# ---- a number that moves to another machine


def elsewhere(sid: int) -> Membership:
    line = membership_of([sid]).servers[sid]
    moved = replace(line, addresses=(PeerAddress("elsewhere", 2888, 3888),))
    return Membership({**membership_of(OLD).servers, sid: moved})


def leading(members: Membership) -> Hand:
    """Server 1 has followed by the old list, and is elected by servers 2 and 3."""
    served = (Served(membership_of(OLD), 1),)
    hand = Hand(1, rows("1:1-2"), accepted=1, current=1, members=members, served=served)
    hand.lead()
    return hand


def is_counted(hand: Hand, sid: int, accepted: int) -> bool:
    """Does the server make a majority with the leader?"""
    return bool(of(hand.join(sid, sid, accepted=accepted), o.SaveEpochs))


def test_an_empty_server_does_not_stand_for_another_machine_of_its_number() -> None:
    """That one may still serve with the third."""
    assert is_counted(leading(membership_of(OLD)), 3, accepted=0)
    hand = leading(elsewhere(3))
    assert not is_counted(hand, 3, accepted=0)
    assert is_counted(hand, 2, accepted=1)


def test_a_server_that_has_moved_with_its_data_counts() -> None:
    assert is_counted(leading(elsewhere(3)), 3, accepted=1)


def test_an_edited_list_with_the_version_of_the_last_reconfiguration_counts() -> None:
    """What was proposed under that version is kept, too, and is what served last."""
    old, new = (replace(membership_of(one), version=0x100000001) for one in (OLD, NEW))
    settings = replace(SETTINGS, reconfig_enabled=True)
    standing = StoredState(1, 1, 1, 0x100000001, 0x100000001)
    peer = QuorumPeer(standing, settings, rows("1:1"), new, old, (Served(old, 1),))
    assert peer.state.last_seen == new
    assert [sorted(one.voters) for one in peer.state.verifiers] == [NEW, OLD]


def test_a_leader_that_its_own_list_does_not_name_begins_an_epoch() -> None:
    """The others still had a list with it when they elected it; it hands over once it serves."""
    hand = Hand(1, members=membership_of([2, 3]))
    hand.peer.role = Leader(hand.peer.state)
    hand.join(1, 2)
    hand.join(2, 3)
    outputs = hand.disk()
    assert {packet.conn for packet in of(outputs, o.SendPackets)} == {1, 2}
    assert hand.peer.role.phase is LeaderPhase.EPOCH_ACK


# ---- the kept lists, and their text

OLD_LIST, NEW_LIST, NEXT_LIST = (membership_of(range(1, last)) for last in (4, 6, 8))
GROUPED = Membership(NEW_LIST.servers, {1: (1, 2), 2: (3, 4, 5)}, {1: 2})
KEPT = (Served(OLD_LIST, 3), Served(GROUPED, 7))


def test_who_knows_nothing_of_lists_reads_the_configuration_alone() -> None:
    """As a Java properties file: every line behind it is a comment."""
    text = text_with(NEW_LIST, KEPT)
    assert parse_membership(text) == parse_membership(NEW_LIST.text())
    behind = text.removeprefix(NEW_LIST.text() + "\n").split("\n")
    assert all(line.startswith("#") for line in behind)


def test_lists_are_read_as_they_were_written() -> None:
    found = lists_in(text_with(NEW_LIST, KEPT))
    assert [(one.membership.text(), one.epoch) for one in found] == [
        (OLD_LIST.text(), 3),
        (GROUPED.text(), 7),
    ]
    assert lists_in(NEW_LIST.text()) == ()


def test_a_configuration_that_is_proposed_stands_before_the_lists() -> None:
    """Whoever looks for lists alone finds the same as without it."""
    text = text_with(NEW_LIST, KEPT, NEXT_LIST)
    assert parse_membership(text) == parse_membership(NEW_LIST.text())
    assert lists_in(text) == lists_in(text_with(NEW_LIST, KEPT))
    assert proposed_in(text) == proposed_in(text_with(NEW_LIST, (), NEXT_LIST)) == NEXT_LIST
    assert proposed_in(text_with(NEW_LIST, KEPT)) is None


@pytest.mark.parametrize("behind", ["#served", "#served 3", "#served 3\n#server.1=nowhere"])
def test_a_list_that_cannot_be_read_is_a_fault(behind: str) -> None:
    with pytest.raises(ValueError, match=r"."):
        lists_in(NEW_LIST.text() + "\n" + behind)


def test_a_list_is_kept_beside_those_before_it_until_it_is_established() -> None:
    lists = begun((Served(OLD_LIST, 1),), NEW_LIST, 2)
    assert lists == (Served(OLD_LIST, 1), Served(NEW_LIST, 2))
    assert begun(lists, NEXT_LIST, 3) == (*lists, Served(NEXT_LIST, 3))
    assert begun(lists, OLD_LIST, 3) == (Served(NEW_LIST, 2), Served(OLD_LIST, 3)), (
        "the last is the newest"
    )
    assert established(lists, NEW_LIST, 2) == (Served(NEW_LIST, 2),)


def test_later_epochs_of_the_same_lists_are_stored() -> None:
    """They decide which of the lists is obsolete."""
    state, later = Hand(1, served=KEPT).peer.state, (Served(OLD_LIST, 11), Served(GROUPED, 12))
    state.keep(later)
    assert of(state.out, o.SaveLists) == [o.SaveLists(later)]


def test_a_list_that_stays_counts_since_its_first_epoch() -> None:
    assert begun((Served(OLD_LIST, 1),), OLD_LIST, 5) == (Served(OLD_LIST, 1),)


def test_lists_that_call_the_same_servers_a_majority_need_no_second_one() -> None:
    observer = membership_of([1, 2, 3], [9])
    assert others((verifier_of(OLD_LIST),), (Served(observer, 1),)) == ()
    assert others((verifier_of(NEW_LIST),), KEPT) == (verifier_of(OLD_LIST), verifier_of(GROUPED))


@pytest.mark.parametrize(
    ("host", "has_moved"), [("s3", False), ("elsewhere", True), ("0.0.0.0", False)]
)
def test_a_number_has_moved_if_its_addresses_are_others(host: str, has_moved: bool) -> None:
    line = replace(OLD_LIST.servers[3], addresses=(PeerAddress(host, 2888, 3888),))
    members = Membership({**OLD_LIST.servers, 3: line})
    assert moved(3, members, (Served(OLD_LIST, 1),)) is has_moved


FIRST, SECOND, THIRD = (
    Served(one, at) for at, one in enumerate((OLD_LIST, NEW_LIST, NEXT_LIST), 1)
)


@pytest.mark.parametrize(
    ("kept", "theirs", "left"),
    [
        ((FIRST, SECOND), (SECOND,), (SECOND,)),
        ((FIRST, SECOND), (Served(NEW_LIST, 5),), (SECOND,)),
        ((FIRST, SECOND, THIRD), (SECOND,), (SECOND, THIRD)),
        ((FIRST, SECOND), (FIRST,), (FIRST, SECOND)),
        ((FIRST, SECOND), (THIRD,), (FIRST, SECOND)),
        ((FIRST, SECOND), (FIRST, SECOND), (FIRST, SECOND)),
        ((FIRST, SECOND), (), (FIRST, SECOND)),
    ],
)
def test_what_another_server_has_dropped_is_superseded(
    kept: tuple[Served, ...], theirs: tuple[Served, ...], left: tuple[Served, ...]
) -> None:
    """If the list that it keeps alone is kept here, too, and began later."""
    assert without_superseded(kept, theirs) == left
