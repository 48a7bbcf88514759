"""A member of an ensemble: a real core, disk and service; the test is its storage, its front-ends
and the other servers."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from time import monotonic
from typing import Any

from peer_support import FRONT_END, Child, configured

from tests.faults.zab.group import membership
from tests.faults.zab.hand import Hand, bare, leader_info, new_leader
from tests.harness import wire
from zkd.base.bus import messages as bus
from zkd.base.jute.quorum import Kind
from zkd.server.peer.member.clients.service import ClientService
from zkd.server.peer.member.clients.sessions import MemberSessions
from zkd.server.peer.member.driver import Driver, now_ms
from zkd.server.peer.member.lifecycle import Roles
from zkd.server.peer.member.metrics import MemberMetrics
from zkd.server.peer.member.persistence.disk import Disk
from zkd.server.peer.member.roles.leader import LeaderRole
from zkd.server.peer.member.roles.learner import LearnerRole
from zkd.server.peer.member.roles.read_only import ReadOnlyRole
from zkd.server.peer.parts import Parts
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import ServerState

SERVERS = {f"server.{n}": f"10.0.0.{n}:2888:3888" for n in (1, 2, 3)}
LIMITS = {"initLimit": "10", "syncLimit": "5"}


NODE = wire.create("/a", b"1", wire.OPEN, 0)
EPHEMERAL = wire.create("/e", b"1", wire.OPEN, 1)


class Timer:
    """Of an event loop."""

    def cancel(self) -> None: ...


class Task:
    """Of a coroutine that never runs: so no connection to another server comes about."""

    def add_done_callback(self, callback: Callable[..., Any]) -> None: ...

    def cancel(self) -> None: ...


class Loop:
    """An event loop in which nothing happens before `run`; what is due later never does."""

    def __init__(self) -> None:
        self._soon: deque[tuple[Callable[..., Any], tuple[Any, ...]]] = deque()
        self.later: list[Callable[..., Any]] = []

    def time(self) -> float:
        return monotonic()

    def call_soon(self, callback: Callable[..., Any], *args: Any) -> None:
        self._soon.append((callback, args))

    def call_later(self, delay: float, callback: Callable[..., Any], *args: Any) -> Timer:
        self.later.append(partial(callback, *args) if args else callback)
        return Timer()

    def call_at(self, when: float, callback: Callable[..., Any], *args: Any) -> Timer:
        return Timer()

    def create_future(self) -> Future[Any]:
        return Future()

    def create_task(self, work: Coroutine[Any, Any, Any]) -> Task:
        work.close()
        return Task()

    def run(self) -> None:
        while self._soon:
            callback, args = self._soon.popleft()
            callback(*args)


class Carriers(dict[type, Callable[[Any], None]]):
    """Outputs that concern other servers are kept."""

    def __init__(self) -> None:
        super().__init__()
        self.kept: list[Any] = []

    def __missing__(self, kind: type) -> Callable[[Any], None]:
        return self.kept.append

    def take(self, kind: type) -> list[Any]:
        """All outputs of one type since the last time."""
        found = [output for output in self.kept if type(output) is kind]
        self.kept = [output for output in self.kept if type(output) is not kind]
        return found


class Member:
    """Server 1 of three; server 3 follows or leads it over connection 1."""

    def __init__(self, folder: Path, **keys: str) -> None:
        self.config = configured(folder, **SERVERS, **LIMITS, **keys)
        child: Any = Child(self.config)
        self.bus, self.board = child.bus, child.board.view
        self.loop = Loop()
        loop: Any = self.loop
        self.sessions = MemberSessions(self.config)
        self.parts = parts = Parts(
            child,
            self.sessions,
            seen_zxid=lambda: self.service.seen_zxid(),
            held=lambda: len(self.service.held),
        )
        self.metrics = MemberMetrics(parts.metrics, parts.metrics.marks)
        self.driver = Driver(loop)
        self.service = ClientService(
            self.config,
            self.driver,
            parts.storage,
            parts.frontends,
            parts.validator,
            self.metrics,
        )
        self.halted: list[str] = []
        self.fenced: list[Any] = []
        self.installed: list[int] = []
        self.disk = Disk(
            loop,
            self.config,
            self.driver,
            parts.storage,
            parts.validator,
            self.service,
            self.metrics,
            fences=lambda applied: bool(self.fenced.append(applied)) or True,
            halt=self.halted.append,
            installed=self.installed.append,
        )
        self.roles = Roles(
            self.config, parts, self.sessions, self.driver, self.service, self.metrics
        )
        self.carriers = Carriers()
        self.carriers[o.Append] = self.carriers[o.SaveEpochs] = self.disk.submit
        self.carriers[o.Committed] = self.service.on_committed
        self.carriers[o.Synced] = self.service.synced
        self.carriers[o.Touched] = self.service.touched
        self.driver.connect(
            self.carriers,
            stepped=self.service.resume,
            settled=self.service.flush,
            delivered=lambda: True,
            holds=bool,
        )
        self.hand = Hand(1, members=membership(3))
        self.hand.now = now_ms()
        parts.storage.connect(3)
        parts.storage.opened(1)
        self.service.join("frontend 1", FRONT_END, [])

    def _begin(self) -> None:
        """The tree is loaded."""
        self.driver.begin(self.hand.peer)
        self.service.start_at(0)
        self.disk.begin(0)
        self.loop.run()
        assert self.parts.validator.tree is not None

    def lead(self) -> LeaderRole:
        """Server 3 follows."""
        self.hand.serve(conn=1, sid=3)
        self._begin()
        leader = self.roles.leader()
        self.carriers[o.LearnerRequest] = leader.learner_asks
        self.carriers[o.RevalidateAsked] = leader.learner_asks
        self.service.take(leader, o.Serving(ServerState.LEADING, 1))
        self.bus.take("frontend 1")
        return leader

    def learn(self, offer: bytes | None = None) -> LearnerRole:
        """Server 3 leads, and makes this offer of a side connection."""
        self.hand.learn(3)
        self.hand.packets(1, leader_info(1))
        self.hand.disk()
        self.hand.packets(1, bare(Kind.DIFF, 0), new_leader(1))
        self.hand.disk()
        self.hand.packets(1, (Kind.UP_TO_DATE, -1, offer, None))
        assert self.hand.peer.serving
        self._begin()
        learner = self.roles.learner()
        self.carriers[o.Revalidated] = learner.revalidated
        self.service.take(learner, o.Serving(ServerState.FOLLOWING, 1))
        self.bus.take("frontend 1")
        return learner

    def synchronize(self, kind: int = Kind.DIFF) -> None:
        """Server 3 leads, and has begun a DIFF or a snapshot."""
        self.hand.learn(3)
        self.hand.packets(1, leader_info(1))
        self.hand.disk()
        self.hand.packets(1, bare(kind, 0))
        self._begin()

    def read_only(self) -> ReadOnlyRole:
        """There is no leader."""
        self._begin()
        role = self.roles.read_only()
        self.service.take(role)
        return role

    # -- the others ----------------------------------------------------------------------------

    def asks(self, *items: tuple[Any, ...]) -> None:
        """Requests of clients: connection, xid, opcode, payload."""
        assert self.service.role is not None
        self.service.role.handle(self.parts.frontends.links[FRONT_END], list(items))
        self.service.submit()

    def packets(self, *packets: Any) -> None:
        """Of server 3."""
        self.driver.feed(i.Received(1, packets))

    def stores(self) -> list[tuple[Any, ...]]:
        """Storage writes what it was handed, and says so; the transactions."""
        txns = [
            txn for message in self.bus.take("storage") if type(message) is bus.TxnsMessage
            for txn in message.txns
        ]  # fmt: skip
        if txns:
            self.hand.log.zxids += [txn[0] for txn in txns]
            self.parts.storage.durable = txns[-1][0]
            self.disk.durable(txns[-1][0], 0)
        return txns

    def saves(self) -> None:
        """Storage writes the epochs that it was given."""
        for message in self.bus.take("storage"):
            if isinstance(message, bus.EpochsMessage):
                self.disk.saved(message.accepted, message.current)
