"""What a member's peer sends while a quorum has committed more than its own log has."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from member_support import NODE, Member
from peer_support import transactions

from tests.faults.zab.hand import bare
from zkd.base import budget
from zkd.base.bus import messages as bus
from zkd.base.bus.txns import BODY, ZXID
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import Kind

EPOCH = 1 << 32


def ahead(folder: Path) -> Member:
    folder.mkdir()
    member = Member(folder)
    state = member.hand.peer.state
    state.settings = replace(state.settings, delivers_ahead=True)
    return member


def proposals(folder: Path) -> list[tuple[int, int, bytes, None]]:
    """A leader's PROPOSALs of a session and of its create."""
    leader = ahead(folder)
    leader.lead()
    leader.asks((5, 0, bus.NEW_SESSION, (10000, [])), (5, 1, Op.CREATE, NODE))
    return [(Kind.PROPOSAL, txn[ZXID], txn[BODY], None) for txn in leader.stores()]


def committed(messages: list[object]) -> list[int]:
    return [one.zxid - EPOCH for one in messages if isinstance(one, bus.CommittedMessage)]


def follower_ahead(folder: Path) -> Member:
    member = ahead(folder / "follower")
    member.learn()
    commits = bare(Kind.COMMIT, EPOCH + 1), bare(Kind.COMMIT, EPOCH + 2)
    member.packets(*proposals(folder / "leader"), *commits)
    return member


def test_storage_hears_only_of_commits_that_it_has_logged(tmp_path: Path) -> None:
    member = follower_ahead(tmp_path)
    assert committed(member.bus.take("frontend 1")) == [2]
    member.service.announce_to_storage()
    assert (committed(member.bus.take("storage")), len(member.service.held)) == ([], 2)
    member.disk.durable(EPOCH + 2, 0)
    member.service.announce_to_storage()
    assert (committed(member.bus.take("storage")), len(member.service.held)) == ([2], 0)


def test_read_only_mode_begins_with_what_the_log_lacks(tmp_path: Path) -> None:
    member = follower_ahead(tmp_path)
    member.service.end(keep=False)
    member.service.take(member.roles.read_only())
    (begin,) = [one for one in member.bus.take("frontend 1") if type(one) is bus.BeginMessage]
    assert [txn[ZXID] - EPOCH for txn in begin.pending] == [1, 2]


def test_a_commit_whose_digest_differs_reaches_no_client(tmp_path: Path) -> None:
    member, passed = ahead(tmp_path / "follower"), []
    role = member.learn()
    session, (kind, zxid, body, _) = proposals(tmp_path / "leader")
    member.packets(session, bare(Kind.COMMIT, EPOCH + 1))
    member.bus.take("frontend 1")
    role.barrier(passed.append)
    wrong = (kind, zxid, body[:-1] + bytes([body[-1] ^ 1]), None)
    member.packets(wrong, bare(Kind.COMMIT, zxid), bare(Kind.SYNC, 0))
    assert member.fenced
    assert (member.bus.take("frontend 1"), passed) == ([], [])


def test_a_leader_that_is_too_far_ahead_of_its_log_holds_all_writes(tmp_path: Path) -> None:
    member = ahead(tmp_path / "leader")
    member.lead()
    service, frontends = member.service, member.parts.frontends
    member.asks((5, 0, bus.NEW_SESSION, (10000, [])))
    member.hand.peer.role.learners.acks[2] = EPOCH + 1
    member.packets(bare(Kind.ACK, EPOCH + 1))
    assert len(transactions(member.bus.take("frontend 1"))) == 1
    service.grant_if_changed()
    assert frontends.writes == bus.ACCEPT
    member.parts.storage.backlog.add(EPOCH + 1, budget.IN_PROGRESS.most + 1)
    service.grant_if_changed()
    assert (frontends.writes, service.room_bytes()) == (bus.HOLD, 0)
    member.stores()
    service.grant_if_changed()
    assert frontends.writes == bus.ACCEPT
