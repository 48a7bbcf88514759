"""A member that a test plays on the election and the quorum port, beside real servers."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable

from tests.harness.servers import free_port
from zkd.base.jute import election, quorum
from zkd.base.jute.election import WireNotification
from zkd.base.jute.quorum import Kind, Packet, encode
from zkd.config.servers import parse_membership
from zkd.server.peer.wire.election_connection import ElectionPortSettings
from zkd.server.peer.wire.election_port import ElectionNet
from zkd.server.peer.wire.link import Link
from zkd.server.peer.wire.quorum_port import LearnerListener

LOCAL = "127.0.0.1"
WITHIN_S = 30.0


def members(roles: dict[int, str]) -> dict[int, str]:
    """server.N lines for members with these roles, on free ports of loopback."""
    return {sid: f"{LOCAL}:{free_port()}:{free_port()}:{role}" for sid, role in roles.items()}


class Script:
    """One scripted server: its votes and packets are gathered, and waited for."""

    def __init__(self, sid: int, lines: dict[int, str]) -> None:
        self.sid = sid
        text = "\n".join(f"server.{s}={line}" for s, line in lines.items())
        self.membership = parse_membership(text)
        self.votes: dict[int, WireNotification] = {}
        self.packets: list[Packet] = []
        self.learners: list[Link] = []
        self.closed: list[str] = []
        self.link: Link | None = None
        self.listener: LearnerListener | None = None
        self.synchronised = False
        """Only now the leader's pings may be answered."""
        loop = asyncio.get_running_loop()
        ports = {
            s: [(a.host, a.election_port) for a in line.addresses]
            for s, line in self.membership.servers.items()
        }
        settings = ElectionPortSettings(sid, ports[sid])
        self.election = ElectionNet(loop, settings, ports, self, random.Random(sid))

    async def __aenter__(self) -> Script:
        await self.election.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.election.close()
        if self.listener is not None:
            await self.listener.close("the test is over")
        if self.link is not None:
            self.link.abort("the test is over")
            while not self.closed:
                await asyncio.sleep(0)

    def quorum_port(self, sid: int) -> list[tuple[str, int]]:
        return [(a.host, a.quorum_port) for a in self.membership.servers[sid].addresses]

    def vote(self, state: int, leader: int, zxid: int, epoch: int, round_: int = 1) -> None:
        """Tell all other voters a vote."""
        text = self.membership.text()
        told = WireNotification(state, leader, zxid, round_, epoch, election.VERSION, text)
        for line in self.membership.voters():
            if line.id != self.sid:
                self.election.send(line.id, told.encode())

    def on_message(self, sid: int, message: bytes) -> None:
        vote = WireNotification.read(message)
        assert vote is not None
        assert parse_membership(vote.config).servers == self.membership.servers
        self.votes[sid] = vote

    def on_learner(self, link: Link) -> None:
        self.learners.append(link)

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        for packet in packets:
            if packet[0] != Kind.PING:
                self.packets.append(packet)
            elif self.synchronised:
                link.send(encode(Kind.PING, packet[1], b""))

    def on_closed(self, link: Link, reason: str) -> None:
        self.closed.append(reason)

    async def until(self, condition: Callable[[], object]) -> None:
        async with asyncio.timeout(WITHIN_S):
            while not condition():
                assert not self.closed, self.closed
                await asyncio.sleep(0.005)

    async def next(self, kind: int) -> Packet:
        """The next packet, which must be of this type."""
        await self.until(lambda: self.packets)
        packet = self.packets.pop(0)
        assert quorum.name(packet[0]) == quorum.name(kind), packet
        return packet
