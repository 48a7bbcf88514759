"""A reset or a vanished member in each phase of an election, with the default times.

Every quorum port is behind a tap, which causes the fault before it passes on one packet. A
member vanishes by SIGSTOP: it sends no FIN and no RST. `-s` shows the pauses.
"""

from __future__ import annotations

import contextlib
import itertools
import signal
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness import process_tree, wire
from tests.harness.ensemble import Ensemble, lines, member
from tests.harness.errors import raises
from tests.harness.proxy import Link, Proxy
from tests.harness.waiting import WITHIN_S, until
from tests.harness.words import metric
from zkd.base.bus.queries import MoveLeader
from zkd.base.jute.quorum import Kind, LearnerInfo, PacketDecoder, name
from zkd.config import Config, load
from zkd.ops.local.leadership import move_leader
from zkd.ops.local.processes import ask

DEFAULTS = {
    "tickTime": 2000,
    "initLimit": 10,
    "syncLimit": 5,
    "maxSessionTimeout": 40_000,
    "heartbeat.timeout": "1s",
    "election.wait": "4s",
}
BOUND_S = 3.0
PHASES = (
    Kind.FOLLOWER_INFO,
    Kind.LEADER_INFO,
    Kind.ACK_EPOCH,
    Kind.DIFF,
    Kind.ACK,
    Kind.UP_TO_DATE,
    Kind.SIDE,
)


class Taps(Proxy):
    """The proxy before all quorum ports."""

    def __init__(self, ports: dict[int, int]) -> None:
        super().__init__(patience_s=0.4)
        self.traps: dict[int, Callable[[Link], None]] = {}
        """What happens before the next packet of a kind."""
        self.blocked: set[int] = set()
        """The members whose tap passes on no new connection."""
        self.armed: set[Link] = set()
        """The links that were opened after the trap was set."""
        self.leaders: dict[Link, int] = {}
        self.learners: dict[Link, int] = {}
        self._sids = {port: sid for sid, port in ports.items()}
        self._decoders: dict[tuple[Link, bool], PacketDecoder] = defaultdict(PacketDecoder)

    def opened(self, link: Link) -> None:
        self.leaders[link] = self._sids[link.target[1]]
        link.is_cut = self.leaders[link] in self.blocked
        if self.traps:
            self.armed.add(link)

    def passing(self, link: Link, data: bytes, is_answer: bool) -> None:
        decoder = self._decoders[link, is_answer]
        for kind, _, body, _ in [] if decoder.stopped else decoder.feed(data):
            if kind == Kind.FOLLOWER_INFO:
                self.learners[link] = LearnerInfo.read(body).sid or 0
            if link in self.armed and (trap := self.traps.pop(kind, None)) is not None:
                trap(link)


class Tapped(Ensemble):
    """Members that reach each other's quorum ports through taps."""

    def __init__(self, voters: int) -> None:
        super().__init__(0)
        real = lines(range(1, voters + 1))
        self._ports = {sid: int(line.split(":")[1]) for sid, line in real.items()}
        self.taps = Taps(self._ports)
        for sid, port in self._ports.items():
            _, tap = self.taps.forward(("127.0.0.1", port))
            self.lines[sid] = real[sid].replace(f":{port}:", f":{tap}:")
        for sid, line in real.items():
            self.servers[sid] = member(sid, self.lines | {sid: line}, DEFAULTS)

    def set_trap(self, kind: int, trap: Callable[[Link], None]) -> None:
        """Wait until every follower has had a heartbeat, and set a trap for new connections."""
        leader = self.leader()
        ports = [one.port for sid, one in self.servers.items() if sid != leader]
        until(lambda: all(metric(port, "zkd_leader_timeout_seconds") < 10 for port in ports))
        self.taps.armed.clear()
        self.taps.traps[kind] = trap


@contextlib.contextmanager
def tapped(voters: int) -> Iterator[Tapped]:
    members = Tapped(voters)
    with members.taps, members:
        for server in members.servers.values():  # a member without a log needs a snapshot
            wire.Client(server.port).drop()
        yield members


def first_session(members: Ensemble, sids: set[int]) -> float:
    """When the first new session has been opened, which is a write. No attempt waits for
    another."""
    opened: list[float] = []

    def attempt(sid: int) -> None:
        with contextlib.suppress(OSError):
            wire.Client(members.servers[sid].port, BOUND_S).drop()
            opened.append(time.monotonic())

    end = time.monotonic() + WITHIN_S
    with ThreadPoolExecutor(64) as pool:
        for sid in itertools.cycle(sids):
            if opened or time.monotonic() > end:
                break
            pool.submit(attempt, sid)
            time.sleep(0.05)  # the pace of the attempts
    return min(opened, default=end)


def leaders_config(members: Ensemble) -> Config:
    """Enough of the leader's configuration to find its private sockets."""
    server = members.servers[members.leader()]
    return load(None, {"dataDir": str(server.data_dir), "runtime.dir": str(server.folder / "run")})


def move(members: Ensemble, to: int) -> None:
    move_leader(leaders_config(members), to, 10.0)


def pause_s(members: Tapped, kind: int, fault: str) -> float:
    """Cause an election with a fault in it; the time from the fault to the next write."""
    servers, old = members.servers, members.leader()
    running, frozen, began = set(servers), [], []

    def trap(link: Link) -> None:
        if fault == "reset":
            link.reset()
        else:
            leader = members.taps.leaders[link]
            sid = leader if fault == "leader vanishes" else members.taps.learners.get(link)
            sid = sid or min(running - {leader})
            running.remove(sid)
            frozen.extend(process_tree.freeze_tree(servers[sid].pids()["supervisor"]))
        began.append(time.monotonic())

    members.set_trap(kind, trap)
    killed = len(servers) > 3 or fault == "reset"  # otherwise no quorum would remain
    try:
        if killed:
            running.remove(old)
            members.kill(old)
        else:
            ask(leaders_config(members), ("peer",), MoveLeader(old % 3 + 1))
        until(lambda: began)
        return first_session(members, running) - began[0]
    finally:
        process_tree.signal_all(reversed(frozen), signal.SIGCONT)
        if killed:
            members.start(old)
        members.all_serve()


@pytest.mark.alone
@pytest.mark.parametrize("fault", ["reset", "leader vanishes", "follower vanishes"])
@pytest.mark.parametrize("voters", [3, 5])
def test_writes_resume_after_a_fault_in_any_phase(voters: int, fault: str) -> None:
    with tapped(voters) as members:
        pauses = {name(kind): round(pause_s(members, kind, fault), 2) for kind in PHASES}
    print(f"{voters} voters, {fault}: {pauses}")
    assert max(pauses.values()) < BOUND_S, pauses


def test_a_successor_whose_quorum_port_is_blocked_costs_no_role() -> None:
    with tapped(3) as members:
        leader = members.leader()
        successor = leader % 3 + 1
        members.taps.blocked.add(successor)
        ends = {sid: len(one.log.read_text()) for sid, one in members.servers.items()}
        with raises("move_refused", f"server.{successor}", "majority", "quorum port"):
            move(members, successor)
        for sid, end in ends.items():
            assert "member.role" not in members.servers[sid].log.read_text()[end:]
        members.taps.blocked.clear()
        move(members, successor)
        assert members.leader() == successor
        members.all_serve()
