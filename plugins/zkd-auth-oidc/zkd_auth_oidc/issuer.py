"""What the identity provider publishes, kept current by one thread in each process."""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Mapping
from typing import Any, Final

from zkd.plugins.api import Expired, Unavailable
from zkd.plugins.support import Flag
from zkd_auth_oidc import web
from zkd_auth_oidc.options import Options
from zkd_auth_oidc.published import NO_KEY, Published, fetch
from zkd_auth_oidc.tokens import Key, Token

ASKED_MAX: Final = 64
ABSENT_MAX: Final = 1024
"""Anyone can send key IDs, so only this many are kept: for the next fetch, and as absent."""

log = logging.getLogger("zkd.auth_oidc")
log.setLevel(logging.INFO)


class Issuer:
    """The provider's current keys. After a failed fetch, the earlier keys stay in use."""

    def __init__(self, options: Options) -> None:
        self.options = options
        self.published: Published | None = None
        self.problem = ""
        """Why the last fetch failed, or "" if it succeeded."""
        self.fetches = {"ok": 0, "failed": 0}
        self._changed = threading.Condition()
        self._woken = Flag()
        self._due = 0.0
        self._begun = 0
        self._ended = 0
        self._demanded = 0
        """The number of the last fetch that an unknown key has caused."""
        self._demanded_at = -math.inf
        self._asked: set[str] = set()
        self._absent: dict[str, None] = {}
        """Keys, by `Token.key_name`, that were not in a key set fetched after they were seen."""
        self._interval_s = options.refresh_s
        """The time between fetches. It is short after a key was missed, and then doubles."""
        self._closed = False
        threading.Thread(target=self._run, name="oidc keys", daemon=True).start()

    def signer(self, token: Token) -> Key:
        """Return the key that has signed a token, after a fetch if the key is unknown. Raises
        AuthFailed, Expired or Unavailable.

        A key that the provider does not publish gives Expired, not AuthFailed. It may be a
        withdrawn key, whose tokens a client sends again along with its good token. It may also be
        a new key that a cache or a lagging node hides, so the server has to try the token again.
        """
        with self._changed:
            if self.published is None:
                self._wait_for(1)
        if key := token.signer(keys := self._keys()):
            return key
        is_absent = self._look_for(token.key_name)
        if (now := self._keys()) != keys and (key := token.signer(now)):
            return key
        if is_absent:
            retry_s = min(self._interval_s, self.options.refresh_s)
            raise Expired("the provider does not publish the token's key", retry_s=retry_s)
        raise Unavailable(self.problem or "the token's key is not known yet")

    def metadata(self) -> Mapping[str, Any]:
        """Return the discovery document. Raises Unavailable."""
        with self._changed:
            self._wait_for(1)
            if self.published is None:
                raise Unavailable(self.problem or "the provider has not answered yet")
            return self.published.metadata

    def holds(self, key: Key) -> bool:
        """Return whether the provider published `key` when it last answered."""
        return key in self._keys()

    def trouble(self) -> str:
        """Return why logins fail or are at risk, or ""."""
        if problem := self.problem:
            effect = "known keys stay in use" if self.published else "no token logs in"
            return f"cannot fetch the OIDC provider's keys, so {effect}: {problem}"
        return NO_KEY if self.published and not self.published.has_usable_key else ""

    def use(self, options: Options) -> None:
        """Change the options, and fetch at once."""
        with self._changed:
            self.options = options
            self._due = 0.0
            self._woken.set()

    def close(self) -> None:
        """End the thread, after the fetch that is under way."""
        with self._changed:
            self._closed = True
            self._woken.set()
            self._changed.notify_all()

    def _keys(self) -> tuple[Key, ...]:
        return self.published.keys if self.published else ()

    def _look_for(self, name: str) -> bool:
        """Have a missing key fetched. Return whether the provider is known not to publish it."""
        with self._changed:
            if name in self._absent:
                return True
            if len(self._asked) < ASKED_MAX:
                self._asked.add(name)
            self._demand()
            begun = self._begun
            self._wait_for(self._demanded)
            return name in self._absent or (self._ended > begun and not self.problem)

    def _demand(self) -> None:
        """Have the keys fetched, unless the rate limit forbids it."""
        now = time.monotonic()
        if not self.problem and now >= self._demanded_at + self.options.fetch_pause_s:
            self._demanded, self._demanded_at, self._due = self._begun + 1, now, 0.0
            self._woken.set()

    def _wait_for(self, number: int) -> None:
        """Wait for the end of a fetch. While fetches fail, nobody waits, so that unknown keys do
        not occupy the threads that logins with known keys need.
        """
        self._changed.wait_for(
            lambda: self._ended >= number or self.problem or self._closed, self.options.timeout_s
        )

    def _run(self) -> None:
        while not self._closed:
            if (left_s := self._due - time.monotonic()) > 0:
                self._woken.wait(left_s)
                self._woken.clear()
                continue
            with self._changed:
                self._begun += 1
                self._due = time.monotonic() + self.options.refresh_s
                asked, self._asked = self._asked, set()
            try:
                self._succeeded(fetch(self.options), asked)
            except web.Unexpected as error:
                self._failed(error, error.pause_s)
            except Exception as error:  # noqa: BLE001  without this thread, no key is ever withdrawn
                self._failed(error, 0.0)

    def _succeeded(self, published: Published, asked: set[str]) -> None:
        with self._changed:
            earlier, present = self._keys(), {key.id for key in published.keys}
            seen = dict.fromkeys([*self._absent, *asked, *(key.id for key in earlier)])
            absent = [name for name in seen if name not in present]
            self._absent = dict.fromkeys(absent[-ABSENT_MAX:])
            longer_s = min(2 * self._interval_s, self.options.refresh_s)
            self._interval_s = self.options.fetch_pause_s if asked - present else longer_s
            self._due = min(self._due, time.monotonic() + self._interval_s)
            changed = self.problem or (self.published and set(earlier) != set(published.keys))
            is_new = changed or not self.published
            self.published = published
            self._end("ok", "")
        if changed:
            log.info("the OIDC provider publishes the keys %.1000r", sorted(present))
        if is_new and not published.has_usable_key:
            log.warning("%s", NO_KEY)

    def _failed(self, error: Exception, pause_s: float) -> None:
        problem, is_setting = str(error) or repr(error), isinstance(error, web.WrongSettings)
        with self._changed:
            is_new = problem != self.problem and (not self.problem or is_setting)
            due = time.monotonic() + max(self.options.fetch_pause_s, pause_s)
            self._due = min(self._due, due)
            self._end("failed", problem)
        if is_new:  # an outage is logged once, and so is each fault of the settings
            log.warning("%s", self.trouble())

    def _end(self, result: str, problem: str) -> None:
        self.problem = problem
        self.fetches[result] += 1
        self._ended = self._begun
        self._changed.notify_all()
