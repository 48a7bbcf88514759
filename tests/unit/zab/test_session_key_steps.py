"""The exchange of the session key, step by step, and its files."""

from __future__ import annotations

import pytest
from role_support import FINAL, NEW, NO_ID, OLD, Stepped, closed, configuration

from tests.faults.zab.hand import ack_epoch
from zkd.base.jute.quorum import Kind, LearnerInfo, holders
from zkd.base.session_key import SessionKey
from zkd.storage import session_key as key_file
from zkd.storage.files import KEY_NAME
from zkd.zab import outputs as o
from zkd.zab.leading.leader import Leader
from zkd.zab.learning.learner import Learner
from zkd.zab.learning.neighbors import NeighborFailures
from zkd.zab.sessions.keys import key_packet, with_key
from zkd.zab.sessions.tracker import first_session_id, is_keyed, keyed_session_id

NONE, UNUSED, USED = SessionKey(), SessionKey("1" * 64), SessionKey("1" * 64, in_use=True)
OTHER, MADE = SessionKey("2" * 64, in_use=True), "3" * 64
OLDER = None
"""The key that a server states if it knows no session keys."""


class Leading(Stepped):
    """Server 3 serves with follower 1, which has stated the key `theirs`. The other members are
    voter 2 and the observers 4 and 5."""

    def __init__(self, key, theirs=NONE, **changes):
        super().__init__(3, identity=FINAL, session_key=key, new_secret=MADE, **changes)
        self.role = Leader(self.state)
        self.introduce(1, theirs)
        self.save()
        self.begun = self.hear(1, ack_epoch(OLD + 2, 1)) + self.save()
        self.hear(1, (Kind.ACK, NEW))

    @property
    def key(self):
        return self.state.session_key

    def introduce(self, sid, key):
        stated = with_key(FINAL.text().encode(), key, observer=sid > 3)
        kind = Kind.OBSERVER_INFO if sid > 3 else Kind.FOLLOWER_INFO
        self.role.learners.accepted(sid)
        return self.hear(sid, (kind, OLD, LearnerInfo(sid, identity=stated).encode()))

    def synchronize(self, sid, key=NONE):
        self.introduce(sid, key)
        return self.hear(sid, ack_epoch(OLD + 2, -1))

    def join(self, sid, key=NONE):
        return self.synchronize(sid, key) + self.hear(sid, (Kind.ACK, NEW))

    def reports(self, sid, has_key):
        return self.hear(sid, (Kind.KEY_HOLDERS, 0, holders(has_key)))


def sent(conn, key):
    return conn, Kind.SESSION_KEY, int(key.in_use), (("auth", key.secret),)


@pytest.mark.parametrize(
    ("own", "theirs", "chosen"),
    [(USED, OTHER, USED), (NONE, OTHER, OTHER), (NONE, NONE, SessionKey(MADE))],
)
def test_a_leader_keeps_its_key_or_takes_a_voters_or_makes_one(own, theirs, chosen):
    leader = Leading(own, theirs)
    assert leader.key == chosen
    kinds = [output[1] for output in leader.begun if type(output) is tuple]
    assert kinds[-2:] == [Kind.SESSION_KEY, Kind.NEW_LEADER]
    assert sent(1, chosen) in leader.begun
    if own != chosen:
        assert leader.begun[:2] == [o.SaveSessionKey(chosen), o.SaveEpochs(2, 2)]


def alone(observers, **changes):
    """The only voter, which serves."""
    members = configuration(0, (3,), observers)
    server = Stepped(3, members=members, served=(), new_secret=MADE, **changes)
    server.role = Leader(server.state)
    server.save(), server.save()
    return server.state


@pytest.mark.parametrize(
    ("epoch", "log", "in_use"), [(0, [], True), (1, [], False), (0, [1], False)]
)
def test_only_a_new_ensemble_uses_its_key_before_all_members_have_it(epoch, log, in_use):
    stored = {"accepted_epoch": epoch, "current_epoch": epoch, "log": log, "committed": 0}
    state = alone((4,), identity=NO_ID, session_key=NONE, **stored)
    assert state.session_key == SessionKey(MADE, in_use)


def test_a_leader_that_awaits_no_member_uses_the_key_from_the_start():
    assert alone((), identity=FINAL, session_key=UNUSED).session_key == USED


def test_the_use_begins_when_the_last_member_has_stored_the_key():
    leader = Leading(UNUSED)
    leader.join(4)
    leader.role.learners.disconnected(4)
    assert leader.reports(1, {5: True}) == [o.SessionKeyAwaited(frozenset({2}))]
    leader.synchronize(2)
    assert leader.key == UNUSED
    expected = [o.SaveSessionKey(USED), sent(1, USED), sent(2, USED)]
    outputs = leader.hear(2, (Kind.ACK, NEW))
    first = outputs.index(expected[0])  # the ensemble ID becomes unanimous before
    assert outputs[first : first + 3] == expected


def test_an_older_member_ends_the_use_before_it_serves_and_until_it_is_upgraded():
    leader = Leading(USED)
    for sid in (4, 5):
        leader.join(sid)
    outputs = leader.synchronize(2, OLDER)
    assert leader.key == UNUSED
    assert sent(1, UNUSED) in outputs
    assert sent(2, UNUSED) not in outputs
    leader.role.learners.disconnected(2)
    leader.tick(1)
    assert leader.key == UNUSED
    leader.join(2)
    assert leader.key == USED


def test_an_unlisted_server_counts_only_when_a_reconfig_has_added_it():
    leader = Leading(USED)
    leader.join(8, OLDER)
    assert sent(9, USED) in leader.join(9)
    leader.reports(9, {2: False})
    leader.reports(1, {8: False})
    leader.tick(1)
    assert leader.key == USED
    leader.state.see(configuration(NEW + 1, observers=(4, 5, 8)))
    leader.tick(2)
    assert leader.key == UNUSED


def test_a_learner_with_an_invalid_key_is_dropped():
    assert Leading(USED).introduce(2, SessionKey("short")) == closed(2)


@pytest.mark.parametrize(("offered", "kept"), [(OTHER, OTHER), (NONE, UNUSED), (OLDER, UNUSED)])
def test_a_learner_stores_its_leaders_key_before_the_epoch(offered, kept):
    learner = Stepped(1, identity=FINAL, session_key=USED)
    learner.role = Learner(learner.state, NeighborFailures(), 3, observer=False)
    learner.role.connected(7)
    learner.hear(7, (Kind.LEADER_INFO, NEW))
    learner.save()
    packets = [] if offered is OLDER else [key_packet(offered)]
    outputs = learner.hear(7, (Kind.DIFF, OLD + 3), *packets, (Kind.NEW_LEADER, NEW))
    assert outputs.index(o.SaveSessionKey(kept)) < outputs.index(o.SaveEpochs(2, 2))


def test_no_text_of_an_output_shows_the_key():
    assert USED.secret not in repr(o.SaveSessionKey(USED))


def test_the_files_keep_the_key_and_its_use_and_damage_counts_as_a_loss(tmp_path):
    for key in (NONE, UNUSED, USED, UNUSED, OTHER):
        key_file.write(tmp_path, key)
        assert key_file.read(tmp_path) == key
    (tmp_path / KEY_NAME).write_bytes(bytes(65))
    assert key_file.read(tmp_path) == NONE


@pytest.mark.parametrize("server", [0, 1, 128, 255])
def test_only_keyed_ids_have_the_mark(server):
    for number in (0, 2**48 - 1, 2**48, 2**49):
        session = keyed_session_id(server, number)
        assert is_keyed(session)
        assert session >> 56 & 0xFF == server
    for year in range(2022, 2056):
        for day in range(0, 365, 30):
            now_ms = int((year - 1970) * 365.25 + day) * 86_400_000
            assert not is_keyed(first_session_id(server, now_ms))
