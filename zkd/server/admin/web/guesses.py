"""The limit on failed logins at the admin port. Pure."""

from __future__ import annotations

import hmac
import secrets
from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Final

from zkd.server.admin.gate import Denied
from zkd.server.admin.web.schemes import ALWAYS_ACCEPTS

GUESSES_MAX: Final = 20
GUESS_EVERY_S: Final = 3
"""An address may guess GUESSES_MAX times at once, and then once in this time."""
KEPT_MAX: Final = 10_000
"""The most tokens, addresses and credentials that are remembered; the oldest are dropped."""


class Guesses:
    """Limits how quickly one address can try new credentials. Credentials that it has already tried
    in vain have a second limit of the same size, so that a script with an old password keeps nobody
    else out. Credentials that were accepted are exempt, unless the address keeps guessing that
    user's password: the exemption would reveal the right guess. It is for one thread."""

    def __init__(self) -> None:
        self._key = secrets.token_bytes(32)
        self._free_at: OrderedDict[tuple[str, bool | bytes], float] = OrderedDict()
        """When an address has all its attempts again, by the monotonic clock: new attempts (False),
        repeated attempts (True), and refused attempts for one user (the mark of the name)."""
        self._results: OrderedDict[bytes, bool | None] = OrderedDict()
        """Whether credentials were last accepted; None until their first result."""

    def begin(self, address: str, scheme: str, data: bytes, now: float) -> Callable[[], None]:
        """Count an attempt, and return a function that takes the attempt back if it is not judged.
        Raises Denied if the address has no attempt left."""
        mark = self._mark(address, scheme, data)
        is_known = mark in self._results
        user = address, self._mark(address, scheme, data.partition(b":")[0])
        is_exempt = is_known and self._results[mark] is not False
        if is_exempt and self._has_attempt(user, now):
            return lambda: None
        limit = address, is_known and not is_exempt
        if not self._has_attempt(limit, now):
            if not is_known and self._has_attempt(user, now):
                self._count(user, now)
            text = f"Too many sign-in attempts from this address. Wait {GUESS_EVERY_S} seconds."
            raise Denied("slow_down", text)
        self._count(limit, now)
        if not is_known:
            remember(self._results, mark, None)
        return partial(self._take_back, limit, mark)

    def _take_back(self, limit: tuple[str, bool], mark: bytes) -> None:
        if limit in self._free_at:
            self._free_at[limit] -= GUESS_EVERY_S
        if self._results.get(mark, False) is None:  # or the next attempt would be exempt
            del self._results[mark]

    def end(self, address: str, scheme: str, data: bytes, *, accepted: bool) -> None:
        """Take the result of an attempt. Credentials that were proved right cost no guess."""
        mark, new = self._mark(address, scheme, data), (address, False)
        is_first = self._results.get(mark, False) is None
        if accepted and is_first and scheme != ALWAYS_ACCEPTS and new in self._free_at:
            self._free_at[new] -= GUESS_EVERY_S
        elif not accepted and mark not in self._results and new in self._free_at:
            self._free_at[new] += GUESS_EVERY_S  # an equal attempt had been taken back
        remember(self._results, mark, accepted)

    def _has_attempt(self, limit: tuple[str, bool | bytes], now: float) -> bool:
        return self._free_at.get(limit, now) - now <= (GUESSES_MAX - 1) * GUESS_EVERY_S

    def _count(self, limit: tuple[str, bool | bytes], now: float) -> None:
        remember(self._free_at, limit, max(self._free_at.get(limit, now), now) + GUESS_EVERY_S)

    def _mark(self, address: str, scheme: str, data: bytes) -> bytes:
        return hmac.digest(self._key, repr((address, scheme, data)).encode(), "sha256")


def remember[K, V](table: OrderedDict[K, V], key: K, value: V, most: int = KEPT_MAX) -> None:
    """Put an entry into a table as its newest, and drop the oldest beyond `most`."""
    table[key] = value
    table.move_to_end(key)
    if len(table) > most:
        table.popitem(last=False)
