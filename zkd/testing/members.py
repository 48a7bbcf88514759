"""A temporary ensemble of test servers.

The members start together, because none serves without a quorum. A restarted member keeps its
ports. If another process takes a port just before the first start, the ensemble picks new ports, as
a standalone test server does. Client ports that the caller specified never change.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack

from zkd.ops.client.words import ask, parse_srvr
from zkd.testing.ports import is_free, stable_ports
from zkd.testing.throwaway import PORT_ATTEMPTS, READY_WITHIN_S, Server, ServerFailed, Throwaway

_LOOK_AGAIN_S = 0.01
_MODES = ("leader", "follower", "observer")
DEFAULTS: dict[str, object] = {
    "tickTime": 500,
    "initLimit": 20,
    "syncLimit": 10,
    "election.wait": 0,  # tests of other software stop a leader to make clients reconnect
    "heartbeat.timeout": 0,  # so a busy test machine must not cause elections
}


class Member(Server):
    """One member of an ensemble: a `Server` with an `id` and a `role`."""

    def __init__(self, sid: int, role: str, settings: Mapping[str, object]) -> None:
        """Create a member whose `role` is "participant" or "observer"."""
        super().__init__(settings)
        self.id = sid
        self.role = role
        self.data_dir.mkdir()
        (self.data_dir / "myid").write_text(f"{sid}\n")

    def start(self) -> None:
        """Start the member with its port and data, and wait until it serves.

        Raises ServerFailed.
        """
        super().start()
        end = time.monotonic() + READY_WITHIN_S
        while not self.mode():
            if time.monotonic() > end or not self.running:
                raise ServerFailed(f"member {self.id} is not serving\n{self._log_end()}")
            time.sleep(_LOOK_AGAIN_S)

    def mode(self) -> str:
        """Return "leader", "follower" or "observer", or "" while the member is not serving."""
        try:
            mode: str = parse_srvr(ask(self.host, self.port, "srvr", 1.0)).get("mode", "")
        except OSError:
            return ""
        return mode if mode in _MODES else ""


class Ensemble(Throwaway):
    """An ensemble of voters and observers. As a context manager, it starts and removes them.

    `members` contains the members by server ID. `hosts` is the connect string for all members.
    """

    def __init__(
        self,
        voters: int,
        observers: int = 0,
        settings: Mapping[str, object] | None = None,
        ports: Sequence[int] = (),
    ) -> None:
        """Create an ensemble with zoo.cfg `settings` for all members and client `ports` by ID."""
        if voters < 2 or observers < 0:
            raise ValueError(f"{voters} voters and {observers} observers do not form an ensemble")
        super().__init__()
        self._roles = dict.fromkeys(range(1, voters + 1), "participant")
        last = voters + observers
        self._roles |= dict.fromkeys(range(voters + 1, last + 1), "observer")
        if ports and len(set(ports)) != last:
            raise ValueError(f"{last} members need {last} different ports, not {list(ports)}")
        self._client_ports = tuple(ports)
        self._settings = DEFAULTS | dict(settings or {})
        self.members: dict[int, Member] = {}

    @property
    def hosts(self) -> str:
        return ",".join(member.hosts for member in self.members.values())

    def _start_somewhere(self) -> None:
        for attempt in range(1, PORT_ATTEMPTS + 1):
            ports = stable_ports(3 * len(self._roles))
            ports[::3] = self._client_ports or ports[::3]
            self.members = self._made(ports)
            try:
                self.start()
            except ServerFailed:
                self._remove()
                taken = [port for port in ports if not is_free(port)]
                if attempt == PORT_ATTEMPTS or not taken or set(taken) & set(self._client_ports):
                    raise
            else:
                return

    def _made(self, ports: list[int]) -> dict[int, Member]:
        """Create the members with three ports each: client, quorum and election."""
        lines = {
            f"server.{sid}": f"{Server.host}:{quorum}:{election}:{role}"
            for (sid, role), quorum, election in zip(
                self._roles.items(), ports[1::3], ports[2::3], strict=True
            )
        }
        made = {}
        for (sid, role), port in zip(self._roles.items(), ports[::3], strict=True):
            more = {"peerType": role} if role == "observer" else {}
            settings = {"clientPort": port, **more, **lines}
            made[sid] = Member(sid, role, {**self._settings, **settings})
        return made

    def start(self) -> None:
        """Start all members that are not running, and wait until all serve. Raises ServerFailed."""
        with ExitStack() as beginning:
            for member in self.members.values():
                if not member.running:
                    beginning.enter_context(member.beginning())
        for member in self.members.values():
            member.start()

    def leader(self) -> Member:
        """Return the leader, waiting until one is elected. Raises ServerFailed."""
        end = time.monotonic() + READY_WITHIN_S
        while time.monotonic() < end:
            for member in self.members.values():
                if member.running and member.mode() == "leader":
                    return member
            time.sleep(_LOOK_AGAIN_S)
        raise ServerFailed(f"no leader among {sorted(self.members)}")

    def _remove(self) -> None:
        with ExitStack() as stack:
            for member in self.members.values():
                stack.callback(member.close)
        self.members = {}
