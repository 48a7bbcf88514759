"""The state that a server's roles share: the exact outputs and the result of each change."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest
from role_support import (
    BEGAN,
    FINAL,
    FOREIGN,
    MEMBERS,
    NEW,
    NO_ID,
    OLD,
    PROVISIONAL,
    SERVED,
    Stepped,
    configuration,
    reconfig,
    relocated,
    txns,
    weighted,
)

from tests.faults.zab.rows import Rows
from tests.harness.trees import encode_txn
from zkd.base.jute import records, txn
from zkd.base.jute.protocol import Op
from zkd.base.session_key import SessionKey
from zkd.config.servers import OBSERVER, PARTICIPANT
from zkd.zab import outputs as o
from zkd.zab import reconfiguration
from zkd.zab.electing.lists import Served, text_with
from zkd.zab.faults import DriverFault, PeerFault
from zkd.zab.progress import DiskMarks, merged, owner_of, position
from zkd.zab.quorum import verifier_of
from zkd.zab.settings import StoredState, ZabSettings
from zkd.zab.state import PeerState

PAIR = configuration(0, (1, 2))
LOGGED, NEXT, LAST = (configuration(OLD + n, (1, 2, n + 3)) for n in (3, 4, 5))
"""The configurations of reconfigs: at the end of the log, and in the two rows after it."""
ANNOUNCED = configuration(NEW)
"""The configuration in a NEWLEADER."""


def positions(state):
    """The counters of the last received, durable, committed and delivered transactions."""
    at = state.positions
    return tuple(zxid - OLD for zxid in (at.received, at.logged, at.committed, at.delivered))


def verifiers(*memberships):
    return tuple(map(verifier_of, memberships))


def refused(method, *arguments, **keywords):
    with pytest.raises(DriverFault):
        method(*arguments, **keywords)


def activation(members):
    return [o.SaveLists((Served(members, 1),)), o.ConfigurationActivated(members)]


def test_a_server_starts_with_the_state_on_its_disk():
    stored = StoredState(7, 3, 2, OLD + 2, OLD + 2, doubts=4, identity=FINAL, new_id="b")
    state = PeerState(stored, ZabSettings(), Rows(), MEMBERS, None)
    assert (state.sid, state.accepted, state.current, state.wanted) == (7, 3, 2, (3, 2))
    assert (state.sound, state.doubts, state.identity, state.new_id) == (True, 4, FINAL, "b")
    assert (state.now_ms, state.side_stalls, state.disloyal, state.configured) == (0, 0, 0, 1)
    assert (state.oracle, state.out, state.settled, state.last_zxid) == (None, [], True, OLD + 2)
    assert (state.abstention.is_lasting, state.below_accepted.persists) == (False, False)
    refused(Stepped, 1, current_epoch=2)
    refused(Stepped, 1, committed=OLD + 4)


# ---- configurations


@pytest.mark.parametrize(
    ("members", "seen", "served", "last_seen", "counted", "edited"),
    [
        (MEMBERS, None, [MEMBERS], MEMBERS, [], False),
        (MEMBERS, PAIR, [MEMBERS], MEMBERS, [], False),
        (NEXT, LOGGED, [MEMBERS], NEXT, [MEMBERS], False),
        (MEMBERS, LOGGED, [MEMBERS], LOGGED, [LOGGED], False),
        (MEMBERS, NEXT, [MEMBERS], MEMBERS, [], False),
        (MEMBERS, ANNOUNCED, [], ANNOUNCED, [ANNOUNCED], False),
        (MEMBERS, ANNOUNCED, [MEMBERS, PAIR], ANNOUNCED, [ANNOUNCED, PAIR], True),
        (MEMBERS, ANNOUNCED, [PAIR, MEMBERS], MEMBERS, [PAIR], True),
    ],
)
def test_the_configurations_that_count_after_a_restart(
    members, seen, served, last_seen, counted, edited
):
    state = Stepped(1, members=members, seen=seen, served=[Served(one, 1) for one in served]).state
    assert (state.committed, state.last_seen, state.edited) == (members, last_seen, edited)
    assert state.verifiers == verifiers(members, *counted)


def test_a_reconfig_is_stored_and_commits_the_previous_reconfig():
    seen, later = o.ConfigurationSeen, configuration(NEW + 1)
    for pending, new, outputs, committed in [
        (None, NEXT, [seen(NEXT)], MEMBERS),
        (LOGGED, LOGGED, [], MEMBERS),
        (LOGGED, NEXT, [*activation(LOGGED), seen(NEXT)], LOGGED),
        (LOGGED, ANNOUNCED, [seen(ANNOUNCED)], MEMBERS),
        (LOGGED, MEMBERS, [], MEMBERS),
        (ANNOUNCED, MEMBERS, [seen(MEMBERS)], MEMBERS),
        (ANNOUNCED, later, [seen(later)], MEMBERS),
    ]:
        server = Stepped(1, seen=pending)
        assert server.do(server.state.see_next, new) == outputs
        assert (server.state.committed, server.state.last_seen) == (committed, new)
    server = Stepped(1, members=LOGGED)
    assert server.do(server.state.see_next, NEXT) == [seen(NEXT)]
    assert server.state.configured == 2


def test_configurations_are_stored_before_their_transactions():
    seen, both = o.ConfigurationSeen, [reconfig(NEXT), reconfig(LAST)]
    for enabled, members, rows, outputs in [
        (False, MEMBERS, both, []),
        (True, MEMBERS, txns(OLD + 4, OLD + 5), []),
        (True, MEMBERS, [reconfig(NEXT), *txns(OLD + 5)], [seen(NEXT)]),
        (True, MEMBERS, both, [seen(NEXT), *activation(NEXT), seen(LAST)]),
        (True, NEXT, [reconfig(LOGGED), reconfig(LAST)], [seen(LAST)]),
        (True, ANNOUNCED, both, []),
    ]:
        server = Stepped(1, members=members, reconfig_enabled=enabled)
        assert server.do(server.state.append, rows) == [*outputs, o.Append(rows)]


@pytest.mark.parametrize(
    ("seen", "after_role", "after_truncation"),
    [
        (configuration(OLD + 2), True, True),
        (LOGGED, True, False),
        (NEXT, False, False),
        (ANNOUNCED, True, True),
    ],
)
def test_a_reconfig_counts_only_while_the_log_has_it(seen, after_role, after_truncation):
    state = Stepped(1).state
    state.see(seen)
    state.forget_unreceived()
    assert state.last_seen == (seen if after_role else MEMBERS)
    state.truncate(OLD + 2)
    assert state.last_seen == (seen if after_truncation else MEMBERS)


def test_earlier_member_lists_count_until_the_epoch_is_established():
    server = Stepped(1, members=PAIR)
    state, own, theirs = server.state, Served(PAIR, 2), relocated(PAIR, 2, "0.0.0.0")
    assert server.do(state.begin_by, theirs, 2, SERVED) == [o.SaveLists((*SERVED, own))]
    assert state.list_to_send() == text_with(PAIR, SERVED)
    assert server.do(state.serve_by, theirs, 2) == [o.SaveLists((own,))]
    assert state.verifiers == verifiers(PAIR)
    assert server.do(state.serve_by, theirs, 3) == []
    assert server.do(state.serve_by, MEMBERS, 4) == [o.SaveLists((Served(MEMBERS, 4),))]
    assert state.list_to_send() == MEMBERS.text()
    state.see(NEXT)
    assert state.list_to_send() == text_with(NEXT, [Served(MEMBERS, 4)])
    assert Stepped(1, served=()).state.list_to_send() == MEMBERS.text()


def test_a_newer_configuration_comes_with_its_member_lists():
    for theirs, kept in ([], Served(NEXT, 1)), ([Served(PAIR, 5)], Served(PAIR, 5)):
        server = Stepped(1, seen=ANNOUNCED)
        assert server.do(server.state.take_over, NEXT, theirs) == [o.SaveLists((kept,))]
        assert (server.state.committed, server.state.last_seen) == (NEXT, ANNOUNCED)


def test_only_valid_reconfigs_are_read():
    rows = [reconfig(LOGGED), reconfig(NEXT), *txns(OLD + 5)]
    assert reconfiguration.reconfigs_in(rows) == rows[:2]
    assert reconfiguration.last_configuration(rows) == NEXT
    header = txn.TxnHeader(0, 0, NEXT.version, 0, Op.RECONFIG)
    for body in (
        reconfig(LAST)[1],
        reconfig(NEXT)[1][:40],
        reconfig(configuration(NEXT.version, ()))[1],
        reconfig(replace(NEXT, groups={1: (1,)}))[1],
        encode_txn(header, records.SetDataTxn("/zookeeper/config", None, -1)),
    ):
        with pytest.raises(PeerFault, match=f"{NEXT.version:x}"):
            reconfiguration.last_configuration([(NEXT.version, body)])


def test_an_unlisted_server_follows_without_a_vote():
    for sid, role, votes in (1, PARTICIPANT, True), (4, OBSERVER, False), (9, PARTICIPANT, False):
        assert reconfiguration.role_of(sid, MEMBERS) == role
        assert reconfiguration.is_participant(sid, MEMBERS) == votes


def test_who_leads_after_a_reconfig():
    acknowledged = {1: 8, 2: 7, 3: 9, 4: 9, 6: 8}
    for before, after, leader in [
        (MEMBERS, MEMBERS, 3),
        (PAIR, MEMBERS, 3),
        (relocated(MEMBERS, 3, "0.0.0.0"), MEMBERS, 3),
        (MEMBERS, relocated(MEMBERS, 3, "new"), 1),
        (MEMBERS, relocated(MEMBERS, 3, "s3", port=2889), 1),
        (MEMBERS, configuration(0, (1, 2), (3,)), 1),
        (MEMBERS, configuration(0, (1, 6, 7)), 6),
        (MEMBERS, weighted(PAIR, 1), 2),
        (MEMBERS, relocated(configuration(0, (3,)), 3, "new"), 3),
    ]:
        assert reconfiguration.next_leader(3, before, after, acknowledged) == leader, after


# ---- the identity and the marks


def test_only_an_identity_that_is_not_final_is_replaced():
    for own, new, adopts in [
        (None, FINAL, False),
        (FINAL, FOREIGN, False),
        (NO_ID, NO_ID, False),
        (PROVISIONAL, FINAL, True),
    ]:
        server = Stepped(1, identity=own)
        assert server.do(server.state.identify, new) == [o.SaveIdentity(new)] * adopts
        assert (server.state.identity, server.state.highest_epoch) == (new if adopts else own, 1)
    assert Stepped(1, identity=replace(FINAL, floor=9)).state.highest_epoch == 9


def test_only_a_final_identity_is_stored_as_unanimous_and_only_when_that_changes():
    everywhere = replace(FINAL, unanimous=True)
    for own, unanimous, after in [
        (None, True, None),
        (PROVISIONAL, True, PROVISIONAL),
        (FINAL, False, FINAL),
        (FINAL, True, everywhere),
        (everywhere, True, everywhere),
        (everywhere, False, FINAL),
    ]:
        server = Stepped(1, identity=own)
        outputs = server.do(server.state.set_unanimous, unanimous)
        assert (outputs, server.state.identity) == ([o.SaveIdentity(after)] * (after != own), after)


def test_a_session_key_is_stored_only_if_it_is_new_and_the_server_keeps_one():
    key = SessionKey("1" * 64)
    for own, stores in (None, False), (key, False), (SessionKey(), True):
        server = Stepped(1, session_key=own)
        assert server.do(server.state.keep_session_key, key) == [o.SaveSessionKey(key)] * stores


def test_marks_are_valid_only_for_their_ensemble():
    for identity, owner, valid in (
        (FINAL, FINAL.id, True),
        (FOREIGN, FINAL.id, False),
        (None, "", True),
    ):
        marks = DiskMarks(owner, {2: 5})
        state = Stepped(1, identity=identity, progress=marks).state
        assert state.progress == (marks if valid else DiskMarks())
    assert owner_of(NO_ID) != owner_of(NO_ID.renewed(OLD))


def test_marks_are_durable_only_when_the_verdict_on_the_disk_changes():
    server = Stepped(1, identity=FINAL, progress=DiskMarks(FINAL.id))
    state = server.state
    for mark, is_old, saves in (
        (5, False, [False]),
        (5, False, []),
        (5, True, [True]),
        (6, True, [False]),
    ):
        stored = DiskMarks(FINAL.id, {2: mark}, is_old)
        outputs = server.do(state.keep_progress, {2: mark}, rolled_back=is_old)
        assert outputs == [o.SaveProgress(stored, durable) for durable in saves]
        assert (state.marks, state.rolled_back) == ({2: mark}, is_old)
    cleared = o.SaveProgress(DiskMarks(owner_of(NO_ID)), True)
    assert server.do(state.forget_identity) == [o.SaveIdentity(NO_ID), cleared]
    server = Stepped(1)
    assert server.do(server.state.keep_progress, {2: 5}, rolled_back=True) == []
    assert (server.state.marks, server.state.rolled_back) == ({}, False)


def test_the_stored_form_of_the_marks():
    for is_old in (False, True):
        marks = DiskMarks("a", {2: 2**63 - 1, 0: 0}, is_old, not is_old)
        fields = {"ensemble": "a", "marks": {"0": "0x0", "2": "0x7fffffffffffffff"}}
        fields |= {"rolled_back": is_old, "loss_accepted": not is_old}
        assert marks.encode() == json.dumps(fields).encode() + b"\n"
        assert DiskMarks.parse(marks.encode()) == marks
    for invalid in ([], {"1": 1}, {"-1": "0x1"}, {"1": hex(2**63)}):
        with pytest.raises(ValueError, match=r"\w"):
            DiskMarks.parse(json.dumps(fields | {"marks": invalid}).encode())


def test_a_learner_keeps_only_its_marks_of_voters_from_earlier_epochs():
    own = {1: OLD + 5, 2: OLD + 5, 3: OLD + 5, 4: NEW, 9: OLD}
    marks = merged(own, {1: OLD, 2: NEW, 4: 0}, 2, {1, 2, 3, 4})
    assert marks == {1: OLD + 5, 2: NEW, 3: OLD + 5, 4: 0}
    assert (position(1, OLD + 3), position(2, OLD + 3)) == (OLD + 3, NEW)


# ---- the disk


def test_clients_see_only_what_is_committed_and_durable():
    server, rows = Stepped(1), txns(OLD + 4, OLD + 5, OLD + 6)
    state = server.state
    for (method, *arguments), outputs, after, settled in [
        ((state.positions.log, OLD + 3), [], (3, 3, 2, 2), True),
        ((state.append, rows), [o.Append(rows)], (6, 3, 2, 2), False),
        ((state.commit, OLD + 4), [o.Committed(OLD + 3)], (6, 3, 4, 3), False),
        ((state.deliver,), [], (6, 3, 4, 3), False),
        ((state.positions.log, OLD + 6), [], (6, 6, 4, 3), True),
        ((state.deliver,), [o.Committed(OLD + 4)], (6, 6, 4, 4), True),
        ((state.truncate, OLD + 5), [o.Truncate(OLD + 5)], (5, 5, 4, 4), False),
        ((state.truncated, OLD + 5), [], (5, 5, 4, 4), True),
    ]:
        assert server.do(method, *arguments) == outputs
        assert (positions(state), state.settled) == (after, settled)
    refused(state.truncated, OLD + 5)
    refused(state.positions.log, OLD + 4)
    refused(state.positions.log, OLD + 6)


def test_a_server_that_delivers_ahead_shows_a_commit_before_it_has_stored_it():
    server = Stepped(1, delivers_ahead=True)
    state = server.state
    assert state.positions.stored == OLD + 2
    state.append(txns(OLD + 4, OLD + 5))
    assert server.do(state.commit, OLD + 4) == [o.Committed(OLD + 4)]
    assert state.positions.stored == OLD + 3
    state.positions.log(OLD + 5)
    assert state.positions.stored == OLD + 4


def test_the_first_commit_of_an_empty_log_waits_for_the_disk_too():
    server = Stepped(1, log=(), committed=0)
    server.state.append(txns(OLD + 1))
    assert server.do(server.state.commit, OLD + 1) == []


def test_epochs_count_once_they_are_saved():
    server = Stepped(1)
    state = server.state
    assert server.do(state.save_epochs, 3, 2) == [o.SaveEpochs(3, 2)]
    assert (state.accepted, state.current, state.settled) == (1, 1, False)
    for epochs in (0, 1), (1, 0), (4, 2), (3, 3):
        refused(state.epochs_saved, *epochs)
    for epochs in (1, 1), (3, 1), (3, 2):
        state.epochs_saved(*epochs)
        assert (state.accepted, state.current, state.settled) == (*epochs, epochs == (3, 2))


@pytest.mark.parametrize("end", [7, 10])
def test_a_snapshot_replaces_a_damaged_state(end):
    server = Stepped(1, trusted=False, sound=False, doubts=3)
    state, zxid, rows = server.state, OLD + 7, txns(*range(OLD + 8, OLD + end + 1))
    for result in (None, zxid):
        refused(state.snapshot_received, result)
        assert server.do(state.receive_snapshot, 9, zxid) == [o.ReceiveSnapshot(9, zxid)]
        refused(state.snapshot_received, OLD)
        assert not state.settled
        state.snapshot_received(result)
        assert state.settled
    outputs = server.do(state.install, zxid, rows, OLD + end, 2)
    assert outputs == [o.InstallSnapshot(zxid, rows, OLD + end, 2, 2)]
    assert (positions(state), state.settled, state.last_zxid) == ((end, 7, 7, 7), False, -1)
    refused(state.installed, OLD)
    state.installed(zxid)
    assert (positions(state), state.settled, state.last_zxid) == ((end, end, 7, 7), True, OLD + end)
    assert (state.accepted, state.current, state.sound, state.doubts) == (2, 2, True, None)


def test_freshness_does_not_wait_for_the_start_of_an_epoch():
    state = Stepped(1).state
    for zxid, awaited in (OLD + 3, OLD + 3), (NEW, 0):
        state.mark(zxid, BEGAN)
        assert state.freshness.latest == (awaited, BEGAN)
