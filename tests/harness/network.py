"""A network of namespaces: each member in one of its own, the clients and the switch in another.

    member k  peer0 198.18.0.k ---- port k \\
                                            bridge 0 (or 1, 2, ... while the network is parted)
    member j  peer0 198.18.0.j ---- port j /

    member k  client0 198.18.k.2 -- 198.18.k.1 in the namespace of switch and clients

Members talk to each other over the switch, to clients over links of their own: a member that is cut
off from the others still hears its clients. The test itself moves into the clients' namespace
(`inside`) and leaves nothing in the machine's own. A namespace lives as long as the process that
holds it, and that dies with the test.

Needs iproute2, util-linux and the right to make namespaces: root, or `unshare --user --net
--map-root-user` around the test. Delay is made by a process that passes frames on late (`relay`),
since the kernel's own way (netem) is a module that many kernels come without.
"""

from __future__ import annotations

import contextlib
import ctypes
import math
import os
import random
import select
import shutil
import socket
import subprocess
import sys
import time
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import Protocol, Self

from tests.harness.process_tree import die_with_parent

_CLONE_NEWNET = 0x40000000
_READY_WITHIN_S = 10.0
_NOBODY = "02:00:00:00:00:00"
_INTERFACES = ("peer0", "client0")
_libc = ctypes.CDLL(None, use_errno=True)
ROOT = Path(__file__).resolve().parents[2]


class Hosts(Protocol):
    """Addresses of members, and how their processes are started there."""

    def peer_host(self, sid: int) -> str:
        """Where the other members reach it."""

    def more_peer_hosts(self, sid: int) -> tuple[str, ...]:
        """Its further addresses for the other members."""

    def client_host(self, sid: int) -> str:
        """Where this process reaches it."""

    def listen_host(self, sid: int) -> str:
        """clientPortAddress."""

    def prefix(self, sid: int) -> tuple[str, ...]:
        """What goes before its command."""


class Loopback:
    """All on 127.0.0.1."""

    def peer_host(self, sid: int) -> str:
        return "127.0.0.1"

    def more_peer_hosts(self, sid: int) -> tuple[str, ...]:
        return ()

    def client_host(self, sid: int) -> str:
        return "127.0.0.1"

    def listen_host(self, sid: int) -> str:
        return "127.0.0.1"

    def prefix(self, sid: int) -> tuple[str, ...]:
        return ()


def missing() -> str | None:
    """Why there can be no such network here, or None."""
    for tool in ("ip", "tc", "ss", "nsenter", "unshare"):
        if shutil.which(tool) is None:
            return f"no {tool} on this machine"
    done = subprocess.run(["unshare", "--net", "true"], capture_output=True, text=True, check=False)
    return f"no right to make a network namespace: {done.stderr}" if done.returncode else None


def _namespace_of(pid: int | str) -> str:
    return str(Path(f"/proc/{pid}/ns/net").readlink())


def _enter(path: str) -> None:
    """Move this thread into the network namespace that a file of /proc stands for."""
    with Path(path).open() as file:
        if _libc.setns(file.fileno(), _CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), f"setns to {path}")


class Namespace:
    """A network namespace, held by a process that does nothing else."""

    def __init__(self) -> None:
        self.holder = subprocess.Popen(
            ["unshare", "--net", "--", "sleep", "infinity"],
            stdin=subprocess.DEVNULL,
            preexec_fn=die_with_parent,
            start_new_session=True,
        )
        end = time.monotonic() + _READY_WITHIN_S
        while _namespace_of(self.holder.pid) == _namespace_of("self"):
            if self.holder.poll() is not None or time.monotonic() > end:
                raise OSError("there is no new namespace")
            time.sleep(0.001)  # between two looks, not instead of one
        self.ip("link set lo up")

    @property
    def prefix(self) -> tuple[str, ...]:
        """What starts a command in it, with the same process id."""
        return "nsenter", "--target", str(self.holder.pid), "--net", "--"

    @contextlib.contextmanager
    def inside(self) -> Iterator[None]:
        """Sockets and processes of this thread begin in it."""
        with Path("/proc/thread-self/ns/net").open() as back:
            _enter(f"/proc/{self.holder.pid}/ns/net")
            try:
                yield
            finally:
                _enter(f"/proc/self/fd/{back.fileno()}")

    def ip(self, arguments: str) -> None:
        """Run ip(8) in it; OSError with what it says."""
        self._run(f"ip {arguments}")

    def ip_batch(self, lines: Sequence[str]) -> None:
        """`ip` for each line, in one process."""
        self._run("ip -batch -", "".join(f"{line}\n" for line in lines))

    def drop_all(self, interface: str) -> None:
        """From now on nothing is sent on an interface. (The queue that does so is part of every
        kernel, unlike those of tc that lose a share.)"""
        self._run(f"tc qdisc replace dev {interface} root blackhole")

    def drop_nothing(self, interface: str) -> None:
        self._run(f"tc qdisc del dev {interface} root")

    def reset(self, network: str) -> None:
        """Abort this namespace's TCP connections to the addresses of a network. The kernel sends
        each peer a reset. It needs CONFIG_INET_DIAG_DESTROY."""
        self._run(f"ss --kill --tcp --numeric state connected dst {network}")

    def _run(self, command: str, lines: str = "") -> None:
        arguments = [*self.prefix, *command.split()]
        done = subprocess.run(arguments, input=lines, capture_output=True, text=True, check=False)
        if done.returncode:
            raise OSError(f"{command}: {done.stderr.strip()}")

    def close(self) -> None:
        self.holder.kill()
        self.holder.wait()


class Network:
    """The network of members 1..`count`; a Hosts for `ensemble`. Use it as a context."""

    def __init__(self, count: int) -> None:
        self.sids = range(1, count + 1)
        self.relays: dict[int, subprocess.Popen[bytes]] = {}
        self._dropping: list[tuple[Namespace, str]] = []
        self._spaces: list[Namespace] = []
        try:
            self.switch = self._space()
            self.members = {sid: self._space() for sid in self.sids}
            for number in self.sids:  # as many bridges as there can be sides
                self.switch.ip(f"link add bridge{number} type bridge")
                self.switch.ip(f"link set bridge{number} up")
            for sid in self.sids:
                self._wire(sid)
        except BaseException:
            self.close()
            raise

    def _space(self) -> Namespace:
        self._spaces.append(Namespace())
        return self._spaces[-1]

    def _wire(self, sid: int) -> None:
        member, pid = self.members[sid], self.members[sid].holder.pid
        self.switch.ip(f"link add port{sid} type veth peer name peer0 netns {pid}")
        self.switch.ip(f"link set port{sid} master bridge1 up")
        member.ip(f"addr add 198.18.0.{sid}/24 dev peer0")
        member.ip("link set peer0 up")
        self.switch.ip(f"link add link{sid} type veth peer name client0 netns {pid}")
        self.switch.ip(f"addr add 198.18.{sid}.1/30 dev link{sid}")
        self.switch.ip(f"link set link{sid} up")
        member.ip(f"addr add 198.18.{sid}.2/30 dev client0")
        member.ip("link set client0 up")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        for process in self.relays.values():
            process.kill()
            process.wait()
        for space in self._spaces:
            space.close()

    def inside(self) -> contextlib.AbstractContextManager[None]:
        """Be where the clients are."""
        return self.switch.inside()

    # -- Hosts ---------------------------------------------------------------------------------

    def peer_host(self, sid: int) -> str:
        return f"198.18.0.{sid}"

    def more_peer_hosts(self, sid: int) -> tuple[str, ...]:
        return ()

    def client_host(self, sid: int) -> str:
        return f"198.18.{sid}.2"

    def listen_host(self, sid: int) -> str:
        return f"198.18.{sid}.2"

    def prefix(self, sid: int) -> tuple[str, ...]:
        return self.members[sid].prefix

    # -- faults --------------------------------------------------------------------------------

    def part(self, *sides: Collection[int]) -> None:
        """Cut the network: members hear those of their own side alone. Members that are on no side
        are together."""
        on = {sid: number for number, side in enumerate(sides, 2) for sid in side}
        for sid in self.sids:
            self.switch.ip(f"link set {self._at_the_switch(sid)} master bridge{on.get(sid, 1)}")

    def heal(self) -> None:
        """One network again, all cables in, nothing lost."""
        while self._dropping:
            space, interface = self._dropping.pop()
            space.drop_nothing(interface)
        self.part()
        for sid in self.sids:
            self.plug(sid)
            self.show(sid)

    def sever(self, one: int, other: int) -> None:
        """These two members lose their routes to each other, until `reconnect`."""
        for here, there in ((one, other), (other, one)):
            self.members[here].ip(f"route add blackhole {self.peer_host(there)}/32")

    def reconnect(self, one: int, other: int) -> None:
        """The reverse of `sever`."""
        for here, there in ((one, other), (other, one)):
            self.members[here].ip(f"route del blackhole {self.peer_host(there)}/32")

    def block(self, sid: int, port: int) -> None:
        """The others' packets to one port of a member are lost, until `unblock`. Those of
        existing connections are lost too."""
        for other in self.members.keys() - {sid}:
            self.members[other].ip("route replace default dev lo table 9")
            self.members[other].ip(f"rule add to {self.peer_host(sid)} dport {port} table 9")

    def unblock(self, sid: int, port: int) -> None:
        for other in self.members.keys() - {sid}:
            self.members[other].ip(f"rule del to {self.peer_host(sid)} dport {port} table 9")

    def unplug(self, sid: int) -> None:
        """Pull the cable between a member and the switch."""
        self.switch.ip(f"link set port{sid} down")

    def plug(self, sid: int) -> None:
        self.switch.ip(f"link set port{sid} up")

    def hide(self, sid: int) -> None:
        """Clients do not reach a member; the other members do."""
        self.switch.ip(f"link set link{sid} down")

    def show(self, sid: int) -> None:
        self.switch.ip(f"link set link{sid} up")

    def deafen(self, sid: int) -> None:
        """What the others send to a member is lost; they hear it."""
        self._drop(self.switch, f"port{sid}")

    def mute(self, sid: int) -> None:
        """What a member sends to the others is lost; it hears them."""
        self._drop(self.members[sid], "peer0")

    def _drop(self, space: Namespace, interface: str) -> None:
        space.drop_all(interface)
        self._dropping.append((space, interface))

    def cut(self, links: Collection[tuple[int, int]]) -> None:
        """In each pair of members, what the first sends to the second is lost without an error: it
        goes to a hardware address that nobody has. Until `mend`."""
        self._neighbours(links, f"replace {{}} dev peer0 lladdr {_NOBODY} nud permanent")

    def mend(self, links: Collection[tuple[int, int]]) -> None:
        """The reverse of `cut`."""
        self._neighbours(links, "del {} dev peer0")

    def _neighbours(self, links: Collection[tuple[int, int]], command: str) -> None:
        for sid, member in self.members.items():
            if hosts := [self.peer_host(receiver) for sender, receiver in links if sender == sid]:
                member.ip_batch([f"neigh {command.format(host)}" for host in hosts])

    def reset(self, sid: int) -> None:
        """Reset a member's connections to the other members. No link is cut."""
        self.members[sid].reset("198.18.0.0/24")

    def reset_clients(self, sid: int) -> None:
        """Reset a member's connections to its clients."""
        self.members[sid].reset(f"198.18.{sid}.1/32")

    def vanish(self, sid: int) -> None:
        """No packet leaves a member's machine, until `reappear`."""
        for interface in _INTERFACES:
            self.members[sid].drop_all(interface)

    def reappear(self, sid: int) -> None:
        """The reverse of `vanish`. As after a boot, the machine knows no earlier connection."""
        self.reset(sid)
        self.reset_clients(sid)
        for interface in _INTERFACES:
            self.members[sid].drop_nothing(interface)

    def delay(
        self,
        sid: int,
        ms: float = 0.0,
        loss: float = 0.0,
        bits_per_s: float = math.inf,
        largest: float = math.inf,
    ) -> None:
        """From now on all frames between a member and the others come this much later, each way.
        `relay` explains the other faults of that line."""
        far, near, port = f"far{sid}", f"near{sid}", f"port{sid}"
        self.switch.ip_batch([f"link add {far} type veth peer name {near}", f"link set {near} up"])
        self._relay(sid, port, near, *map(str, (ms, bits_per_s, loss, largest)))
        self.switch.ip_batch([f"link set {port} nomaster", f"link set {far} master bridge1 up"])

    def undelay(self, sid: int) -> None:
        """The reverse of `delay`. Frames that are on their way are lost."""
        relay = self.relays.pop(sid)
        relay.kill()
        relay.wait()
        self.switch.ip_batch([f"link set port{sid} master bridge1", f"link del far{sid}"])

    def _relay(self, number: int, *arguments: str) -> None:
        """Start `relay` in the namespace of the switch."""
        self.relays[number] = subprocess.Popen(
            [*self.switch.prefix, sys.executable, "-m", "tests.harness.network", *arguments],
            cwd=ROOT, env=os.environ | {"PYTHONPATH": str(ROOT)},
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, preexec_fn=die_with_parent,
            start_new_session=True,
        )  # fmt: skip
        said = self.relays[number].stdout
        assert said is not None
        with said:
            if said.readline() != b"ready\n":
                raise OSError("the relay did not start")

    def _at_the_switch(self, sid: int) -> str:
        return f"far{sid}" if sid in self.relays else f"port{sid}"


class TwoNetworks(Network):
    """Members have a second way to each other, over a switch of its own:

    member k  peer1 198.19.0.k ---- also k -- bridge "also"
    """

    def _wire(self, sid: int) -> None:
        super()._wire(sid)
        if sid == self.sids[0]:
            self.switch.ip("link add also type bridge")
            self.switch.ip("link set also up")
        member = self.members[sid]
        self.switch.ip(f"link add also{sid} type veth peer name peer1 netns {member.holder.pid}")
        self.switch.ip(f"link set also{sid} master also up")
        member.ip(f"addr add 198.19.0.{sid}/24 dev peer1")
        member.ip("link set peer1 up")

    def more_peer_hosts(self, sid: int) -> tuple[str, ...]:
        return (f"198.19.0.{sid}",)

    def switch_off(self, network: int, *sids: int) -> None:
        """Pull the cables of these members (default: all) out of the first or second switch."""
        for sid in sids or self.sids:
            self.switch.ip(f"link set {('port', 'also')[network - 1]}{sid} down")

    def switch_on(self, network: int) -> None:
        for sid in self.sids:
            self.switch.ip(f"link set {('port', 'also')[network - 1]}{sid} up")


_SOL_PACKET = 263
_PACKET_VNET_HDR = 15
_PACKET_IGNORE_OUTGOING = 23
_ETH_P_ALL = 3
_NOTE_BYTES = 10
_FRAME_MAX = _NOTE_BYTES + 14 + 65536
QUEUE_S = 0.2


def _open(interface: str) -> socket.socket:
    wire = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ETH_P_ALL))
    wire.setsockopt(_SOL_PACKET, _PACKET_VNET_HDR, 1)
    wire.setsockopt(_SOL_PACKET, _PACKET_IGNORE_OUTGOING, 1)
    wire.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
    wire.bind((interface, 0))
    wire.setblocking(False)
    return wire


def relay(
    one: str,
    other: str,
    delay_s: float,
    bits_per_s: float = math.inf,
    loss: float = 0.0,
    largest: float = math.inf,
) -> None:
    """Pass Ethernet frames between two interfaces for ever, each after a delay. Print "ready".

    With a rate, each direction has a queue of QUEUE_S, and frames that do not fit are dropped.
    `loss` is the share of frames that are dropped at random. Frames of more than `largest` bytes
    are always dropped. The frames keep what the kernel notes beside them (checksums still to be
    made, segments still to be cut: packet(7), PACKET_VNET_HDR), so links need no change.
    """
    wires = [_open(one), _open(other)]
    across = {wires[0]: wires[1], wires[1]: wires[0]}
    late: dict[socket.socket, deque[tuple[float, bytes]]] = {wire: deque() for wire in wires}
    free_at = dict.fromkeys(wires, 0.0)
    print("ready", flush=True)
    while True:
        due = [frames[0][0] for frames in late.values() if frames]
        wait = max(min(due) - time.monotonic(), 0) if due else None
        readable, _, _ = select.select(wires, [], [], wait)
        now = time.monotonic()
        for wire in readable:
            with contextlib.suppress(BlockingIOError):
                while True:
                    frame = wire.recv(_FRAME_MAX)
                    size = len(frame) - _NOTE_BYTES
                    fits = size <= largest and free_at[wire] - now <= QUEUE_S
                    if fits and random.random() >= loss:
                        free_at[wire] = max(free_at[wire], now) + 8 * size / bits_per_s
                        late[wire].append((free_at[wire] + delay_s, frame))
        for wire, frames in late.items():
            while frames and frames[0][0] <= now:
                # A full queue or a link that is down: the frame is lost, as on any network.
                with contextlib.suppress(OSError):
                    across[wire].send(frames.popleft()[1])


if __name__ == "__main__":
    relay(sys.argv[1], sys.argv[2], float(sys.argv[3]) / 1000, *map(float, sys.argv[4:]))
