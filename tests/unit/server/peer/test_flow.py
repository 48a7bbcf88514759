"""What a member does when a queue reaches its share of the memory budget."""

from __future__ import annotations

import asyncio
from contextlib import closing
from time import monotonic
from unittest.mock import Mock

import pytest
from member_support import Member
from peer_support import FRONT_END, only, transactions

from tests.faults.zab.hand import bare, leader_info, new_leader
from tests.harness import wire
from zkd.base.bus import messages as bus
from zkd.base.bus.txns import ZXID
from zkd.base.jute import quorum
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import Kind, PacketDecoder
from zkd.base.jute.txn import HEADER
from zkd.server.peer.backlog import MARKS_MAX, STEP_BYTES, TxnBacklog
from zkd.server.peer.frontends import STILL_S
from zkd.server.peer.member.network import transfers
from zkd.server.peer.member.network.flow import FlowControl
from zkd.server.peer.member.network.network import Network
from zkd.server.peer.member.persistence.configurations import Configurations
from zkd.server.peer.wire.link import Link
from zkd.storage.files import LOG_NAME
from zkd.storage.txnlog.log import MAX_ZXID, LogWriter
from zkd.storage.txnlog.staged import StagedRows
from zkd.zab import inputs as i
from zkd.zab import outputs as o

EPOCH = 1 << 32
MB = bytes(1_000_000)


def row(number):
    """The transaction that creates a znode of 1 MB."""
    record = wire.create(f"/{number}", MB, wire.OPEN, 0)[:-4] + b"\0" + wire.int_(number)
    return EPOCH + number, HEADER.pack(7, number, EPOCH + number, 0, Op.CREATE) + record


class Small(Member):
    """A member with 256 MB, whose connection 1 is a link."""

    def __init__(self, folder, frontends=1):
        super().__init__(folder, **{"memory.budget": "256MB", "frontends": str(frontends)})
        parts, self.needed = self.parts, []
        self.network = Network(
            self.loop, self.config, Configurations(self.config, parts.log), self.driver,
            self.service, self.sessions, self.metrics,
            failed=pytest.fail, send_failed=pytest.fail, keep_log_after=self.needed.append,
        )  # fmt: skip
        self.links = self.network.links
        self.flow = FlowControl(
            self.config, self.driver, parts.storage, parts.frontends, self.service, self.disk,
            self.links,
        )  # fmt: skip
        self.transport = Mock(get_write_buffer_size=lambda: 0, is_closing=lambda: True)
        self.transport.writelines = lambda pieces: self.transport.write(b"".join(pieces))
        for name in ("write", "abort", "pause_reading", "resume_reading"):
            getattr(self.transport, name).return_value = None
        self.link = self.connected()

    def connected(self):
        link = Link(self.loop, self.links, where="three")
        link.connection_made(self.transport)
        self.links.add(link)
        return link

    def receives(self, numbers, *, commits=True, stores=True):
        for number in numbers:
            self.packets((Kind.PROPOSAL, *row(number), None))
            if commits:
                self.packets(bare(Kind.COMMIT, EPOCH + number))
            if stores:
                self.disk.durable(EPOCH + number, 0)

    def logs(self, numbers):
        with closing(LogWriter(self.config.data_log_dir / LOG_NAME, cache_bytes=0)) as log:
            log.append([row(number) for number in numbers])

    def tick(self, later_s=0.0):
        self.flow.tick(monotonic() + later_s)


@pytest.fixture(name="member")
def _member(tmp_path):
    return Small(tmp_path)


def test_a_backlog_is_measured_to_one_step_however_long_the_past():
    backlog, last = TxnBacklog(), 8 * MARKS_MAX
    for zxid in range(1, last + 1):
        backlog.add(zxid, 100_000)
    for behind in (0, 1, 10, 20_000):
        assert abs(backlog.after(last - behind) - behind * 100_000) < STEP_BYTES


# -- a learner ---------------------------------------------------------------------------------


def test_a_learner_stops_reading_while_its_log_is_behind(member):
    member.learn()
    member.receives(range(1, 6), stores=False)
    member.flow.regulate()
    assert not member.link.is_reading()
    member.stores()
    member.flow.regulate()
    assert member.link.is_reading()


def test_a_learner_stops_reading_while_appends_wait_for_its_tree(member):
    member.synchronize()
    member.disk.reload()
    member.receives(range(1, 6), stores=False)
    member.flow.regulate()
    assert not member.link.is_reading()


def test_a_learner_leaves_a_leader_that_proposes_without_end(member):
    member.learn()
    member.receives(range(1, 11), commits=False)
    member.tick()
    assert not member.link.closed
    member.receives(range(11, 21), commits=False)
    member.tick()
    assert "memory.budget" in member.link.reason


def test_writes_wait_for_a_slow_frontend_but_not_for_one_that_stands_still(member):
    member.learn()
    member.receives(range(1, 14))
    member.board[0] = EPOCH + 1
    member.tick(STILL_S + 1)
    assert not member.link.is_reading()
    assert only(bus.GrantMessage, member.bus.take("frontend 1"))[-1].writes == bus.HOLD
    member.tick(2 * STILL_S + 2)
    assert member.link.is_reading()
    member.receives([14])
    assert [type(message) for message in member.bus.take("frontend 1")] == [bus.RejoinMessage]
    member.service.join("frontend 1", FRONT_END, [])
    (begin,) = only(bus.BeginMessage, member.bus.take("frontend 1"))
    assert (begin.committed, begin.pending, begin.writes) == (EPOCH + 14, [], bus.ACCEPT)


def test_a_long_diff_is_only_logged_and_storage_applies_it_meanwhile(member):
    member.synchronize()
    member.receives(range(1, 13))
    assert (member.parts.validator.tree, len(member.service.held)) == (None, 0)
    sent = member.bus.take("storage")
    assert only(bus.RowsMessage, sent)[-1][1:] == ([row(12)], b"")
    assert only(bus.CommittedMessage, sent)[-1].zxid == EPOCH + 12


@pytest.mark.parametrize(("frontends", "fits"), [(1, True), (15, False)])
def test_a_diff_must_fit_into_the_share_of_each_frontend(tmp_path, frontends, fits):
    member = Small(tmp_path, frontends)
    member.synchronize()
    member.receives(range(1, 7))
    assert member.disk.is_behind is not fits


@pytest.mark.parametrize(("frontends", "expected"), [(1, [1, 2, 3]), (2, [])])
def test_a_replay_is_kept_if_there_is_room_for_a_copy_per_frontend(tmp_path, frontends, expected):
    member = Small(tmp_path, frontends)
    member.logs(range(1, 4))
    member.service.start_at(EPOCH + 3)
    member.disk.begin(EPOCH + 3)
    member.loop.run()
    assert member.parts.validator.tree.zxid == EPOCH + 3
    *_, frames = member.service.replayed.take() or ([],)
    assert [txn[ZXID] - EPOCH for txn in transactions(map(bus.decode, frames))] == expected


def test_the_diff_of_a_leader_that_may_have_no_quorum_is_not_final(member):
    hand = member.hand
    hand.learn(3)
    hand.packets(1, leader_info(2))
    hand.disk()
    first = (Kind.PROPOSAL, *row(1), None), bare(Kind.COMMIT, EPOCH + 1)
    hand.packets(1, bare(Kind.DIFF, EPOCH + 1), *first, new_leader(2))
    hand.disk()
    assert hand.peer.role.final_zxid() == 0


def test_a_log_whose_changes_do_not_fit_is_left_to_storage(member):
    member.logs(range(1, 46))
    member.service.start_at(EPOCH + 45)
    member.disk.begin(EPOCH + 45)
    member.loop.run()
    assert member.disk.is_behind


def test_transactions_after_a_snapshot_wait_in_a_file(member):
    member.synchronize(Kind.SNAP)
    member.carriers[o.StageTxns] = member.disk.stage
    member.carriers[o.InstallSnapshot] = member.disk.submit
    member.driver.feed(i.SnapshotReceived(0))
    member.receives(range(1, 9), stores=False)
    member.packets(new_leader(1))
    (install,) = only(bus.InstallMessage, member.bus.take("storage"))
    assert len(install.rows) <= 3
    staged = StagedRows(member.config.data_log_dir).take(install.staged)
    assert [one for rows in (*staged, install.rows) for one in rows] == list(map(row, range(1, 9)))
    assert not list(member.config.data_log_dir.glob("*staged"))


# -- a leader ----------------------------------------------------------------------------------


def forwards(member, op, body):
    member.packets((Kind.REQUEST, -1, quorum.request(7, 1, op, body), ()))


def test_requests_of_learners_wait_for_commits_up_to_a_limit(member):
    leader = member.lead()
    forwards(member, Op.CREATE_SESSION, wire.int_(10_000))
    for _ in range(20):
        forwards(member, Op.SET_DATA, wire.set_data("/", MB, -1))
    member.tick()
    proposed = member.stores()
    assert len(proposed) <= 6
    member.packets(*[bare(Kind.ACK, txn[0]) for txn in proposed])
    assert 0 < len(member.stores()) <= 5
    assert not member.link.closed
    for _ in range(30):
        forwards(member, Op.SET_DATA, wire.set_data("/", MB, -1))
    member.tick()
    assert "memory.budget" in member.link.reason
    assert leader.waiting_bytes() == 0


def test_a_leader_on_a_small_volume_has_fewer_bytes_in_progress(tmp_path, monkeypatch):
    monkeypatch.setattr("zkd.config.derived.disk_usage", lambda _: Mock(total=48 << 20))
    member = Small(tmp_path)
    member.lead()
    forwards(member, Op.CREATE_SESSION, wire.int_(10_000))
    for _ in range(10):
        forwards(member, Op.SET_DATA, wire.set_data("/", MB, -1))
    member.tick()
    assert 1 < len(member.stores()) <= 3


def test_a_write_that_has_waited_does_not_overtake_a_sync(member):
    member.lead()
    member.parts.frontends.lagging = True
    forwards(member, Op.CREATE_SESSION, wire.int_(10_000))
    forwards(member, Op.SYNC, wire.text("/"))
    forwards(member, Op.SET_DATA, wire.set_data("/", MB, -1))
    member.tick()
    broadcast = member.driver.leader().broadcast
    assert ([sync.zxid for sync in broadcast.syncs], broadcast.proposed) == ([EPOCH + 1], EPOCH + 2)


def lag(member):
    """Ten proposals and their commits wait for the learner, and the log has nine of them."""
    member.link.pause_writing()
    for number in range(1, 11):
        member.links.send_proposals(o.SendProposals([1], [row(number)]))
        member.links.send_commits(o.SendCommits([1], EPOCH + number, EPOCH + number))
    member.logs(range(1, 10))
    member.links.lagging.tick(EPOCH + 9)


def test_a_slow_learner_gets_the_same_packets_from_the_log(member):
    lag(member)
    assert member.link.writer.memory_bytes < 6_000_000 < member.link.writer.queued_bytes
    assert member.needed == [EPOCH + 5]
    member.link.resume_writing()
    member.loop.run()
    written = b"".join(call.args[0] for call in member.transport.write.call_args_list)
    packets = PacketDecoder().feed(written)
    assert packets[::2] == [(Kind.PROPOSAL, *row(number), None) for number in range(1, 11)]
    assert packets[1::2] == [bare(Kind.COMMIT, EPOCH + number) for number in range(1, 11)]
    member.tick()
    assert member.needed[-1] == MAX_ZXID


def test_writes_slow_down_before_the_purge_overtakes_a_follower(member):
    member.lead()
    member.tick()  # the follower has joined
    lag(member)
    member.flow.log_bytes = 8_000_000
    now = monotonic()
    member.flow.tick(now)
    member.flow.tick(now + 0.05)
    forwards(member, Op.CREATE_SESSION, wire.int_(10_000))
    for _ in range(4):
        forwards(member, Op.SET_DATA, wire.set_data("/", MB, -1))
    member.flow.tick(now + 0.5)
    assert len(member.stores()) == 2
    member.flow.tick(now + 1.2)
    assert len(member.stores()) == 1
    member.link.resume_writing()
    member.loop.run()
    member.flow.tick(now + 1.25)
    assert len(member.stores()) == 2


def test_a_small_ration_gives_the_learners_a_whole_turn(member):
    member.lead()
    forwards(member, Op.CREATE_SESSION, wire.int_(10_000))
    member.packets(bare(Kind.ACK, member.stores()[0][0]))
    member.service.ration = member.parts.storage.backlog.total
    for _ in range(400):
        forwards(member, Op.SET_DATA, wire.set_data("/", bytes(4000), -1))
    member.service.ration += 1
    member.service.resume()
    assert 200 < member.parts.validator.zxid - EPOCH < 300


def test_a_reconnecting_client_waits_only_for_its_own_writes(member):
    member.lead()
    lag(member)
    member.tick()
    member.tick(0.05)
    forwards(member, Op.CREATE_SESSION, wire.int_(10_000))
    for _ in range(4):
        forwards(member, Op.SET_DATA, wire.set_data("/", MB, -1))
    sent = []
    member.carriers[o.SendPackets] = lambda output: sent.extend(output.packets)
    for session in (7, 8):
        member.packets((Kind.REVALIDATE, -1, quorum.revalidate(session, 10_000), None))
    member.tick(0.1)
    answers = [quorum.read_revalidated(one[2]) for one in sent if one[0] == Kind.REVALIDATE]
    assert answers == [(8, False)]


def test_a_joining_follower_that_makes_progress_slows_writes_only_for_init_limit(member):
    member.lead()
    lag(member)
    leader = member.driver.leader()
    leader.state.now_ms += leader.state.settings.init_ms
    leader.handlers[1].extend_catch_up()
    member.tick()
    assert not member.service.ration


def test_a_log_that_cannot_be_read_does_not_count_as_purged(tmp_path):
    assert not transfers.is_purged(tmp_path, 0)


@pytest.mark.parametrize("has_joined", [False, True])
def test_only_a_joining_follower_gets_time_for_its_backlog(member, has_joined):
    member.lead()
    if has_joined:
        member.tick()
    lag(member)
    leader = member.driver.leader()
    handler, state = leader.handlers[1], leader.state
    handler.proposed(EPOCH + 100)
    state.now_ms += state.settings.sync_ms + 1
    member.tick()
    assert (handler.is_slow(), not member.service.ration) == (has_joined, has_joined)
    state.now_ms += state.settings.init_ms
    member.tick()
    assert handler.is_slow()
    assert not member.service.ration


def test_a_learner_whose_proposals_were_purged_is_disconnected(member):
    lag(member)
    with closing(LogWriter(member.config.data_log_dir / LOG_NAME, cache_bytes=0)) as log:
        log.purge(EPOCH + 7, 100, 1 << 30)
    member.link.resume_writing()
    member.loop.run()
    assert "slow" in member.link.reason


def test_the_queues_of_all_links_share_one_bound(member):
    other = member.connected()
    for link, count in ((member.link, 15), (other, 20)):
        for _ in range(count):
            link.put(MB)
    member.tick()
    assert (member.link.closed, other.closed) == (False, True)


def test_a_snapshot_waits_until_there_is_memory_for_its_process(member, monkeypatch):
    started, exited = [], asyncio.Event()

    async def start(_, link, conn):
        link.snapshot_process = exited
        started.append(conn)

    async def work():
        send = member.network.transfers._send_snapshot
        both = asyncio.gather(send(member.link, 1), send(member.connected(), 2))
        await asyncio.sleep(0.01)
        assert started == [1]
        exited.set()
        await both
        assert started == [1, 2]

    monkeypatch.setattr(transfers.SyncTransfers, "_start_snapshot", start)
    asyncio.run(work())


@pytest.mark.parametrize("cause", ["", "purge", "wal"])
def test_a_snapshot_that_the_writes_have_outrun_is_given_up(member, monkeypatch, cause):
    member.logs([1, 2])
    member.link.snapshot_process = Mock(returncode=None)
    with closing(LogWriter(member.config.data_log_dir / LOG_NAME, cache_bytes=0)) as log:
        log.purge(EPOCH + (2 if cause == "purge" else 1), 100, 1 << 30)
    (member.config.data_dir / "tree-1.db-wal").write_bytes(bytes(500 if cause == "wal" else 100))
    monkeypatch.setattr(transfers.shutil, "disk_usage", lambda _: Mock(free=1000))

    async def work():
        member.loop.create_task = asyncio.create_task
        member.network.transfers._watch(member.link, 1, EPOCH + 1)
        await asyncio.sleep(0)

    asyncio.run(work())
    assert member.link.closed == bool(cause)
