"""The limit on calls to an auth provider whose back end does not answer. Pure.

Only a call can show whether credentials are affected by an outage: one issuer of several may be
down, or a token may be crafted to fail. A first call is therefore never refused. The limit applies
to a *subject*, such as the credentials of one client, whose last call has ended in Unavailable:

- All failing subjects share one probe in PROBE_EVERY_S, so that a recovery is noticed soon.
- The first repeat needs no probe, because one timeout may have nothing to do with an outage.
- Each also has turns of its own, so that others cannot take all its chances. The Nth newest waits
  N times TURN_S, up to TURN_MAX_S. Below that limit, the sum grows only with the logarithm of N.
- Any other result for a failing subject ends the outage for all of them.

The subject of a login is its credentials and `Origin` without the port, and of a recheck the login.
A SASL exchange on the client port has the session instead, because its tokens differ each time. The
success of a subject that was not failing proves nothing, because it may come from a cache.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from dataclasses import dataclass
from typing import Final

from zkd.base import budget
from zkd.plugins.api import Unavailable

PROBE_EVERY_S: Final = 1.0
"""Java's client reconnects about once a second, so a single client hardly notices the limit."""
PROBES_AT_ONCE: Final = 5
"""A client that retries at once after a short failure does not wait."""
TURN_S: Final = 2.0
"""With 100 failing subjects, their own turns add about two calls a second."""
TURN_MAX_S: Final = 60.0
"""The longest that others can delay a subject. kazoo's longest pause is the same."""
REASON_BYTES: Final = 200
"""Enough for a URL and an error. A provider's text may quote credentials of any length."""
_SUBJECT_BYTES: Final = 640
"""The memory of one failing subject, with its reason."""
SUBJECTS_MAX: Final = budget.FAILING_LOGINS.of(budget.SMALL_BUDGET) // _SUBJECT_BYTES


class NotAsked(Unavailable):
    """Raised in place of a call, with the reason of the subject's last failure."""


@dataclass(slots=True)
class _Failing:
    number: int
    """The position of this subject in the order of first failures."""
    called_at: float
    reason: bytes
    has_repeated: bool = False


class Outage:
    """The failing subjects of one provider. All methods are for any thread.

    A subject is a hash, so no credentials are kept. Times are on the monotonic clock.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._failing: OrderedDict[int, _Failing] = OrderedDict()
        """In the order of their last failures."""
        self._newest = 0
        self._probes_full_at = 0.0
        """When PROBES_AT_ONCE probes are available again."""
        self._failed_at = 0.0

    def is_on(self, now: float) -> bool:
        """Return whether any subject may have to wait."""
        return bool(self._failing) and now - self._failed_at < TURN_MAX_S

    def admit(self, subject: int, now: float) -> None:
        """Count a call that is about to be made, or raise NotAsked."""
        with self._lock:
            failing = self._failing.get(subject)
            if failing is None:
                return
            turn_s = min((self._newest - failing.number + 1) * TURN_S, TURN_MAX_S)
            if not failing.has_repeated:
                turn_s = TURN_S
            if self._probes_full_at - now <= (PROBES_AT_ONCE - 1) * PROBE_EVERY_S:
                self._probes_full_at = max(self._probes_full_at, now) + PROBE_EVERY_S
            elif now - failing.called_at < turn_s:
                raise NotAsked(failing.reason.decode(errors="ignore"))
            failing.called_at, failing.has_repeated = now, True

    def failed(self, subject: int, reason: str, now: float) -> None:
        """Note that a call has ended in Unavailable."""
        short = reason[:REASON_BYTES].encode(errors="replace")[:REASON_BYTES]
        with self._lock:
            if not self.is_on(now):
                self._end()
            self._failed_at = now
            if failing := self._failing.get(subject):
                failing.called_at, failing.reason = now, short
                self._failing.move_to_end(subject)
                return
            self._newest += 1
            self._failing[subject] = _Failing(self._newest, now, short)
            if len(self._failing) > SUBJECTS_MAX:
                self._failing.popitem(last=False)

    def answered(self, subject: int) -> None:
        """Note that the provider has accepted or rejected a subject."""
        with self._lock:
            if subject in self._failing:
                self._end()

    def _end(self) -> None:
        self._failing.clear()
        self._probes_full_at = 0.0
