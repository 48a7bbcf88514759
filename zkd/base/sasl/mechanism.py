"""The interface of SASL mechanisms: tokens are exchanged until authentication completes.

One object is one login. A server's side says afterwards who the client is (`who`) and who it wants
to be (`wanted`, the authorisation id); whether it may is decided by the caller.
"""

from __future__ import annotations

from typing import Protocol


class SaslFailed(Exception):
    """A login has failed. The text is for this side's log, and is not sent to the other side."""


class Mechanism(Protocol):
    """One side of one login."""

    done: bool

    def step(self, token: bytes) -> bytes | None:
        """Take the other side's token, which may be empty at first, and return the answer or None.
        Raises SaslFailed, which ends the login."""
        ...


class ServerSide(Mechanism, Protocol):
    """The side of a login that authenticates the other side."""

    who: str
    """The authenticated name, once the login is `done`."""
    wanted: str
    """The authorization ID that the client has asked for; the same as `who` if it has not asked."""
