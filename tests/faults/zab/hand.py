"""One server stepped by hand: an election decided by notifications, then input by input."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from tests.faults.zab.group import membership
from tests.faults.zab.rows import Rows, rows, z
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute.quorum import Kind, LearnerInfo, Packet
from zkd.config.servers import Membership
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.lists import Served
from zkd.zab.electing.votes import Notification, ServerState
from zkd.zab.peer import QuorumPeer
from zkd.zab.settings import StoredState, ZabSettings

SETTINGS = ZabSettings(tick_ms=1000, init_limit=10, sync_limit=5)
THREE = membership(3)


class Hand:
    """A `QuorumPeer`, its clock, its log, and what it has asked of the disk."""

    def __init__(
        self,
        sid: int,
        log: Rows | None = None,
        *,
        accepted: int = 0,
        current: int = 0,
        tree: int | None = None,
        members: Membership = THREE,
        settings: ZabSettings = SETTINGS,
        trusted: bool = True,
        sound: bool = True,
        doubts: int | None = None,
        served: Sequence[Served] = (),
        identity: EnsembleIdentity | None = None,
    ) -> None:
        """`served`: if there is none, a server with an epoch has served by `members`."""
        self.log = log if log is not None else Rows()
        self.now = 0
        self.waiting: list[o.Output] = []
        end = self.log.last() or tree or 0
        committed = end if tree is None else tree
        named = (identity, f"{sid:016x}")
        stored = StoredState(sid, accepted, current, end, committed, trusted, sound, doubts, *named)
        if not served and current:
            served = (Served(members, current),)
        self.peer = QuorumPeer(stored, settings, self.log, members, served=served)
        self.members = members
        self.feed(i.Tick())

    # ---- steps

    def feed(self, event: i.Input) -> list[o.Output]:
        """One step. What it wants of the disk waits until `disk` is called."""
        outputs = self.peer.step(event, self.now)
        wanted = o.Append | o.SaveEpochs | o.Truncate | o.InstallSnapshot
        self.waiting += [output for output in outputs if isinstance(output, wanted)]
        return outputs

    def packets(self, conn: int, *packets: Packet) -> list[o.Output]:
        return self.feed(i.Received(conn, packets))

    def tick(self, ms: int) -> list[o.Output]:
        self.now += ms
        return self.feed(i.Tick())

    def disk(self) -> list[o.Output]:
        """The disk does all that waits."""
        outputs: list[o.Output] = []
        while self.waiting:
            output = self.waiting.pop(0)
            if isinstance(output, o.Append):
                self.log.zxids += [zxid for zxid, _ in output.txns]
                outputs += self.feed(i.Appended(output.txns[-1][0]))
            elif isinstance(output, o.SaveEpochs):
                outputs += self.feed(i.EpochsSaved(output.accepted, output.current))
            elif isinstance(output, o.InstallSnapshot):
                self.log.zxids = [zxid for zxid, _ in output.txns]
                outputs += self.feed(i.SnapshotInstalled(output.zxid))
            elif isinstance(output, o.Truncate):
                zxid = output.zxid
                self.log.zxids = [row for row in self.log.zxids if row <= zxid]
                outputs += self.feed(i.Truncated(zxid))
        return outputs

    # ---- roles

    def elect(self, leader: int) -> list[o.Output]:
        """The others already follow `leader`, or vote for this server."""
        outputs: list[o.Output] = []
        own = self.peer.election
        assert own.fle.current_vote is not None
        others = sorted(own.electorate.voters - {own.sid})
        if (
            leader != own.sid
            and own.electorate.voters >= {own.sid}
            and len(own.electorate.voters) == 2
        ):
            best = Notification(ServerState.LOOKING, leader, 1 << 62, own.round, 1 << 30)
            return self.feed(i.Notified(leader, best)) + self.tick(200)
        if leader != own.sid:
            for sid in others:
                says = ServerState.LEADING if sid == leader else ServerState.FOLLOWING
                if own.searching:
                    outputs += self.feed(i.Notified(sid, Notification(says, leader, 0, 9, 1)))
            return outputs
        state = self.peer.state
        for sid in others:
            vote = Notification(
                ServerState.LOOKING, leader, state.last_zxid, own.round, state.current
            )
            outputs += self.feed(i.Notified(sid, vote))
        return outputs + self.tick(200)

    def learn(self, leader: int, conn: int = 1) -> list[o.Output]:
        """Follow or observe, up to the connection."""
        outputs = self.elect(leader)
        assert of(outputs, o.Connect) == [o.Connect(leader)]
        return self.feed(i.Connected(conn))

    def lead(self) -> None:
        outputs = self.elect(self.peer.state.sid)
        assert of(outputs, o.RoleChanged), "elected"

    def join(
        self,
        conn: int,
        sid: int,
        *,
        accepted: int = 0,
        kind: int = Kind.FOLLOWER_INFO,
        version: int = 0,
        identity: EnsembleIdentity | None = None,
    ) -> list[o.Output]:
        """A learner connects to this leader and says who it is."""
        self.feed(i.Accepted(conn))
        stated = b"" if identity is None else identity.text().encode()
        info = LearnerInfo(sid, config_version=version, identity=stated).encode()
        return self.packets(conn, (kind, accepted << 32, info, None))

    def serve(self, conn: int = 1, sid: int = 1) -> list[o.Output]:
        """Become a leader that serves, with one follower that has the same history."""
        self.lead()
        accepted, current = self.peer.state.accepted, self.peer.state.current
        self.join(conn, sid, accepted=accepted)
        self.disk()
        self.packets(conn, ack_epoch(self.log.last() or 0, current))
        outputs = self.disk()
        epoch = self.peer.state.current
        outputs += self.packets(conn, (Kind.ACK, epoch << 32, None, None))
        assert self.peer.serving
        return outputs

    def propose(self, *bodies: bytes) -> list[o.Output]:
        first = self.peer.next_zxid
        assert first is not None
        return self.feed(i.Propose([(first + n, body) for n, body in enumerate(bodies)]))


def joined(hand: Hand, conn: int, sid: int, last: int, kind: int = Kind.FOLLOWER_INFO) -> list:
    """A learner that comes to a leader that serves, up to UPTODATE."""
    epoch = hand.peer.state.current
    outputs = hand.join(conn, sid, accepted=epoch, kind=kind)
    outputs += hand.packets(conn, ack_epoch(last, -1))
    outputs += hand.packets(conn, bare(Kind.ACK, epoch << 32))
    return outputs


def leader_of_two() -> Hand:
    """Server 3 leads 1 (connection 1) and 2 (connection 2) and has proposed 2:1."""
    hand = Hand(3, rows("1:1-2"), accepted=1, current=1)
    hand.serve()
    joined(hand, 2, 2, z("1:2"))
    hand.propose(b"a")
    return hand


# ---- what came of it


def of[T](outputs: Iterable[o.Output], kind: type[T]) -> list[T]:
    return [output for output in outputs if isinstance(output, kind)]


def queued(output: o.Output, log: Rows | None) -> dict[int, list[Packet]]:
    """The packets that an output queues, by connection. A row's body is its zxid."""
    if isinstance(output, o.SendPackets):
        return {output.conn: list(output.packets)}
    if isinstance(output, o.SendProposals | o.SendInforms):
        kind = Kind.PROPOSAL if isinstance(output, o.SendProposals) else Kind.INFORM
        return {conn: [(kind, *txn, None) for txn in output.txns] for conn in output.conns}
    if isinstance(output, o.SendCommits):
        zxids = range(output.first, output.last + 1)
        return {conn: [bare(Kind.COMMIT, zxid) for zxid in zxids] for conn in output.conns}
    if isinstance(output, o.SendAcks):
        zxids = range(output.first, output.last + 1)
        return {output.conn: [bare(Kind.ACK, zxid) for zxid in zxids]}
    if isinstance(output, o.SendPing):
        return {output.conn: [(Kind.PING, output.zxid, b"", None)]}
    if isinstance(output, o.SendHistory):
        assert log is not None, "a history needs its log"
        return {output.conn: list(pairs(n for n in log.zxids if output.after < n <= output.upto))}
    return {}


def sent(outputs: Iterable[o.Output], conn: int, log: Rows | None = None) -> list[tuple[int, int]]:
    """(kind, zxid) of everything for a connection, in order."""
    mine = [output for output in outputs if getattr(output, "conn", conn) == conn]
    return [packet[:2] for output in mine for packet in queued(output, log).get(conn, ())]


# ---- packets


def ack_epoch(zxid: int, current: int) -> Packet:
    return Kind.ACK_EPOCH, zxid, current.to_bytes(4, "big", signed=True), None


def leader_info(epoch: int) -> Packet:
    return Kind.LEADER_INFO, epoch << 32, (0x10000).to_bytes(4, "big"), None


def new_leader(epoch: int, members: Membership = THREE) -> Packet:
    return Kind.NEW_LEADER, epoch << 32, members.text().encode(), None


def bare(kind: int, zxid: int = -1) -> Packet:
    return kind, zxid, None, None


def proposals(zxids: Iterable[int]) -> Sequence[Packet]:
    return [(Kind.PROPOSAL, zxid, b"%x" % zxid, None) for zxid in zxids]


def pairs(zxids: Iterable[int]) -> Sequence[Packet]:
    found: list[Packet] = []
    for zxid in zxids:
        found += [(Kind.PROPOSAL, zxid, b"%x" % zxid, None), (Kind.COMMIT, zxid, None, None)]
    return found
