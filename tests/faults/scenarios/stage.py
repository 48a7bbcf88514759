"""The servers of a scenario: real cores, with disks and connections that wait for the file.

    a server that sends or tells anything steps again only after the file has said so, in full
    of what goes to one server the order is as sent; nothing at the disk happens by itself
    votes are the exception: they are on their way until the file delivers them

A server that the file plays is here by its number only.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from tests.faults.scenarios.words import (
    OP_NAMES,
    ids_text,
    packet_text,
    runs_text,
    sessions_text,
    vote_text,
    zxid_text,
)
from tests.faults.zab.hand import Hand, queued
from tests.faults.zab.rows import Rows
from zkd.base.jute.quorum import Kind, Packet
from zkd.config.servers import Membership
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.lists import Served
from zkd.zab.electing.votes import Notification, ServerState
from zkd.zab.settings import ZabSettings

_ROLES = {
    ServerState.LOOKING: "looks for a leader",
    ServerState.LEADING: "leads",
    ServerState.FOLLOWING: "follows {}",
    ServerState.OBSERVING: "observes {}",
}


class Differs(AssertionError):
    """What happens is not what the file says."""


@dataclass
class Disk:
    """What a server holds while it is down."""

    log: Rows
    accepted: int
    current: int
    tree: int
    trusted: bool = True
    served: tuple[Served, ...] = ()
    """The lists kept, if they are not that of this sequence."""


@dataclass
class Stage:
    members: Membership
    settings: ZabSettings
    shows_votes: bool
    servers: dict[int, Server] = field(default_factory=dict)
    disks: dict[int, Disk] = field(default_factory=dict)
    conns: dict[int, tuple[int, int]] = field(default_factory=dict)
    """Learner and its leader."""
    now: int = 0
    _last_conn: int = 0

    def start(self, sid: int) -> None:
        self.servers[sid] = Server(self, sid, self.disks[sid])

    def crash(self, sid: int) -> None:
        server = self.servers.pop(sid)
        disk, state = self.disks[sid], server.peer.state
        disk.accepted, disk.current = state.accepted, state.current
        disk.tree, disk.trusted = state.positions.delivered, state.trusted
        for conn, ends in list(self.conns.items()):
            if sid in ends:
                self.cut(conn)

    def settle(self) -> None:
        """Everything that waits happens, until nothing does."""
        while any(server.goes_on() for server in list(self.servers.values())):
            pass

    def elect(self) -> None:
        """All that are there, by votes that no file shows."""
        while any(server.votes_go() for server in self.servers.values()):
            pass
        self.now += self.settings.election.finalize_ms
        for server in self.servers.values():
            server.feed(i.Tick())

    # ---- connections

    def connect(self, learner: int, leader: int) -> int:
        self._last_conn += 1
        self.conns[self._last_conn] = (learner, leader)
        return self._last_conn

    def conn(self, one: int, other: int) -> int:
        for conn, ends in self.conns.items():
            if set(ends) == {one, other}:
                return conn
        raise Differs(f"there is no connection between {one} and {other}")

    def other(self, conn: int, sid: int) -> int:
        one, other = self.conns[conn]
        return other if one == sid else one

    def cut(self, conn: int) -> None:
        """Both ends hear of it, if they are still there."""
        ends = self.conns.pop(conn)
        for sid in ends:
            if sid in self.servers:
                self.servers[sid].feed(i.Disconnected(conn))


class Server(Hand):
    """One real server. Outputs wait in queues until the file takes them."""

    def __init__(self, stage: Stage, sid: int, disk: Disk) -> None:
        self.stage = stage
        self.sid = sid
        self.outbox: dict[int, deque[Packet]] = {}
        self.votes: dict[int, deque[Notification]] = {}
        self.told: deque[str] = deque()
        self.orders: deque[o.Output] = deque()
        self.tags = 0
        super().__init__(
            sid,
            disk.log,
            accepted=disk.accepted,
            current=disk.current,
            tree=disk.tree,
            members=stage.members,
            settings=stage.settings,
            trusted=disk.trusted,
            served=disk.served,
        )

    # ---- steps

    def feed(self, event: i.Input) -> list[o.Output]:
        self.nothing_is_left()
        return self._feed(event)

    def _feed(self, event: i.Input) -> list[o.Output]:
        self.now = max(self.now, self.stage.now)
        outputs = self.peer.step(event, self.now)
        histories = []
        for output in outputs:
            self._carry(output)
            if isinstance(output, o.SendHistory):
                histories.append(output.conn)
        for conn in histories:
            self._feed(i.AllSent(conn))
        return outputs

    def nothing_is_left(self) -> None:
        """Everything that this server has done is in the file."""
        left = [f"{self.sid} {told}" for told in self.told]
        for to, packets in self.outbox.items():
            left += [f"{self.sid} -> {to}  {packet_text(packet)}" for packet in packets]
        if left:
            raise Differs("the file does not say before: " + "; ".join(left))

    def _carry(self, output: o.Output) -> None:
        disk = o.Append | o.SaveEpochs | o.Truncate | o.InstallSnapshot | o.ReceiveSnapshot
        if isinstance(output, disk):
            self.orders.append(output)
        elif isinstance(output, o.Notify):
            if self.stage.shows_votes:
                self.votes.setdefault(output.to_sid, deque()).append(output.notification)
        elif isinstance(output, o.SendSnapshot):
            self._queue(output.conn, (Kind.SNAP, 0, None, None))
        elif by_conn := queued(output, self.log):
            for conn, packets in by_conn.items():
                self._queue(conn, *packets)
        else:
            told = self._tell(output)
            if told is not None:
                self.told.append(told)

    def _queue(self, conn: int, *packets: Packet) -> None:
        if conn in self.stage.conns:
            to = self.stage.other(conn, self.sid)
            self.outbox.setdefault(to, deque()).extend(packets)

    def _tell(self, output: o.Output) -> str | None:
        """What is seen from outside, in the words of a file. None: it is not looked at."""
        if isinstance(output, o.Close):
            return f"closes {self.stage.other(output.conn, self.sid)}: {output.reason}"
        if isinstance(output, o.RoleChanged):
            return _ROLES[output.role].format(output.leader)
        if isinstance(output, o.LearnerRequest):
            by = self.stage.other(output.conn, self.sid)
            said = f"session {output.session:#x}, cxid {output.cxid}, op {OP_NAMES[output.op]}"
            return f"is asked by {by}: {said}, ids {ids_text(output.authinfo)}"
        if isinstance(output, o.RevalidateAsked):
            by = self.stage.other(output.conn, self.sid)
            return f"is asked by {by}: session {output.session:#x}, timeout {output.timeout_ms}"
        if isinstance(output, o.Touched):
            by = self.stage.other(output.conn, self.sid)
            return f"hears from {by} of sessions {sessions_text(output.sessions)}"
        if isinstance(output, o.SaveLists):
            return self._keeps(output) if self.stage.disks[self.sid].served else None
        return _told(output)

    @staticmethod
    def _keeps(output: o.SaveLists) -> str:
        lists = [one.membership.voters() for one in output.lists]
        return "keeps " + ", ".join(" ".join(str(line.id) for line in one) for one in lists)

    # ---- what the file lets happen

    def take(self, to: int) -> Packet | None:
        """The next packet for a server."""
        queue = self.outbox.get(to)
        return queue.popleft() if queue else None

    def receives(self, conn: int, packets: Sequence[Packet]) -> None:
        self.feed(i.Received(conn, packets))

    def begin_snapshot(self, conn: int, zxid: int) -> None:
        """The driver has queued SNAP and its stream."""
        self._feed(i.SnapshotStarted(conn, zxid))
        self._feed(i.AllSent(conn))

    def wrote(self, told: str) -> None:
        """The disk has done what the file says, which must be the first thing that it was asked."""
        if not self.orders:
            raise Differs(f"nothing is on its way to the disk of {self.sid}")
        if told.startswith("logs "):
            self._logged(told)
            return
        order = self.orders[0]
        asked = disk_text(order, self.peer.state.accepted, self.peer.state.current)
        if told != asked:
            raise Differs(f"what goes to the disk of {self.sid} is: {asked}")
        self.orders.popleft()
        self.nothing_is_left()
        _ANSWERS[type(order)](self, order)

    def _logged(self, told: str) -> None:
        txns: list[int] = []
        while self.orders and isinstance(self.orders[0], o.Append):
            txns += [zxid for zxid, _ in self.orders[0].txns]
            self.orders.popleft()
            if told == "logs " + runs_text(txns):
                self.log.zxids += txns
                self.feed(i.Appended(txns[-1]))
                return
        raise Differs(f"what goes to the log of {self.sid} is: {runs_text(txns) or 'nothing'}")

    def _saved(self, order: o.SaveEpochs) -> None:
        self._feed(i.EpochsSaved(order.accepted, order.current))

    def _truncated(self, order: o.Truncate) -> None:
        self.log.zxids = [zxid for zxid in self.log.zxids if zxid <= order.zxid]
        self._feed(i.Truncated(order.zxid))

    def _received(self, order: o.ReceiveSnapshot) -> None:
        self._feed(i.SnapshotReceived(order.zxid))

    def _installed(self, order: o.InstallSnapshot) -> None:
        self.log.zxids = [zxid for zxid, _ in order.txns]
        self._feed(i.SnapshotInstalled(order.zxid))

    # ---- without the file

    def goes_on(self) -> bool:
        """All that waits here happens; False if nothing does."""
        stage, did = self.stage, bool(self.told or self.orders)
        told, self.told = self.told, deque()
        sent, self.outbox = self.outbox, {}
        for to, packets in sent.items():
            for packet in packets:
                did = True
                self._goes(stage.conn(self.sid, to), to, packet)
        for what in told:
            if what.startswith("connects to "):
                leader = int(what.split()[-1])
                conn = stage.connect(self.sid, leader)
                self._feed(i.Connected(conn))
                stage.servers[leader]._feed(i.Accepted(conn))
        while self.orders:
            order = self.orders.popleft()
            if isinstance(order, o.Append):
                self.log.zxids += [zxid for zxid, _ in order.txns]
                self._feed(i.Appended(order.txns[-1][0]))
            else:
                _ANSWERS[type(order)](self, order)
        return did

    def votes_go(self) -> bool:
        sent, self.votes = self.votes, {}
        for to, votes in sent.items():
            for vote in votes if to in self.stage.servers else ():
                self.stage.servers[to].feed(i.Notified(self.sid, vote))
        return bool(sent)

    def _goes(self, conn: int, to: int, packet: Packet) -> None:
        snap = packet[0] == Kind.SNAP
        if snap:
            packet = (Kind.SNAP, self.peer.state.positions.delivered, None, None)
        self.stage.servers[to]._feed(i.Received(conn, [packet]))
        if snap:
            self.begin_snapshot(conn, packet[1])


_ANSWERS: dict[type, Callable[..., None]] = {
    o.SaveEpochs: Server._saved,
    o.Truncate: Server._truncated,
    o.ReceiveSnapshot: Server._received,
    o.InstallSnapshot: Server._installed,
}


def disk_text(order: o.Output, accepted: int, current: int) -> str:
    """What a server asks of its disk, in the words of a file."""
    if isinstance(order, o.SaveEpochs):
        said = [f"acceptedEpoch {order.accepted}"] if order.accepted != accepted else []
        if order.current != current or not said:
            said.append(f"currentEpoch {order.current}")
        return "saves " + ", ".join(said)
    if isinstance(order, o.Truncate):
        return f"truncates to {zxid_text(order.zxid)}"
    if isinstance(order, o.ReceiveSnapshot):
        return f"receives the snapshot {zxid_text(order.zxid)}"
    if isinstance(order, o.InstallSnapshot):
        rows = runs_text(zxid for zxid, _ in order.txns)
        behind = f" with {rows}" if rows else ""
        return f"installs the snapshot {zxid_text(order.zxid)}{behind}, epoch {order.current}"
    assert isinstance(order, o.Append)
    return "logs " + runs_text(zxid for zxid, _ in order.txns)


def _told(output: o.Output) -> str | None:
    if isinstance(output, o.Connect):
        return f"connects to {output.sid}"
    if isinstance(output, o.Serving):
        return f"serves, epoch {output.epoch}"
    if isinstance(output, o.Committed):
        return f"delivers {zxid_text(output.zxid)}"
    if isinstance(output, o.Synced):
        return f"has synced at {zxid_text(output.zxid)}"
    if isinstance(output, o.Revalidated):
        return f"learns: session {output.session:#x}, valid {'yes' if output.valid else 'no'}"
    if isinstance(output, o.ConfigurationSeen):
        return f"sees configuration {output.membership.version:x}"
    if isinstance(output, o.ConfigurationActivated):
        return f"activates configuration {output.membership.version:x}"
    if isinstance(output, o.ReconfigCommitted):
        return f"commits the reconfiguration {zxid_text(output.zxid)}, leader {output.leader}"
    if isinstance(output, o.Halt):
        return f"halts: {output.reason}"
    return None


def vote_left(server: Server) -> list[str]:
    return [
        f"{server.sid} -> {to}  {vote_text(vote)}"
        for to, votes in server.votes.items()
        for vote in votes
    ]
