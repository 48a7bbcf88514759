"""The logins of one connection, and the identities and the end that follow from them. No I/O.

The rules and their arguments are in docs/development/logins.md.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Final

from zkd.plugins.api import Identity, Login

LOGINS_MAX: Final = 32
"""The maximum number of logins of one connection. Plain sequences of identities do not count."""
RETRIES_MAX: Final = 8
"""The maximum number of credentials of one connection that are tried again."""
IDENTITIES_BYTES_MAX: Final = 64 << 10
"""The maximum total length of a connection's identities. All of them go to the peer at each
change."""
SPREAD: Final = 0.25
"""The maximum share of `recheck_s` by which a recheck is early."""


@dataclass(eq=False, slots=True)
class LoginEntry:
    """One login of a connection."""

    scheme: str
    user: Identity | None
    """The user's identity; None if the login has only groups."""
    login: Login
    ends: float
    """The end on the monotonic clock; infinite if the login has no end."""

    @property
    def key(self) -> object:
        """The value by which logins of one connection replace each other."""
        return self.scheme, self.user or frozenset(self.login.identities)

    def update(self, login: Login, ends: float) -> None:
        """Replace the login with a newer state. A step of the wall clock does not move an unchanged
        end."""
        if login.expires_at != self.login.expires_at:
            self.ends = ends
        self.login = login


@dataclass(frozen=True, slots=True, eq=False)
class Retry:
    """Credentials that have given a connection no identity, but may do so later."""

    scheme: str
    data: bytes = field(repr=False)


class LoginBook:
    """The logins of one connection. `lasting` are its identities from all other sources."""

    def __init__(self, lasting: tuple[Identity, ...]) -> None:
        self.lasting = lasting
        self.entries: list[LoginEntry] = []

    def add(self, new: LoginEntry) -> LoginEntry | None:
        """Add or renew a login. Return its entry, or None if the user has a longer login."""
        key = new.key
        for entry in self.entries:
            if entry.key == key:
                if entry.ends > new.ends and entry.login.expires_at != new.login.expires_at:
                    return None
                entry.update(new.login, new.ends)
                return entry
        self.entries.append(new)
        return new

    def identities(self) -> tuple[Identity, ...]:
        """Return all identities of the connection, without duplicates."""
        granted = [identity for entry in self.entries for identity in entry.login.identities]
        return tuple(dict.fromkeys((*self.lasting, *granted)))

    def first_to_end(self) -> LoginEntry | None:
        """Return the login that ends first, or None if no login has an end."""
        ending = [entry for entry in self.entries if entry.ends < math.inf]
        return min(ending, key=lambda entry: entry.ends, default=None)


def monotonic_end(login: Login, wall_now: float, now: float) -> float:
    """Return the end of a login on the monotonic clock, given the time on both clocks."""
    return math.inf if login.expires_at is None else now + max(login.expires_at - wall_now, 0.0)


def recheck_at(since: float, recheck_s: float, chance: float) -> float:
    """Return the time of the next recheck. `chance` is between 0 and 1."""
    return since + recheck_s * (1 - SPREAD * chance)


def too_long(identities: tuple[Identity, ...]) -> bool:
    """Return whether these identities exceed IDENTITIES_BYTES_MAX."""
    return sum(len(scheme) + len(id_) for scheme, id_ in identities) > IDENTITIES_BYTES_MAX
