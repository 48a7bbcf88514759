"""A reset or a vanished member in each phase of an election, with the default times.

Every quorum port is behind a tap, which causes the fault before it passes on one packet. A
member vanishes by SIGSTOP: it sends no FIN and no RST. `-s` shows the pauses.
"""

from __future__ import annotations

import contextlib
import itertools
import signal
import socket
import struct
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness import process_tree, wire
from tests.harness.ensemble import Ensemble, lines, member
from tests.harness.waiting import WITHIN_S, until
from tests.harness.words import metric
from zkd.base.bus.queries import MoveLeader
from zkd.base.errors import OperatorError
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


class Line:
    """One connection through a tap."""

    def __init__(self, leader: int, near: socket.socket) -> None:
        self.leader = leader
        self.learner = 0
        self.sockets = [near]
        self.cut = False
        self.armed = False
        """It was opened after the trap was set."""

    def reset(self) -> None:
        self.cut = True
        for one in self.sockets:
            with contextlib.suppress(OSError):
                one.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                one.shutdown(socket.SHUT_RD)


class Tapped(Ensemble):
    """Members that reach each other's quorum ports through taps."""

    def __init__(self, voters: int) -> None:
        super().__init__(0)
        real = lines(range(1, voters + 1))
        self.traps: dict[int, Callable[[Line], None]] = {}
        """What happens before the next packet of a kind."""
        self.blocked: set[int] = set()
        """The members whose tap passes on no new connection."""
        self._taps = {sid: socket.create_server(("127.0.0.1", 0)) for sid in real}
        self._ports = {sid: int(line.split(":")[1]) for sid, line in real.items()}
        self._lines: list[Line] = []
        for sid, line in real.items():
            host, port, rest = line.split(":", 2)
            self.lines[sid] = f"{host}:{self._taps[sid].getsockname()[1]}:{rest}"
            threading.Thread(target=self._accept, args=(sid, int(port)), daemon=True).start()
        for sid, line in real.items():
            self.servers[sid] = member(sid, self.lines | {sid: line}, DEFAULTS)

    def set_trap(self, kind: int, trap: Callable[[Line], None]) -> None:
        """Wait until every follower has had a heartbeat, and set a trap for new connections."""
        leader = self.leader()
        ports = [one.port for sid, one in self.servers.items() if sid != leader]
        until(lambda: all(metric(port, "zkd_leader_timeout_seconds") < 10 for port in ports))
        for line in self._lines:
            line.armed = False
        self.traps[kind] = trap

    def listens(self, sid: int) -> bool:
        """Whether a member's own quorum port is open."""
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self._ports[sid])) == 0

    def close_taps(self) -> None:
        for tap in self._taps.values():
            with tap:
                tap.shutdown(socket.SHUT_RDWR)
        for line in self._lines:
            line.reset()
            for one in line.sockets:
                one.close()

    def _accept(self, sid: int, port: int) -> None:
        with contextlib.suppress(OSError):
            while True:
                line = Line(sid, self._taps[sid].accept()[0])
                line.armed = bool(self.traps)
                self._lines.append(line)
                if sid not in self.blocked:
                    threading.Thread(target=self._serve, args=(line, port), daemon=True).start()

    def _serve(self, line: Line, port: int) -> None:
        near = line.sockets[0]
        for _ in range(80):  # as long as a learner would dial a port that does not listen yet
            with contextlib.suppress(ConnectionRefusedError):
                line.sockets.append(far := socket.create_connection(("127.0.0.1", port)))
                back = threading.Thread(target=self._copy, args=(line, far, near), daemon=True)
                back.start()
                self._copy(line, near, far)
                back.join()
                break
            time.sleep(0.005)
        for one in line.sockets:
            one.close()

    def _copy(self, line: Line, source: socket.socket, sink: socket.socket) -> None:
        decoder = PacketDecoder()
        try:
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(65536)) and not line.cut:
                for kind, _, body, _ in [] if decoder.stopped else decoder.feed(data):
                    if kind == Kind.FOLLOWER_INFO:
                        line.learner = LearnerInfo.read(body).sid or 0
                    if line.armed and (trap := self.traps.pop(kind, None)) is not None:
                        trap(line)
                if not line.cut:
                    sink.sendall(data)
            if not line.cut:
                sink.shutdown(socket.SHUT_WR)
        except OSError:
            line.reset()


@contextlib.contextmanager
def tapped(voters: int) -> Iterator[Tapped]:
    members = Tapped(voters)
    try:
        with members:
            for server in members.servers.values():  # a member without a log needs a snapshot
                wire.Client(server.port).drop()
            yield members
    finally:
        members.close_taps()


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

    def trap(line: Line) -> None:
        if fault == "reset":
            line.reset()
        else:
            sid = line.leader if fault == "leader vanishes" else line.learner
            sid = sid or min(running - {line.leader})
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


@pytest.mark.slow("ensembles")
@pytest.mark.alone
@pytest.mark.parametrize("fault", ["reset", "leader vanishes", "follower vanishes"])
@pytest.mark.parametrize("voters", [3, 5])
def test_writes_resume_after_a_fault_in_any_phase(voters: int, fault: str) -> None:
    with tapped(voters) as members:
        pauses = {name(kind): round(pause_s(members, kind, fault), 2) for kind in PHASES}
    print(f"{voters} voters, {fault}: {pauses}")
    assert max(pauses.values()) < BOUND_S, pauses


@pytest.mark.slow("ensembles")
def test_a_successor_whose_quorum_port_is_blocked_costs_no_role() -> None:
    with tapped(3) as members:
        leader = members.leader()
        successor = leader % 3 + 1
        members.blocked.add(successor)
        ends = {sid: len(one.log.read_text()) for sid, one in members.servers.items()}
        with pytest.raises(OperatorError, match="no majority can connect to the quorum port"):
            move(members, successor)
        for sid, end in ends.items():
            assert "member.role" not in members.servers[sid].log.read_text()[end:]
        until(lambda: not members.listens(successor))
        members.blocked.clear()
        move(members, successor)
        assert members.leader() == successor
        members.all_serve()
        move(members, leader)
        until(lambda: not members.listens(successor))
