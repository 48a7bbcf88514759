"""The directory's last answer for each credential."""

from __future__ import annotations

import hmac
import math
import secrets
import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import Final
from weakref import WeakValueDictionary

from zkd_auth_ldap.names import Account, Credential
from zkd_auth_ldap.state import Answer

GUESSES_MAX: Final = 10
"""The different passwords that can be tried for one user while the directory does not answer."""


@dataclass(frozen=True)
class Verdict:
    """An answer of the directory.

    - `asked_at`: the monotonic time before the lookup was sent.
    - `bound_at`: that time for the latest lookup that sent the password.
    - `genuine`: whether the directory has ever accepted the credential.
    - `guesses`: keys of the user's credentials that got no answer; the user's verdicts share it.
    """

    answer: Answer
    asked_at: float
    bound_at: float
    genuine: bool
    guesses: set[bytes] = field(default_factory=set, repr=False)


class Cache:
    """Verdicts by a keyed hash of the credential. Can be used from any thread.

    Credentials that were never accepted have a table of their own, so that wrong passwords cannot
    displace right ones. Each table keeps the `size` most recently used verdicts.
    """

    def __init__(self, size: int) -> None:
        self.size = size
        self._secret = secrets.token_bytes(32)
        self._lock = threading.Lock()
        self._genuine: OrderedDict[bytes, Verdict] = OrderedDict()
        self._wrong: OrderedDict[bytes, Verdict] = OrderedDict()
        self._asking: dict[bytes, Future[Verdict]] = {}
        self._guesses: WeakValueDictionary[str, set[bytes]] = WeakValueDictionary()
        """By user. An entry lives as long as a verdict, so other names cannot displace it."""

    def __len__(self) -> int:
        return len(self._genuine) + len(self._wrong)

    def last(self, credential: Credential) -> Verdict | None:
        """Return the last verdict, however old it is."""
        with self._lock:
            return self._find(self._key(credential))

    def is_guessed(self, user: str) -> bool:
        """Return whether GUESSES_MAX passwords of the user were tried without an answer."""
        with self._lock:
            return len(self._guesses.get(user, ())) >= GUESSES_MAX

    def current(
        self,
        credential: Credential,
        oldest: float,
        needs_bind: Callable[[Answer], bool],
        ask: Callable[[Verdict | None], Answer],
    ) -> Verdict:
        """Return the verdict if it is fresh, or else the result of `ask`, which gets the verdict.

        A verdict is fresh if its lookup is not older than the monotonic time `oldest`. If
        `needs_bind` holds, only a lookup with a bind counts. Concurrent calls for one credential
        share one call of `ask`, and its exception.
        """
        key = self._key(credential)
        own: Future[Verdict] = Future()
        while True:
            with self._lock:
                if known := self._find(key):
                    since = known.bound_at if needs_bind(known.answer) else known.asked_at
                    if since >= oldest:
                        return known
                shared = self._asking.setdefault(key, own)
            if shared is own:
                break
            verdict = shared.result()
            if verdict.answer.bound or not needs_bind(verdict.answer):
                return verdict
        try:
            asked_at = time.monotonic()
            answer = ask(known)
            genuine = isinstance(answer.outcome, Account) or (known is not None and known.genuine)
            bound_at = asked_at if answer.bound else known.bound_at if known else -math.inf
            with self._lock:
                guesses = self._guesses.setdefault(credential.user, set())
                guesses.clear()
            verdict = Verdict(answer, asked_at, bound_at, genuine, guesses)
            self._store(key, verdict)
        except BaseException as error:
            with self._lock:
                guesses = self._guesses.get(credential.user, set())
                if known is None and len(guesses) < GUESSES_MAX:
                    guesses.add(key)
            own.set_exception(error)
            raise
        finally:
            with self._lock:
                del self._asking[key]
        own.set_result(verdict)  # after the removal, because a waiting call may ask again
        return verdict

    def _key(self, credential: Credential) -> bytes:
        message = credential.user.encode() + b":" + credential.password
        return hmac.digest(self._secret, message, "sha256")

    def _find(self, key: bytes) -> Verdict | None:
        for table in (self._genuine, self._wrong):
            if key in table:
                table.move_to_end(key)
                return table[key]
        return None

    def _store(self, key: bytes, verdict: Verdict) -> None:
        table = self._genuine if verdict.genuine else self._wrong
        with self._lock:
            self._wrong.pop(key, None)
            table[key] = verdict
            while len(table) > self.size:
                table.popitem(last=False)
