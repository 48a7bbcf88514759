"""Checks client connections against the tables of zkd/server/frontend/connections/states.py."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import ClientConnection

MACHINES = {"state": states.TRANSITIONS, "session_state": states.SESSION_TRANSITIONS}
IS_COMPILED = not hasattr(ClientConnection.flush, "__code__")
_illegal: list[str] = []
"""The illegal changes since the last `check`. The front-end would catch an AssertionError."""


def _watch(attribute: str, transitions: dict[int, set[int]]) -> None:
    slot: Any = vars(ClientConnection)[attribute]

    def change(client: ClientConnection, after: int) -> None:
        before = getattr(client, attribute, after)
        if after != before and after not in transitions[before]:
            _illegal.append(f"{attribute} {before} -> {after}")
        slot.__set__(client, after)

    setattr(ClientConnection, attribute, property(slot.__get__, change))


if not IS_COMPILED:  # compiled code assigns attributes directly
    for machine in MACHINES.items():
        _watch(*machine)


def check(clients: Iterable[ClientConnection]) -> None:
    """Assert that every change since the last call was legal, and that the clients' states are."""
    broken = _illegal.copy()
    _illegal.clear()
    for client in clients:
        broken += states.violations(client.state, states.conditions(client))
    assert not broken, broken
