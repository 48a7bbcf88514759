"""The clients of a front-end, indexed by connection and session, and those with pending output."""

from __future__ import annotations

import random

from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import Client


class Clients:
    """All that are connected to one front-end."""

    def __init__(self) -> None:
        self.connections: dict[int, Client] = {}
        """By the number of the connection."""
        self.sessions: dict[int, Client] = {}
        """By session."""
        self.fresh: set[Client] = set()
        """Without a session yet."""
        self.touched: set[Client] = set()
        """Heard of since the last TOUCH to the peer."""
        self.unflushed: set[Client] = set()
        """Something is queued for them."""
        self.sent_before = 0
        """Packets sent on connections that have ended, less those before the last srst."""
        self._last_number = 0

    def number(self) -> int:
        """A number for one more connection."""
        self._last_number += 1
        return self._last_number

    def add(self, client: Client) -> None:
        """A client has connected, and has no session yet."""
        self.connections[client.number] = client
        self.fresh.add(client)

    def renumber(self, client: Client) -> None:
        """Give a connection another number, so that no answer to its earlier requests finds it."""
        del self.connections[client.number]
        client.number = self.number()
        self.connections[client.number] = client

    def attach(self, client: Client) -> None:
        """The client has its session."""
        self.fresh.discard(client)
        self.sessions[client.session] = client
        self.touched.add(client)

    def remove(self, client: Client) -> None:
        """The client's connection has ended."""
        self.connections.pop(client.number, None)
        self.fresh.discard(client)
        self.touched.discard(client)
        self.unflushed.discard(client)
        if client.admitted:
            self.sent_before += client.sent
        if self.sessions.get(client.session) is client:
            del self.sessions[client.session]

    def packets_sent(self) -> int:
        """Replies and events since the last srst, of living and past connections."""
        return self.sent_before + sum(one.sent for one in self.connections.values())

    def end_session(self, session: int) -> None:
        """The session is over: so is its connection, unless the session will be revived."""
        client = self.sessions.get(session)
        if client is None or client.standing == states.CUT_OFF:
            return
        if client.state != states.CLOSED:
            client.flush()
            client.close("session ended")

    def shed(self, percent: float) -> int:
        """Close this share of the clients' connections, chosen by chance; how many."""
        having = [one for one in self.sessions.values() if one.state != states.CLOSED]
        chosen = random.sample(having, round(len(having) * percent / 100))
        for client in chosen:
            client.close("shed")
        return len(chosen)

    def close_watching(self) -> None:
        """End the connections whose watches have missed something."""
        for client in list(self.sessions.values()):
            if client.watching:
                client.close("events were missed")

    def close_unanswered(self, reason: str) -> None:
        """End the connections that wait for the peer."""
        for client in list(self.connections.values()):
            if any(entry[states.STATE] == states.SENT for entry in client.pending):
                client.close(reason)
