"""The legal changes of a client connection's state, for the unit tests and the fuzzer."""

from typing import Final

from zkd.server.frontend.connections.states import (
    CLOSED,
    CLOSING,
    HELD,
    NEW,
    OPEN,
    STARTING,
    UNPROVEN,
    WORD,
)

TRANSITIONS: Final[dict[int, frozenset[int]]] = {
    NEW: frozenset({STARTING, WORD, CLOSED}),
    STARTING: frozenset({UNPROVEN, OPEN, HELD, CLOSED}),
    UNPROVEN: frozenset({HELD, CLOSING, CLOSED}),
    OPEN: frozenset({HELD, CLOSING, CLOSED}),
    HELD: frozenset({UNPROVEN, OPEN, CLOSING, CLOSED}),
    CLOSING: frozenset({CLOSED}),
    CLOSED: frozenset(),
    WORD: frozenset({CLOSED}),
}
"""For each state, the states that may follow it."""
