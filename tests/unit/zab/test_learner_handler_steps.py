"""The leader's end of one learner's connection alone: its packets, its acks and its deadlines."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest
from role_support import (
    BEGAN,
    FINAL,
    FOREIGN,
    INIT_LIMIT,
    MEMBERS,
    NEW,
    NO_ID,
    OLD,
    PROVISIONAL,
    SYNC_LIMIT,
    Stepped,
    Text,
    to,
    txns,
)

from tests.faults.zab.hand import leader_info, new_leader
from tests.faults.zab.rows import Rows
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute.quorum import Kind
from zkd.base.session_key import SessionKey
from zkd.zab import outputs as o
from zkd.zab.faults import PeerFault
from zkd.zab.identities import NO_SHARED_ZXID
from zkd.zab.leading.learner_handler import ACK_LAG_MS, DISTANCE_MAX_MS, LearnerHandler, relayed
from zkd.zab.leading.learner_handler import HandlerPhase as Phase
from zkd.zab.leading.synchronize import Decision
from zkd.zab.progress import DiskMarks

CONN = 7
LOG = Rows([OLD + 1, OLD + 2, NEW + 1])
MARKS = DiskMarks(FINAL.id, {1: OLD + 3})
UNANIMOUS = replace(FINAL, unanimous=True)
KEY = SessionKey("1" * 64)


def connected(**changes):
    """Server 3, and its handler for server 1."""
    server = Stepped(3, **changes)
    handler = LearnerHandler(server.state, CONN)
    handler.sid = 1
    return server, handler


def serving(*proposed_ms):
    """The same after UPTODATE, with a proposal at each of these times."""
    server, handler = connected()
    handler.send_history(NEW, NEW), handler.send_up_to_date()
    for ms in proposed_ms:
        server.at(ms), handler.proposed(handler.sent + 1)
    return server, handler


def statement(identity, **facts):
    return json.dumps(identity.fields() | facts).encode()


def begins_after(server, condition, ms):
    """Whether `condition` is false until `ms`, and true afterward. None stands for never."""
    wanted = {100 * INIT_LIMIT: False} if ms is None else {ms: False, ms + 1: True}
    return {at: server.at(at) and condition() for at in wanted} == wanted


def test_nothing_is_known_of_a_new_connection():
    server = Stepped(3)
    handler = LearnerHandler(server.state, CONN)
    for names, value in {
        "sid rolled_back identity sync oldest side heartbeats room heard_ms": None,
        "observer relayed empty has_read_up_to_date": False,
        "last_zxid sent acked read answered": 0,
        "feeds": (),
        "marks": {},
        "phase": Phase.INFO,
        "synced_ms": BEGAN + INIT_LIMIT + SYNC_LIMIT,
    }.items():
        for name in names.split():
            assert getattr(handler, name) == value, name
    assert not handler.extend_join(True)
    assert begins_after(server, handler.is_overdue, INIT_LIMIT)


def test_only_a_phase_that_awaits_the_learner_has_a_deadline():
    limits = dict.fromkeys((Phase.INFO, Phase.ACK_EPOCH, Phase.SYNC), 50 + INIT_LIMIT)
    limits[Phase.LIVE] = 50 + SYNC_LIMIT
    for phase in Phase:
        server, handler = connected()
        server.at(50), handler.enter(phase)
        assert begins_after(server, handler.is_overdue, limits.get(phase)), phase
        assert (handler.extend_sync(), handler.phase) == (phase is Phase.SYNC, phase)


def test_each_step_of_the_handshake_has_its_packet_and_its_phase():
    server, handler = connected()
    truncation = Decision(Kind.TRUNC, OLD + 2, OLD + 2)
    for call, packets, phase, transfer in (
        ((handler.send_leader_info, 2), [leader_info(2)], Phase.ACK_EPOCH, None),
        ((handler.begin_sync, truncation), [(Kind.TRUNC, OLD + 2)], Phase.ACK_EPOCH, Kind.DIFF),
        ((handler.send_new_leader, 2, LOG), [new_leader(2, MEMBERS)], Phase.SYNC, Kind.DIFF),
        ((handler.new_leader_acknowledged, NEW), [], Phase.SYNCED, None),
        ((handler.send_up_to_date,), [(Kind.UP_TO_DATE, -1)], Phase.LIVE, None),
    ):
        assert server.do(*call) == [(CONN, *packet[:3]) for packet in packets]
        assert (handler.phase, handler.sync) == (phase, transfer)
    assert handler.heard_ms == BEGAN
    assert server.do(handler.warn, "why") == [o.Warned(Text("1", "why"))]


def test_each_connection_is_offered_its_own_side_connection():
    server, handler = connected(side_connections=True)
    other = LearnerHandler(server.state, CONN + 1)
    other.sid = handler.sid
    assert server.do(handler.send_up_to_date) == [(CONN, Kind.UP_TO_DATE, -1, handler.side_offer())]
    assert other.side_offer() != handler.side_offer()


# ---- discovery


@pytest.mark.parametrize(
    ("own", "theirs", "named", "is_refused"),
    [
        (None, FOREIGN, True, False),
        (FINAL, None, True, False),
        (FINAL, FINAL, True, False),
        (FINAL, FOREIGN, False, True),
        (PROVISIONAL, FOREIGN, False, False),
        (PROVISIONAL, FOREIGN, True, True),
        (PROVISIONAL, EnsembleIdentity(FOREIGN.id), True, False),
    ],
)
def test_a_learner_of_another_ensemble_is_refused(own, theirs, named, is_refused):
    server, handler = connected(identity=own)
    stated = statement(theirs) if theirs else b""
    if is_refused:
        with pytest.raises(PeerFault, match=theirs.id):
            handler.take_identity(1, stated, named=named)
    else:
        handler.take_identity(1, stated, named=named), handler.check_identity(1, named=named)
    assert server.taken() == ([o.Stranger(1, theirs, own)] if is_refused else [])
    assert handler.identity == (own and theirs)


@pytest.mark.parametrize(
    ("marks", "said", "current", "last", "is_old"),
    [
        (MARKS, None, 1, OLD + 2, True),
        (MARKS, None, 1, OLD + 3, None),
        (MARKS, None, 2, OLD + 2, None),
        (MARKS, None, 0, 0, None),
        (MARKS, None, 1, -1, None),
        (MARKS, False, 1, OLD + 2, False),
        (MARKS, True, 1, OLD + 2, True),
        (DiskMarks(), None, 1, OLD + 2, None),
        (None, True, 1, OLD + 2, False),
    ],
)
def test_a_disk_is_old_by_its_own_word_or_else_by_its_mark(marks, said, current, last, is_old):
    server, handler = connected(identity=FINAL, progress=marks)
    handler.take_identity(1, statement(FINAL, rolled_back=said), named=True)
    handler.last_zxid = last
    found = [o.RolledBack(1, last, OLD + 3, 3)] if is_old and not said else []
    assert (server.do(handler.check_disk, current), handler.rolled_back) == (found, is_old)


@pytest.mark.parametrize(
    ("theirs", "observer", "last", "is_foreign"),
    [
        (FINAL, False, OLD + 2, False),
        (NO_ID, False, OLD + 2, True),
        (NO_ID, True, OLD + 2, True),
        (None, False, OLD + 2, True),
        (None, True, OLD + 2, False),
        (NO_ID, False, 1, True),
        (NO_ID, False, 0, False),
    ],
)
def test_data_without_a_unanimous_id_is_foreign_and_no_old_disk(theirs, observer, last, is_foreign):
    server, handler = connected(identity=UNANIMOUS, progress=MARKS)
    handler.take_identity(1, statement(theirs) if theirs else b"", named=True)
    handler.observer, handler.last_zxid = observer, last
    assert handler.has_foreign_data is is_foreign
    found = [] if is_foreign else [o.RolledBack(1, max(last, OLD), OLD + 3, 3)]
    assert server.do(handler.check_disk, 1) == found


# ---- synchronization


@pytest.mark.parametrize(
    ("last", "identity", "forced", "kind"),
    [
        (OLD + 3, None, False, Kind.SNAP),
        (OLD + 3, FINAL, False, Kind.TRUNC),
        (3 << 32, None, False, Kind.DIFF),
        (3 << 32, None, True, Kind.SNAP),
    ],
)
def test_the_transfer_depends_on_the_learner_and_the_settings(last, identity, forced, kind):
    _, handler = connected(force_snapshot=forced)
    handler.last_zxid, handler.identity = last, identity
    assert handler.choose_sync(LOG, NEW + 1, 3 << 32).kind == kind


@pytest.mark.parametrize(
    ("after", "unlogged", "sent"), [(4, (), 5), (5, (), 5), (6, (), 6), (4, (6, 7, 8), 8)]
)
def test_a_history_has_the_rows_of_the_log_and_then_the_unlogged_commits(after, unlogged, sent):
    server, handler = connected()
    wanted = [o.SendHistory(CONN, after, 5)] if after < 5 else []
    for zxid in unlogged:
        wanted += [(CONN, Kind.PROPOSAL, zxid, b"body"), (CONN, Kind.COMMIT, zxid)]
    assert server.do(handler.send_history, after, 5, txns(*unlogged)) == wanted
    assert handler.sent == handler.acked == sent
    assert begins_after(server, handler.is_overdue, None if after < 5 else INIT_LIMIT)


def test_the_deadline_after_a_snapshot_begins_when_all_is_sent():
    server, handler = connected()
    assert server.do(handler.begin_sync, Decision(Kind.SNAP, 0, 0)) == [o.SendSnapshot(CONN)]
    assert (handler.phase, handler.sync) == (Phase.SNAPSHOT, Kind.SNAP)
    handler.send_new_leader(2, LOG), server.at(2 * INIT_LIMIT)
    assert not handler.is_overdue()
    handler.all_sent()
    assert begins_after(server, handler.is_overdue, 3 * INIT_LIMIT)


@pytest.mark.parametrize(
    ("last", "committed", "shared"),
    [
        (NEW + 2, 0, NEW + 1),
        (NEW + 2, OLD + 1, NEW + 1),
        (NEW + 2, OLD + 3, OLD + 2),
        (NEW + 2, 5, NEW + 1),
        (5, 5, NO_SHARED_ZXID),
    ],
)
def test_identity_has_the_last_zxid_that_both_logs_may_share(last, committed, shared):
    server, handler = connected(identity=FINAL)
    handler.take_identity(1, statement(FINAL, committed=committed), named=True)
    handler.last_zxid = last
    assert server.do(handler.send_new_leader, 2, LOG) == [
        (CONN, Kind.IDENTITY, shared, FINAL.text().encode()),
        *to([CONN], new_leader(2, MEMBERS)),
    ]


@pytest.mark.parametrize(
    ("own", "stated", "is_sent"),
    [
        (KEY, statement(FINAL, session_key=["", False]), True),
        (KEY, statement(FINAL), False),
        (KEY, b"", False),
        (None, statement(FINAL, session_key="unread"), False),
    ],
    ids=["both", "an older zkd", "Apache ZooKeeper", "only the learner"],
)
def test_the_session_key_is_sent_only_if_both_servers_know_such_keys(own, stated, is_sent):
    server, handler = connected(identity=FINAL, session_key=own)
    handler.take_identity(1, stated, named=True)
    kinds = [packet[1] for packet in server.do(handler.send_new_leader, 2, LOG)]
    assert (Kind.SESSION_KEY in kinds) is is_sent


@pytest.mark.parametrize(
    ("history", "committed", "ms"), [(5, 5, 50 + SYNC_LIMIT), (5, 6, None), (6, 5, None)]
)
def test_outstanding_proposals_are_timed_from_the_ack_of_newleader(history, committed, ms):
    server, handler = connected()
    handler.send_history(history, history), handler.send_new_leader(2, LOG), handler.proposed(6)
    server.at(50), handler.new_leader_acknowledged(committed)
    assert begins_after(server, handler.is_slow, ms)
    handler.acknowledged(6, committed)
    assert not handler.is_slow()


# ---- broadcast


@pytest.mark.parametrize(
    ("acks", "timed_from"),
    [((), 10), ((1,), 30), ((1, 2, 1), 30), ((1, 2, 3), None), ((3,), None)],
)
def test_the_oldest_and_the_newest_proposal_are_timed(acks, timed_from):
    server, handler = serving(10, 20, 30)
    for counter in acks:
        handler.acknowledged(NEW + counter, NEW + 2)
    assert handler.acked == NEW + max(acks, default=0)
    assert begins_after(server, handler.is_slow, timed_from and timed_from + SYNC_LIMIT)


@pytest.mark.parametrize(("ack", "committed", "named"), [(3, 0, 1), (4, 2, 1), (5, 4, 4)])
def test_an_ack_may_neither_skip_an_outstanding_proposal_nor_invent_one(ack, committed, named):
    _, handler = serving(0, 0, 0, 0)
    handler.acknowledged(NEW + 1, NEW)
    with pytest.raises(PeerFault) as fault:
        handler.acknowledged(NEW + ack, NEW + committed)
    assert str(fault.value) == Text(hex(NEW + ack), hex(NEW + named))
    assert handler.acked == NEW + 1


@pytest.mark.parametrize("allowed", [True, False])
def test_commitpoint_is_sent_only_after_uptodate_and_if_the_leader_allows_it(allowed):
    server, handler = connected(identity=FINAL, delivers_ahead=allowed)
    handler.take_identity(1, statement(FINAL, commit_point=True), named=True)
    handler.send_history(NEW, NEW), handler.new_leader_acknowledged(NEW), handler.proposed(NEW + 1)
    assert server.at(ACK_LAG_MS + 1).do(handler.prove_commit, NEW + 1) == []
    handler.send_up_to_date()
    assert (
        server.do(handler.prove_commit, NEW + 1) == [(CONN, Kind.COMMIT_POINT, NEW + 1)] * allowed
    )


def test_only_zkd_is_known_to_have_logged_the_history_before_a_later_ack():
    for identity, durable in ((None, 0), (FINAL, NEW)):
        _, handler = serving(0)
        handler.identity = identity
        assert handler.durable() == durable
        handler.acknowledged(NEW + 1, NEW)
        assert handler.durable() == NEW + 1


@pytest.mark.parametrize(("proposals", "ms"), [((), None), ((10, 20), 50 + SYNC_LIMIT)])
def test_progress_before_uptodate_restarts_the_deadlines(proposals, ms):
    server, handler = serving(*proposals)
    server.at(50), handler.extend_catch_up()
    handler.acknowledged(handler.sent - 1, NEW)
    assert begins_after(server, handler.is_overdue, 50 + SYNC_LIMIT)
    assert begins_after(server, handler.is_slow, ms)


@pytest.mark.parametrize(
    ("ms", "backlogs", "writes_wait", "timed_from"),
    [
        (INIT_LIMIT - 1, [True], True, INIT_LIMIT - 1),
        (INIT_LIMIT, [True], False, INIT_LIMIT),
        (INIT_LIMIT + 50, [True], False, 50),
        (60, [False, True], False, 50),
    ],
)
def test_a_first_backlog_excuses_late_acks_for_a_time(ms, backlogs, writes_wait, timed_from):
    for count in (1, 2):
        server, handler = serving()
        server.at(50), handler.extend_catch_up()
        for _ in range(count):
            handler.proposed(handler.sent + 1)
        server.at(ms)
        assert {handler.extend_join(backlog) for backlog in backlogs} == {writes_wait}
        handler.acknowledged(handler.sent - 1, NEW)
        assert begins_after(server, handler.is_slow, timed_from + SYNC_LIMIT)


def test_the_pings_after_uptodate_are_answered_in_order():
    server, handler = connected()
    assert server.do(handler.ping, NEW, 9, 99) == [(CONN, Kind.PING, NEW)]
    handler.send_up_to_date(), handler.ping(NEW, 1, 11), server.at(50), handler.ping(NEW, 2, 22)
    assert [ping.sent_ms for ping in handler.pings] == [BEGAN, BEGAN + 50]
    for wanted in ((1, 11), (2, 22), (2, 22)):
        handler.ping_answered()
        assert (handler.answered, handler.read) == wanted


@pytest.mark.parametrize(
    ("knows_distance", "proposals", "was_late", "is_sent"),
    [
        (False, (), False, True),
        (True, (0,), False, True),
        (True, (), True, True),
        (True, (), False, False),
    ],
)
def test_one_extra_ping_measures_a_round_trip_of_interest(
    knows_distance, proposals, was_late, is_sent
):
    server, handler = serving(*proposals)
    if knows_distance:
        handler.ping(NEW, 0, 0), handler.ping_answered()
    ping = CONN, Kind.PING, NEW + len(proposals)
    assert server.do(handler.measure, was_late=was_late) == [ping] * is_sent
    assert server.do(handler.measure, was_late=was_late) == []
    handler.ping_answered()
    assert (handler.answered, handler.read) == (0, 0), "its answer proves nothing"


@pytest.mark.parametrize(
    ("trips", "open_ms", "late_ms"),
    [
        ((), None, 0),
        ((), 70, 70),
        ((30,), None, 0),
        ((30, 80, 20, 50), None, 60),
        ((30, 80), 40, 50),
        ((30, 80), 100, 70),
        ((DISTANCE_MAX_MS + 5,), None, 5),
    ],
)
def test_a_round_trip_counts_beyond_the_distance_and_once_if_it_has_ended(trips, open_ms, late_ms):
    (server, handler), ms = serving(), 0
    for trip in trips:
        handler.ping(NEW, 0, 0), server.at(ms := ms + trip), handler.ping_answered()
    if open_ms:
        handler.ping(NEW, 0, 0), server.at(ms + open_ms)
    assert handler.take_round_trip_ms() == late_ms
    assert handler.take_round_trip_ms() == (open_ms - min(trips, default=0) if open_ms else 0)


def test_an_observer_with_its_own_connection_does_not_count_as_relayed():
    (_, relay), (_, direct) = connected(), connected()
    relay.feeds, direct.sid = (4, 5), 5
    assert relayed(iter([relay, direct])) == {4: relay}
