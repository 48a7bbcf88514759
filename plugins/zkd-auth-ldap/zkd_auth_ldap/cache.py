"""The directory's last answer for each credential."""

from __future__ import annotations

import hmac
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

GUESSES_MAX: Final = 10
"""The different passwords that can be tried for one user while the directory does not answer."""


@dataclass(frozen=True)
class Verdict:
    """An answer of the directory.

    - `account`: None if the credential was rejected.
    - `asked_at`: the monotonic time before the question was sent.
    - `genuine`: whether the directory has ever accepted the credential.
    - `guesses`: keys of the user's credentials that got no answer; the user's verdicts share it.
    """

    account: Account | None
    asked_at: float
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

    def since(
        self, oldest: float, credential: Credential, ask: Callable[[], Account | None]
    ) -> Verdict:
        """Return the verdict if it is not older than `oldest`, or else the result of `ask`.

        Concurrent calls for one credential share one call of `ask`, and its exception.
        """
        key = self._key(credential)
        own: Future[Verdict] = Future()
        with self._lock:
            known = self._find(key)
            if known is not None and known.asked_at >= oldest:
                return known
            shared = self._asking.setdefault(key, own)
        if shared is not own:
            return shared.result()
        try:
            asked_at = time.monotonic()
            account = ask()
            genuine = account is not None or (known is not None and known.genuine)
            with self._lock:
                guesses = self._guesses.setdefault(credential.user, set())
                guesses.clear()
            verdict = Verdict(account, asked_at, genuine, guesses)
            self._store(key, verdict)
            own.set_result(verdict)
            return verdict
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
