"""The legal changes and combinations of the states in zkd/server/frontend/connections/states.py.

TRANSITIONS and SESSION_TRANSITIONS have every legal change. The four tables after them have the
combinations that are legal between two callbacks of the event loop. The unit tests and the fuzzer
check all of them after every step; a server never does.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from zkd.server.frontend.connections.client import ClientConnection
from zkd.server.frontend.connections.states import (
    CLOSED,
    CLOSING,
    CUT_OFF,
    HELD,
    LIVE,
    NEW,
    NO_ROOM,
    OPEN,
    STARTING,
    UNPROVEN,
    WAITING,
    WORD,
    WRITES_WAIT,
    Deferred,
    Forwarded,
    Running,
)

TRANSITIONS: Final[dict[int, set[int]]] = {
    NEW: {STARTING, WORD, CLOSED},
    STARTING: {UNPROVEN, OPEN, HELD, CLOSED},
    UNPROVEN: {HELD, CLOSING, CLOSED},
    OPEN: {HELD, CLOSING, CLOSED},
    HELD: {UNPROVEN, OPEN, CLOSING, CLOSED},
    CLOSING: {CLOSED},
    CLOSED: set(),
    WORD: {CLOSED},
}
"""For each state, the states that may follow it."""
SESSION_TRANSITIONS: Final[dict[int, set[int]]] = {
    LIVE: {WAITING, CUT_OFF},
    WAITING: {LIVE, CUT_OFF},
    CUT_OFF: {LIVE},
}
"""For each state of a session, the states that may follow it."""

POSSIBLE_IN: Final[dict[str, set[int]]] = {
    "session":      {               UNPROVEN, OPEN, HELD, CLOSING, CLOSED},
    "WAITING":      {               UNPROVEN, OPEN, HELD, CLOSING, CLOSED},
    "CUT_OFF":      {               UNPROVEN, OPEN, HELD,          CLOSED},
    "NO_ROOM":      {NEW, STARTING, UNPROVEN, OPEN, HELD, CLOSING, CLOSED, WORD},
    "WRITES_WAIT":  {               UNPROVEN, OPEN, HELD, CLOSING, CLOSED},
    "drains":       {                               HELD, CLOSING, CLOSED},
    "yielded":      {NEW, STARTING, UNPROVEN, OPEN, HELD, CLOSING, CLOSED, WORD},
    "muted":        {                               HELD, CLOSING, CLOSED},
    "write_paused": {NEW, STARTING, UNPROVEN,       HELD, CLOSING, CLOSED, WORD},
    "withheld":     {               UNPROVEN,       HELD, CLOSING, CLOSED},
    "backlog":      {               UNPROVEN, OPEN, HELD, CLOSING},
    "forwarded":    {     STARTING,           OPEN, HELD, CLOSING},
    "deferred":     {                         OPEN, HELD, CLOSING},
    "running":      {                               HELD, CLOSING},
}  # fmt: skip
"""For each condition of `conditions`, the states in which it may hold."""
REQUIRED_IN: Final[dict[str, set[int]]] = {
    "session": {UNPROVEN, OPEN, HELD, CLOSING},
    "forwarded": {STARTING, CLOSING},
    "muted": {CLOSED},
}
"""For some conditions, the states in which each must hold."""
IMPLIES: Final[dict[str, str]] = {
    "write_paused": "yielded",
    "withheld": "yielded",
    "running": "muted",
}
"""For some conditions, another one that must hold with each."""
EXCLUDES: Final[dict[str, str]] = {"forwarded": "CUT_OFF", "withheld": "CUT_OFF"}
"""For some conditions, another one that must not hold with each."""


def conditions(client: ClientConnection) -> set[str]:
    """Return the names of the conditions that hold for a connection."""
    kinds = set(map(type, client.pending))
    values = {
        "session": client.session != 0,
        "WAITING": client.session_state == WAITING,
        "CUT_OFF": client.session_state == CUT_OFF,
        "NO_ROOM": client.is_paused(NO_ROOM),
        "WRITES_WAIT": client.is_paused(WRITES_WAIT),
        "drains": client.drains,
        "yielded": client.yielded,
        "muted": client.muted,
        "write_paused": client.write_paused,
        "withheld": client.withheld,
        "backlog": client.backlog is not None,
        "forwarded": Forwarded in kinds,
        "deferred": Deferred in kinds,
        "running": Running in kinds,
    }
    return {name for name, holds in values.items() if holds}


def violations(state: int, holding: set[str]) -> list[str]:
    """Return the rules that a connection breaks if the conditions `holding` hold in `state`."""
    broken = [f"{name} in state {state}" for name in holding if state not in POSSIBLE_IN[name]]
    for name, required_in in REQUIRED_IN.items():
        if state in required_in and name not in holding:
            broken.append(f"state {state} without {name}")
    for name, implied in IMPLIES.items():
        if name in holding and implied not in holding:
            broken.append(f"{name} without {implied}")
    for name, excluded in EXCLUDES.items():
        if name in holding and excluded in holding:
            broken.append(f"{name} with {excluded}")
    return broken


MACHINES = {"state": TRANSITIONS, "session_state": SESSION_TRANSITIONS}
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
        broken += violations(client.state, conditions(client))
    assert not broken, broken
