"""What the identity provider publishes, kept current by one thread in each process."""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from zkd.plugins.api import Expired, Unavailable
from zkd_auth_oidc import web
from zkd_auth_oidc.options import Options
from zkd_auth_oidc.tokens import Key, read_key

ASKED_MAX: Final = 64
ABSENT_MAX: Final = 1024
"""Anyone can send key IDs, so only this many are kept: for the next fetch, and as absent."""

log = logging.getLogger("zkd.auth_oidc")


@dataclass(frozen=True, slots=True)
class Published:
    """The discovery document and the signing keys by ID."""

    metadata: Mapping[str, Any]
    keys: Mapping[str, Key]


def endpoint(metadata: Mapping[str, Any], name: str) -> str:
    """Return a URL from the discovery document. Raises Unavailable if it is not safe to use."""
    url = metadata.get(name)
    schemes = ("https:", "http:") if metadata["issuer"].startswith("http:") else ("https:",)
    if isinstance(url, str) and url.startswith(schemes) and web.is_safe_url(url):
        return url
    raise Unavailable(f"the provider's discovery document has no https URL in {name}")


def fetch(options: Options) -> Published:
    """Fetch the discovery document and the keys within the timeout. Raises Unavailable."""
    deadline = time.monotonic() + options.timeout_s
    url = f"{options.issuer.rstrip('/')}/.well-known/openid-configuration"
    metadata = web.get(url, options.tls, deadline)
    if (named := metadata.get("issuer")) != options.issuer:
        raise Unavailable(f"{url} names the issuer {named!r:.200}: check plugin.auth.oidc.issuer")
    url = endpoint(metadata, "jwks_uri")
    members = web.get(url, options.tls, deadline).get("keys")
    if not isinstance(members, list):
        raise Unavailable(f"{url}: the answer is not a key set")
    return Published(metadata, {key.id: key for key in map(read_key, members) if key})


class Issuer:
    """The provider's current keys. After a failed fetch, the earlier keys stay in use."""

    def __init__(self, options: Options) -> None:
        self.options = options
        self.published: Published | None = None
        self.problem = ""
        """Why the last fetch failed, or "" if it succeeded."""
        self.fetches = {"ok": 0, "failed": 0}
        self._changed = threading.Condition()
        self._due = 0.0
        self._begun = 0
        self._ended = 0
        self._demanded = 0
        """The number of the last fetch that an unknown key has caused."""
        self._demanded_at = -math.inf
        self._asked: set[str] = set()
        self._absent: dict[str, None] = {}
        """Key IDs that were not in a key set which was fetched after they had been seen."""
        self._closed = False
        threading.Thread(target=self._run, name="oidc keys", daemon=True).start()

    def key(self, key_id: str) -> Key:
        """Return a key, after a fetch if it is unknown. Raises Expired or Unavailable.

        A key that the provider does not publish gives Expired, not AuthFailed: it may be a
        withdrawn key, whose tokens a client sends again along with its good token.
        """
        with self._changed:
            if self.published is None:
                self._wait_for(1)
            absent = key_id in self._absent
            if self._find(key_id) is None:
                if len(self._asked) < ASKED_MAX:
                    self._asked.add(key_id)
                self._demand()
                begun = self._begun
                self._wait_for(self._demanded)
                absent |= self._ended > begun and not self.problem
            if (key := self._find(key_id)) is not None:
                return key
            if absent or key_id in self._absent:
                raise Expired("the provider does not publish the token's key")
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
        return self._find(key.id) == key

    def use(self, options: Options) -> None:
        """Change the options, and fetch at once."""
        with self._changed:
            self.options = options
            self._due = 0.0
            self._changed.notify_all()

    def close(self) -> None:
        """End the thread, after the fetch that is under way."""
        with self._changed:
            self._closed = True
            self._changed.notify_all()

    def _find(self, key_id: str) -> Key | None:
        return self.published.keys.get(key_id) if self.published else None

    def _demand(self) -> None:
        """Have the keys fetched, unless the rate limit forbids it."""
        now = time.monotonic()
        if not self.problem and now >= self._demanded_at + self.options.fetch_pause_s:
            self._demanded, self._demanded_at, self._due = self._begun + 1, now, 0.0
            self._changed.notify_all()

    def _wait_for(self, number: int) -> None:
        """Wait for the end of a fetch. While fetches fail, nobody waits, so that unknown keys do
        not occupy the threads that logins with known keys need.
        """
        self._changed.wait_for(
            lambda: self._ended >= number or self.problem or self._closed, self.options.timeout_s
        )

    def _run(self) -> None:
        while True:
            with self._changed:
                while not self._closed and (left_s := self._due - time.monotonic()) > 0:
                    self._changed.wait(left_s)
                if self._closed:
                    return
                self._begun += 1
                self._due = time.monotonic() + self.options.refresh_s
                asked, self._asked = self._asked, set()
            try:
                self._succeeded(fetch(self.options), asked)
            except Exception as error:  # noqa: BLE001  without this thread, no key is ever withdrawn
                self._failed(str(error) or repr(error))

    def _succeeded(self, published: Published, asked: set[str]) -> None:
        with self._changed:
            earlier = self.published.keys if self.published else {}
            seen = dict.fromkeys([*self._absent, *asked, *earlier])
            absent = [key_id for key_id in seen if key_id not in published.keys]
            self._absent = dict.fromkeys(absent[-ABSENT_MAX:])
            changed = self.problem or (self.published and earlier != published.keys)
            self.published = published
            self._end("ok", "")
        if changed:
            log.info("the OIDC provider publishes the keys %.1000r", sorted(published.keys))

    def _failed(self, problem: str) -> None:
        with self._changed:
            first = not self.problem
            self._due = min(self._due, time.monotonic() + self.options.fetch_pause_s)
            self._end("failed", problem)
        if first:
            log.warning(
                "cannot fetch the OIDC provider's keys; known keys stay in use: %s", problem
            )

    def _end(self, result: str, problem: str) -> None:
        self.problem = problem
        self.fetches[result] += 1
        self._ended = self._begun
        self._changed.notify_all()
