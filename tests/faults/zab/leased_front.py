"""A front that keeps the connection of a session only under its lease (`zkd.zab.sessions.leases`).

    a client that returns with a session waits for a confirmation before it is revalidated
    a lease begins at the time when the client asked, and its end closes the connection

Each connection of a client has a key of its own.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from tests.faults.zab.bodies import Body, Kind
from tests.faults.zab.front import HERE, Client, Front
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.sessions.leases import NEVER, Leases

if TYPE_CHECKING:
    from tests.faults.zab.node import Node


@dataclass
class Connection:
    key: int
    client: Client
    session: int
    asked_ms: int


class LeasedFront(Front):
    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self._leases = Leases()
        self._keys = itertools.count(1)
        self._connections: dict[int, Connection] = {}
        """By session."""
        self._revalidating: list[Connection] = []
        self._wakes_ms = NEVER

    def ends(self) -> None:
        self._leases = Leases()
        self._connections.clear()
        self._revalidating.clear()
        super().ends()

    def may_serve_session(self, session: int) -> bool:
        connection = self._connections.get(session)
        if connection is None or connection.key not in self._leases or not self.may_serve():
            return False
        return self.node.clock_ms < self._leases.until(connection.key)

    # ---- connections

    def _connect(self, client: Client) -> Connection:
        connection = Connection(next(self._keys), client, client.session, self.node.clock_ms)
        self.clients[client.session] = client
        self._connections[client.session] = connection
        return connection

    def ask(self, client: Client, requests: Sequence[tuple[int, int, bytes]]) -> None:
        if client.session not in self._connections:
            self._connect(client)
        super().ask(client, requests)

    def attach(self, client: Client, timeout_ms: int) -> None:
        self._leases.wait(self._connect(client).key, timeout_ms)
        self._set_timer()

    def detach(self, client: Client) -> None:
        connection = self._connections.pop(client.session, None)
        if connection is not None:
            self._leases.end(connection.key)
        super().detach(client)

    def touch(self, client: Client, timeout_ms: int) -> None:
        super().touch(client, timeout_ms)
        self._leases.heard(self._connections[client.session].key, self.node.clock_ms)

    def _grant(self, connection: Connection) -> None:
        self._leases.begin(connection.key, connection.client.timeout_ms, connection.asked_ms)
        self._set_timer()

    def _answer(self, zxid: int, body: Body) -> None:
        if body.kind is Kind.CREATE and body.session in self._connections:
            self._grant(self._connections[body.session])
        super()._answer(zxid, body)

    # ---- revalidation

    def _admit(self, connection: Connection) -> None:
        if self._tracker is not None:
            self._decided(connection, valid=self._take_over(connection.session, HERE))
        else:
            self._revalidating.append(connection)
            self.node.feed(i.Revalidate(connection.session, connection.client.timeout_ms))

    def _revalidated(self, output: o.Revalidated) -> None:
        asked = [one for one in self._revalidating if one.session == output.session]
        what = "an answer to a REVALIDATE that nobody asked"
        self.node.group.checks.demand(bool(asked), "sessions", what)
        self._revalidating.remove(asked[0])
        if self._connections.get(output.session) is asked[0]:
            self._decided(asked[0], valid=output.valid)

    def _decided(self, connection: Connection, *, valid: bool) -> None:
        if valid:
            self._grant(connection)
        connection.client.revalidated(valid)

    # ---- confirmations

    def carry(self, output: o.Output) -> None:
        if not isinstance(output, o.Confirmed):
            super().carry(output)
            return
        admitted = self._leases.confirmed(output.tag, output.late_ms, self.node.clock_ms)
        for connection in self._with_keys(admitted):
            self._admit(connection)
        self._set_timer()

    def _with_keys(self, keys: Sequence[int]) -> list[Connection]:
        return [one for one in self._connections.values() if one.key in keys] if keys else []

    def _set_timer(self) -> None:
        node, leases = self.node, self._leases
        due_ms = min(leases.ask_ms, leases.due_ms)
        when = max(due_ms - node.skew_ms, node.group.now + 1, node.stalled_until_ms)
        if due_ms < NEVER and when < self._wakes_ms:
            self._wakes_ms = when
            node.group.at(when, lambda: self._wake(when))

    def _wake(self, when: int) -> None:
        if when != self._wakes_ms:
            return
        self._wakes_ms = NEVER
        node, now_ms = self.node, self.node.clock_ms
        if not node.stalled:
            for connection in self._with_keys(self._leases.overdue(now_ms)):
                node.group.count("leases ended")
                self.detach(connection.client)
                connection.client.dropped()
            if now_ms >= self._leases.ask_ms:
                self._leases.ask(now_ms)
                node.feed(i.ReportSessions(now_ms))
        self._set_timer()
