"""The order in which waiting TLS handshakes are served, without I/O or a clock.

Clients give up a connect after a few seconds, and try again. In a long queue, the oldest client
would therefore leave just after the server has worked for it. So the newest client is served first,
and a handshake that has begun is finished before most new ones.
See docs/development/architecture.md, "TLS handshakes".
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

BEGUN_IN_A_ROW: Final = 4
"""The steps of begun handshakes after which a new handshake gets a turn. A handshake needs one or
two further steps, but a client that sends single bytes could ask for any number."""
ROUND_MAX: Final = 65_536
"""The turns after which a round ends although addresses still wait. It bounds the memory."""
STEPS_JUDGED: Final = 64
"""The fewest steps on which a verdict rests, so that a few known clients cannot decide it."""
STEPS_PER_KNOWN: Final = 6
"""The most steps for each known client in a crowd. A handshake takes two or three steps."""


class AddressRounds:
    """Gives each address one turn in a round. In a round and an address, the newest is first."""

    def __init__(self) -> None:
        self.lines: dict[str, dict[Hashable, None]] = {}
        """The waiting clients of each address. Both levels are in the order of arrival."""
        self._due: dict[str, None] = {}
        """The addresses in `lines` that have not had their turn in this round."""
        self._served: set[str] = set()

    def add(self, address: str, client: Hashable) -> None:
        line = self.lines[address] = self.lines.pop(address, {})
        line[client] = None
        if address not in self._served:
            self._due[address] = self._due.pop(address, None)

    def remove(self, address: str, client: Hashable) -> None:
        line = self.lines.get(address, {})
        line.pop(client, None)
        if not line:
            self.lines.pop(address, None)
            self._due.pop(address, None)
        if not self.lines:  # otherwise a trickle of new addresses would be one long round
            self._served.clear()

    def take(self) -> Hashable:
        """Remove and return the next client. Raise KeyError if none waits."""
        if not self._due or len(self._served) >= ROUND_MAX:
            self._due = dict.fromkeys(self.lines)
            self._served.clear()
        address = self._due.popitem()[0]
        self._served.add(address)
        client = self.lines[address].popitem()[0]
        self.remove(address, client)
        return client


class HandshakeQueue:
    """The clients whose TLS handshakes wait for their next step."""

    def __init__(self) -> None:
        self._new, self._begun = AddressRounds(), AddressRounds()
        self._in_a_row = 0
        self._since = 0.0

    def __bool__(self) -> bool:
        return bool(self._new.lines or self._begun.lines)

    def add(self, address: str, client: Hashable, now: float, *, begun: bool) -> None:
        """Queue a client. `begun`: its handshake has had a step before."""
        if not self:
            self._since = now
        (self._begun if begun else self._new).add(address, client)

    def remove(self, address: str, client: Hashable) -> None:
        """Forget a client, whether or not it waits."""
        self._new.remove(address, client)
        self._begun.remove(address, client)

    def take(self) -> Hashable:
        """Remove and return the next client. Raise KeyError if none waits."""
        if self._begun.lines and (self._in_a_row < BEGUN_IN_A_ROW or not self._new.lines):
            self._in_a_row += 1
            return self._begun.take()
        self._in_a_row = 0
        return self._new.take()

    def busy_for(self, now: float) -> float:
        """Return the time for which the queue has not been empty."""
        return now - self._since if self else 0.0


class CrowdEvidence:
    """Tells a crowd of clients from a flood of strangers, by where the handshakes' steps go.

    A client is *known* if it shows a valid certificate, or resumes a session. A port without client
    certificates gives sessions to anybody, so a session counts once, and not at all if it is new.
    """

    def __init__(self) -> None:
        self.steps = 0
        self.known = 0
        self.sessions: set[int] = set()
        """The sessions of clients without certificates that this crowd has begun or resumed."""

    def count_session(self, session: int, *, is_resumed: bool) -> None:
        if session not in self.sessions and len(self.sessions) < ROUND_MAX:
            self.sessions.add(session)
            self.known += is_resumed

    def take_verdict(self) -> bool:
        """Return whether the steps since the last verdict prove a crowd of known clients."""
        if self.steps < STEPS_JUDGED:
            return False
        is_proven = self.known * STEPS_PER_KNOWN >= self.steps
        self.restart()
        return is_proven

    def restart(self) -> None:
        self.steps = self.known = 0
