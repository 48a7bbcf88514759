"""The interface of SASL mechanisms: tokens are exchanged until authentication completes.

One object is one login. A server's side says afterwards who the client is (`who`) and who it wants
to be (`wanted`, the authorisation id); whether it may is decided by the caller.
"""

from __future__ import annotations

from typing import Protocol


class SaslFailed(Exception):
    """The login has failed. The text is for this side's log: the other one hears no reason."""


class Mechanism(Protocol):
    """One side of one login."""

    done: bool

    def step(self, token: bytes) -> bytes | None:
        """Take the other side's token (empty at first, if it has none); what to answer, None for
        nothing. Raises SaslFailed; then this login is over."""
        ...


class ServerSide(Mechanism, Protocol):
    """The side that finds out who the other one is."""

    who: str
    """Who has proved to be there, when `done`."""
    wanted: str
    """Who the client asked to be; the same as `who` if it did not ask."""
