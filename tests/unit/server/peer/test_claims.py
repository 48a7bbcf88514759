"""A follower's claim of a returning client's session, at the follower and at the leader."""

from __future__ import annotations

import pytest
from member_support import NODE, Member
from peer_support import answers

from zkd.base.bus import messages as bus
from zkd.base.jute import quorum
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import Kind
from zkd.server.peer.sessions import LearnerOwner
from zkd.zab import outputs as o

EPOCH = 1 << 32
SESSION = 3 << 56 | 5
APPLIED = EPOCH + 9
CLAIM = [(Kind.REVALIDATE, APPLIED), (Kind.REQUEST, -1)]
TAKE_OVER = [(Kind.REVALIDATE, -1), (Kind.REQUEST, -1)]


class Follower(Member):
    def __init__(self, folder, offer=b"side 1 1 1 claims"):
        super().__init__(folder)
        self.learn(offer)
        self.sessions.known = lambda: {SESSION: 10000}
        self.password = self.sessions.password(SESSION)

    def claim(self, number, password=None):
        self.asks((number, 0, bus.CLAIM, (SESSION, password or self.password, 10000, APPLIED)))
        return self.sent()

    def reattach(self, number):
        self.asks((number, 0, bus.REATTACH, (SESSION, self.password, 10000, [])))
        return self.sent()

    def hear(self, *, valid):
        revalidated = (Kind.REVALIDATE, -1, quorum.revalidated(SESSION, valid), None)
        self.packets(revalidated, (Kind.SYNC, 0, None, None))
        return self.sent()

    def sent(self):
        return [output.packets[0][:2] for output in self.carriers.take(o.SendPackets)]

    def answers(self):
        return [(answer[0], answer[3]) for answer in answers(self.bus.take("frontend 1"))]


@pytest.fixture
def follower(tmp_path):
    return Follower(tmp_path)


def test_an_accepted_claim_grants_the_session_at_the_confirmation(follower):
    assert follower.claim(6) == CLAIM
    assert follower.hear(valid=True) == follower.answers() == []
    assert (follower.reattach(6), follower.answers()) == ([], [(6, bus.ATTACHED)])
    assert not follower.sessions.claims


def test_a_confirmation_that_overtakes_the_claim_waits_for_it(follower):
    follower.claim(6)
    assert follower.reattach(6) == follower.answers() == []
    assert (follower.hear(valid=True), follower.answers()) == ([], [(6, bus.ATTACHED)])


@pytest.mark.parametrize(("valid", "answer"), [(True, bus.ATTACHED), (False, bus.REFUSED)])
def test_a_declined_claim_is_followed_by_a_revalidation(follower, valid, answer):
    follower.claim(6), follower.hear(valid=False)
    assert (follower.reattach(6), follower.answers()) == (TAKE_OVER, [])
    assert (follower.hear(valid=valid), follower.answers()) == ([], [(6, answer)])


def test_a_declined_claim_is_the_end_if_its_client_has_left(follower):
    follower.claim(6), follower.reattach(6), follower.asks((6, 0, bus.GONE, "client closed"))
    assert follower.hear(valid=False) == follower.answers() == []


def test_a_claim_serves_only_its_own_handshake(follower):
    follower.claim(6), follower.hear(valid=True)
    assert follower.reattach(7) == TAKE_OVER


def test_no_claim_counts_beside_a_connection_that_can_write(follower):
    follower.reattach(5), follower.claim(6), follower.hear(valid=True), follower.hear(valid=True)
    assert follower.answers() == [(5, bus.ATTACHED)]
    assert (follower.claim(7), follower.reattach(6)) == ([], TAKE_OVER)


def test_no_claim_is_made_with_a_wrong_password(follower):
    assert follower.claim(6, bytes(16)) == []


@pytest.mark.parametrize("offer", [None, b"side 1 1 1"], ids=["Apache ZooKeeper", "1.3.0"])
def test_no_claim_goes_to_a_leader_that_would_not_check_it(tmp_path, offer):
    follower = Follower(tmp_path, offer)
    assert (follower.claim(6), follower.reattach(6)) == ([], TAKE_OVER)


def test_an_observer_master_makes_no_claim(follower):
    follower.hand.peer.role.following.serve_observers([], relay=False)
    assert follower.claim(6) == []


def test_a_leader_declines_a_claim_that_may_be_older_than_the_last_move(tmp_path):
    leader = Member(tmp_path)
    leader.lead()
    leader.asks((5, 0, bus.NEW_SESSION, (10000, [])))
    (session,) = leader.sessions.owners

    def is_accepted(zxid):
        before = leader.sessions.owners[session]
        leader.carriers.take(o.SendPackets)
        leader.packets((Kind.REVALIDATE, zxid, quorum.revalidate(session, 10000), None))
        (output,) = leader.carriers.take(o.SendPackets)
        _, valid = quorum.read_revalidated(output.packets[0][2])
        assert leader.sessions.owners[session] == (LearnerOwner(1) if valid else before)
        return valid

    def moves_to_the_leader(number):
        leader.asks(
            (number, 0, bus.REATTACH, (session, leader.sessions.password(session), 10000, []))
        )

    assert is_accepted(EPOCH + 1), "it has never moved"
    assert is_accepted(EPOCH + 1), "this link is the owner"
    assert leader.sessions.declines(session, 2, EPOCH + 1), "another link is not"
    moves_to_the_leader(6)
    assert not is_accepted(EPOCH + 1)
    assert is_accepted(-1), "no claim"
    moves_to_the_leader(7)
    leader.asks((7, 1, Op.CREATE, NODE))
    assert (is_accepted(EPOCH + 1), is_accepted(EPOCH + 2)) == (False, True)
