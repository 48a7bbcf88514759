"""Finds the faults that would show only at the next election: a voter's port that admits no new
connection, and a voter's name that no longer resolves.

A fault counts only while that voter shows that it runs, so a member that is down or frozen is not
reported here. See docs/development/quorum-protocol.md 22.

A probe opens a new connection, because firewalls usually pass existing ones. Its answer must equal
the voter's other answers, because another program may have the port. If only the ping on the
election connection fails, this server connects again: the voter may be unable to connect, and needs
a connection for its own check. If this server's own name has a new address, its quorum port moves.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container, Sequence
from typing import Final

from zkd.base.attempts import public
from zkd.base.system import lookups
from zkd.base.system.network import SocketAddress, show
from zkd.config import Config
from zkd.config.derived import own_addresses, reachable
from zkd.config.servers import PeerAddress
from zkd.server.peer.wire import probes
from zkd.server.peer.wire.election_port import ElectionNet
from zkd.server.peer.wire.sockets import Address, Tasks, log
from zkd.telemetry.status.reasons import Complaint

EVERY_S: Final = 5.0
"""The interval of the checks. With the confirmation, a fault is reported within 11 s."""
WITHIN_S: Final = 2.0
"""The time limit of a check, and the interval while a fault is being confirmed. TCP repeats a lost
request for a connection after 1 s."""
FAILURES: Final = 3
"""The failed checks in a row that confirm a fault. Fewer occur at a restart or a lost packet."""

_Faults = dict[str, Complaint]
"""What has failed in one check of a member, by the name or the kind of port."""


class VoterChecks:
    """Checks the names and the ports of the voters, and this server's own name."""

    def __init__(
        self,
        config: Config,
        port: ElectionNet,
        tasks: Tasks,
        *,
        probed: Container[int],
        own_name_moved: Callable[[], None],
    ) -> None:
        """`probed` has the servers that answer probes. `own_name_moved` is called when a name of
        this server has new addresses."""
        self._config = config
        self._port = port
        self._tasks = tasks
        self._probed = probed
        self._own_name_moved = own_name_moved
        self._watches: dict[int, asyncio.Task[None]] = {}
        self._voters: dict[int, Sequence[PeerAddress]] = {}
        self._confirmed: dict[int, _Faults] = {}

    def update(self) -> None:
        """Begin or continue to check the voters of the configuration in force."""
        self._voters = {line.id: line.addresses for line in reachable(self._config).voters()}
        wanted = {*self._voters, self._config.my_id or 0}
        for sid in self._watches.keys() - wanted:
            self._watches.pop(sid).cancel()
            self._confirmed.pop(sid, None)
        for sid in wanted - self._watches.keys():
            self._watches[sid] = self._tasks.spawn(self._watch(sid))

    def problems(self) -> list[Complaint]:
        """Return the confirmed faults."""
        return [one for _, faults in sorted(self._confirmed.items()) for one in faults.values()]

    async def _watch(self, sid: int) -> None:
        loop = asyncio.get_running_loop()
        await self._check_names(sid)  # so that each name has a last address
        failures: dict[str, int] = {}
        due, own = loop.time() + EVERY_S, self._own_places(sid)
        while True:
            await asyncio.sleep(due - loop.time())
            began = loop.time()
            names, (ports, runs) = await asyncio.gather(
                self._check_names(sid), self._check_ports(sid)
            )
            faults = names | ports
            failures = {what: failures.get(what, 0) + 1 for what in faults if runs}
            confirmed = {what: faults[what] for what, n in failures.items() if n >= FAILURES}
            for what in confirmed.keys() - self._confirmed.get(sid, {}).keys():
                log.warning(
                    "member.latent_fault", sid=sid, code=faults[what].code, what=faults[what].text
                )
            self._confirmed[sid] = confirmed
            due = began + (EVERY_S if len(confirmed) == len(faults) else WITHIN_S)
            before, own = own, self._own_places(sid)
            if own != before:
                self._own_name_moved()

    # -- names ---------------------------------------------------------------------------------

    def _hosts(self, sid: int) -> list[str]:
        addresses = own_addresses(self._config) if sid == self._config.my_id else self._voters[sid]
        return [address.host for address in addresses]

    def _own_places(self, sid: int) -> set[SocketAddress]:
        """Return the last addresses of this server's names; none if `sid` is another server."""
        hosts = self._hosts(sid) if sid == self._config.my_id else []
        return {place for host in hosts for place in lookups.last(host)}

    async def _check_names(self, sid: int) -> _Faults:
        """Return the names that have resolved before, and do not now."""
        hosts = self._hosts(sid)
        errors = await asyncio.gather(*map(_lookup_error, hosts))
        faults = {}
        for host, error in zip(hosts, errors, strict=True):
            if error and (places := lookups.last(host)):
                text = (
                    f"server {sid} has the name {host}, which no longer resolves ({error}); "
                    f"this server keeps using {places[0].host}"
                )
                faults[host] = Complaint("name_lost", text, sid)
        return faults

    # -- ports ---------------------------------------------------------------------------------

    async def _check_ports(self, sid: int) -> tuple[_Faults, bool]:
        """Return the ports that have failed, and whether the server has shown that it runs."""
        port, my_id = self._port, self._config.my_id
        if sid == my_id or my_id not in self._voters or sid not in self._probed:
            return {}, sid == my_id or sid in port.connected()
        within_s = WITHIN_S + port.line_s(sid)
        quorum = [(address.host, address.quorum_port) for address in self._voters[sid]]
        ports = {"quorum port": quorum, "election port": port.addresses(sid)}
        pong, *answers = await asyncio.gather(
            port.ping(sid, within_s), *(_probe(addresses, within_s) for addresses in ports.values())
        )
        at_quorum_port, at_election_port = answers
        if not pong and isinstance(at_election_port, bytes):  # the other direction may be blocked
            port.reconnect(sid)
        signs = (pong, at_election_port, at_quorum_port)  # the most trusted one comes first
        process = next((sign for sign in signs if sign and isinstance(sign, bytes)), None)
        faults = {}
        for (kind, addresses), answer in zip(ports.items(), answers, strict=True):
            if answer != process:
                where = ", ".join(map(show, addresses))
                why = answer if isinstance(answer, str) else probes.STRANGER
                text = (
                    f"server {sid} runs, but this server cannot reach its {kind} {where} "
                    f"({why.removeprefix(f'{where}: ')})"
                )
                faults[kind] = Complaint("port_unreachable", text, sid)
        return faults, process is not None


async def _probe(addresses: Sequence[Address], within_s: float) -> bytes | str:
    """Return the answer to a probe, or else the reason as text."""
    try:
        return await probes.ask(addresses, within_s)
    except OSError as e:
        return _reason(e)


async def _lookup_error(host: str) -> str:
    """Return why a name does not resolve; "" if it does."""
    try:
        async with asyncio.timeout(WITHIN_S):
            await lookups.resolve(host, fresh=True)
    except OSError as e:
        return _reason(e)
    return ""


def _reason(error: OSError) -> str:
    return public(error.strerror or str(error)) or "no answer"
