"""Records what happens to the connection of a kazoo client."""

from __future__ import annotations

from kazoo.client import KazooClient


def later_states(client: KazooClient) -> list[str]:
    """Return a list that receives the states of a started client from now on.

    kazoo's `start` can return before the listeners have been called with the first CONNECTED. The
    thread that calls them also reads the replies, so that call is over after one request.
    """
    states: list[str] = []
    client.exists("/zookeeper")
    client.add_listener(states.append)
    return states
