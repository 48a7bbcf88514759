"""Checks whether a server is ready to join an ensemble or to move to another address.

It has to run already, as a learner without a vote, and to have what the leader has. Its quorum port
may stay closed until it votes; its election port is open.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any

from zkd.base.errors import Reason
from zkd.base.system import network
from zkd.base.units import plural
from zkd.config.servers import PeerAddress, ServerLine
from zkd.ops.client.access import Access
from zkd.ops.ensemble.member import MemberInfo, Survey
from zkd.ops.ensemble.survey import asked_alone
from zkd.ops.reasons import reason_lists
from zkd.telemetry.status.reasons import STEPS

OPEN, CLOSED, SILENT = "open", "closed", "no answer"


@dataclass(frozen=True, slots=True)
class Reached:
    """One address of a server, as this machine sees it. `unknown`: why the name does not
    resolve."""

    address: PeerAddress
    election: str = SILENT
    quorum: str = SILENT
    unknown: str = ""


@dataclass(slots=True)
class Joiner:
    """A joining server: its future line, its answer on the client port, and its other ports."""

    line: ServerLine
    member: MemberInfo
    reached: list[Reached] = field(default_factory=list)

    def as_object(self) -> dict[str, Any]:
        return {
            "id": self.line.id,
            "line": str(self.line),
            "server": self.member.status.server,
            "mode": self.member.mode or None,
            "lag": self.member.lag,
            "ports": [
                {
                    "host": reached.address.host,
                    "election_port": reached.address.election_port,
                    "election": reached.election,
                    "quorum_port": reached.address.quorum_port,
                    "quorum": reached.quorum,
                }
                for reached in self.reached
            ],
            **reason_lists("faults", list(faults(self))),
        }


def faults(joiner: Joiner) -> Iterator[Reason]:
    """Yield the reasons why a server cannot join, each with its remedy. Pure."""
    number, member = joiner.line.id, joiner.member
    for reached in joiner.reached:
        if reached.unknown:
            yield Reason(
                "unknown_host", f"cannot resolve {reached.address.host}: {reached.unknown}"
            )
        elif reached.election != OPEN:
            yield _no_election_port(number, reached)
    if any(reached.unknown for reached in joiner.reached):
        return
    if not member.status.serving:
        yield _does_not_serve(joiner)
    elif member.lag:
        lag = plural(member.lag, "transaction")
        yield Reason(
            "member_behind", f"server {number} is {lag} behind the leader: try again later"
        )


def still_there(old: ServerLine, timeout_s: float) -> Iterator[Reason]:
    """Yield a refusal if a member still runs whose number another server is to get."""
    for address in answering([old], timeout_s).values():
        yield Reason(
            "server_running",
            f"server {old.id} is still running: port {address.election_port} of "
            f"{address.host} is open. Stop it permanently first, because two servers with "
            "the same ID interfere with each other",
        )


def answering(lines: Iterable[ServerLine], timeout_s: float) -> dict[int, PeerAddress]:
    """Return the members that run, each with an address at which its election port is open."""
    places = [(line.id, address) for line in lines for address in line.addresses]
    states = _states([(address.host, address.election_port) for _, address in places], timeout_s)
    return dict(place for place, state in zip(places, states, strict=True) if state == OPEN)


def _does_not_serve(joiner: Joiner) -> Reason:
    number, member = joiner.line.id, joiner.member
    place, error = member.status.server, member.status.error or ""
    if (other := member.status.other_id) is not None:
        return Reason(
            "other_server",
            f"server {other} responds at {place}, not server {number}: specify the client port of "
            f"server {number} after a semicolon, or correct that server's myid file",
        )
    if not member.waits:
        runs = any(reached.election == OPEN for reached in joiner.reached)
        return Reason(
            member.status.code,
            f"server {number} is not serving at {place}: {error}. Start it first, with server "
            "lines for itself and all members in its configuration"
            + ("; if it is running, specify its client port after a semicolon" if runs else ""),
        )
    head = f"server {number} is running at {place}, but is not serving"
    code, reason = member.status.blocker
    if code in STEPS:
        return Reason("synchronizing", f"{head} yet: {reason}. Try again later")
    if code == "no_leader":
        return Reason(
            "no_leader", f"{head}: it cannot find a leader. Its configuration must list all members"
        )
    if reason:
        return Reason("not_serving", f"{head}: {reason}")
    return Reason(
        "not_serving",
        f"{head}; see its log for the reason. If its accepted epoch is higher than the leader's, "
        "it has data from another ensemble: stop it, move version-2 out of its dataDir, and start "
        "it again",
    )


def taken(old: ServerLine, new: ServerLine, timeout_s: float) -> Iterator[Reason]:
    """Yield a refusal for each new port of a member that is already in use."""
    own = {
        port for address in old.addresses for port in (address.quorum_port, address.election_port)
    }
    ports = [
        (address.host, port)
        for address in new.addresses
        for port in (address.quorum_port, address.election_port)
        if port not in own
    ]
    for (host, port), state in zip(ports, _states(ports, timeout_s), strict=True):
        if state == OPEN:
            yield Reason("port_in_use", f"port {port} of {host} is already in use")


def _no_election_port(number: int, reached: Reached) -> Reason:
    host, port = reached.address.host, reached.address.election_port
    if reached.quorum == OPEN:
        return Reason(
            "ports_swapped",
            f"the quorum port and the election port of server {number} are swapped: "
            f"{reached.address.quorum_port} is open, {port} is not",
        )
    if reached.election == CLOSED:
        return Reason(
            "port_closed",
            f"nothing is listening on election port {port} of {host}: is server {number} running?",
        )
    return Reason(
        "port_silent",
        f"port {port} of {host} does not respond: it is blocked by a firewall, or the host is down",
    )


def look_at(line: ServerLine, ensemble: Survey, access: Access) -> Joiner:
    """Ask a server, and try its ports from this machine."""
    reached = [reach(address, access.timeout_s) for address in line.addresses]
    return Joiner(line, asked_alone(line, ensemble, access), reached)


def reach(address: PeerAddress, timeout_s: float) -> Reached:
    """Try both ports from this machine."""
    try:
        network.resolve(address.host)
    except OSError as error:
        return Reached(address, unknown=error.strerror or str(error))
    ports = [(address.host, address.election_port), (address.host, address.quorum_port)]
    election, quorum = _states(ports, timeout_s)
    return Reached(address, election, quorum)


def _states(ports: Sequence[tuple[str, int]], timeout_s: float) -> list[str]:
    """Try these ports at the same time, so that all dead hosts together cost one timeout."""
    with ThreadPoolExecutor(max(1, len(ports))) as threads:
        tries = [threads.submit(_state, host, port, timeout_s) for host, port in ports]
    return [attempt.result() for attempt in tries]


def _state(host: str, port: int, timeout_s: float) -> str:
    try:
        network.connect(host, port, timeout_s).close()
    except ConnectionRefusedError:
        return CLOSED
    except OSError:
        return SILENT
    return OPEN
