"""A connection's logins, with their identities and expiry times (docs/development/access.md)."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Final

from zkd.plugins.api import Identity, Login

LOGINS_MAX: Final = 32
"""The maximum number of logins that are tracked for expiry or recheck on one connection."""
RETRIES_MAX: Final = 8
"""The maximum number of expired credentials per connection that are retried in the background."""
IDENTITIES_BYTES_MAX: Final = 64 << 10
"""The maximum total length of a connection's identities. The peer is sent all after each change."""
SPREAD: Final = 0.25
"""The maximum fraction of its interval by which a login's recheck is randomly made early."""


@dataclass(eq=False, slots=True)
class LoginEntry:
    """One login of a connection: the auth provider's result, its user, and its expiry."""

    scheme: str
    user: Identity | None
    """The user's identity; None if the login has only groups."""
    login: Login
    ends: float
    """The time of expiry on the monotonic clock; infinite if the login never expires."""

    @property
    def key(self) -> object:
        """What identifies a login for renewal: its scheme, and its user or else its groups."""
        return self.scheme, self.user or frozenset(self.login.identities)

    def update(self, login: Login, ends: float) -> None:
        """Renew the login, with the monotonic expiry time `ends`. If the provider's wall-clock
        expiry is unchanged, keep the old time, so that a jump of the wall clock cannot move it."""
        if login.expires_at != self.login.expires_at:
            self.ends = ends
        self.login = login


@dataclass(frozen=True, slots=True, eq=False)
class Retry:
    """Credentials that were rejected as expired, and are checked again in the background."""

    scheme: str
    data: bytes = field(repr=False)


class LoginBook:
    """A connection's logins, which may expire, and its `lasting` identities, which do not."""

    def __init__(self, lasting: tuple[Identity, ...]) -> None:
        self.lasting = lasting
        self.entries: list[LoginEntry] = []

    def add(self, new: LoginEntry) -> LoginEntry | None:
        """Add or renew a login and return its entry; None if renewal would shorten the login."""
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
    """Return when to ask the auth provider again whether a login is valid: `recheck_s` after
    `since`, but earlier by a random part of that interval. `chance` is a random number, 0 to 1."""
    return since + recheck_s * (1 - SPREAD * chance)


def too_long(identities: tuple[Identity, ...]) -> bool:
    """Return whether these identities exceed IDENTITIES_BYTES_MAX."""
    return sum(len(scheme) + len(id_) for scheme, id_ in identities) > IDENTITIES_BYTES_MAX
