"""The scheme `ldap`. All times of a login count from the lookup to the directory.

Therefore a login that the cache answers is checked again, and ends, as early as the first login.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Sequence
from importlib import import_module
from typing import Final

from zkd.plugins.api import (
    AuthFailed,
    AuthProvider,
    Config,
    Expired,
    Login,
    MetricFamily,
    Origin,
    Unavailable,
)
from zkd_auth_ldap import library, names
from zkd_auth_ldap.cache import Cache, Verdict
from zkd_auth_ldap.directory import Directory
from zkd_auth_ldap.errors import ServerDown
from zkd_auth_ldap.names import GROUP, Account, Credential
from zkd_auth_ldap.options import Options, read_options
from zkd_auth_ldap.results import Refusal
from zkd_auth_ldap.state import Answer

LIBRARY_WAIT_S: Final = 1.0
"""How long a start or a reload waits for libldap, which waits for DNS."""
FRESH: Final = 0.9
"""The part of `recheck` for which a verdict is reused. A recheck that is due must not reuse it."""


def _directory_of(config: Config) -> Directory:
    """Return the directory that `config` describes. Raises SettingError."""
    if library.is_ready(LIBRARY_WAIT_S):
        import_module("zkd_auth_ldap.checks")  # a broken installation is reported now
    return Directory(read_options(config))


class LdapProvider(AuthProvider):
    scheme = "ldap"

    def __init__(self, config: Config) -> None:
        self._directory = _directory_of(config)
        self._cache = Cache(self._directory.options.cache_size)
        self._loaded_at = time.monotonic()
        self._lock = threading.Lock()
        self._counts = dict.fromkeys(("accepted", "rejected", "unavailable", "grace"), 0)

    def authenticate(self, data: bytes, origin: Origin) -> Login:
        credential = names.parse_credential(data)
        # The directory's lockout sees no guess during an outage, so the cache must not confirm one.
        cached = not self._cache.is_guessed(credential.user)
        return self._login(credential, is_new=not origin.is_retry, cached=cached)

    def recheck(self, login: Login) -> Login:
        assert isinstance(login.state, Credential)
        current = self._login(login.state, is_new=False, is_running=True)
        if current.identities[0] != login.identities[0]:
            raise AuthFailed("the account has been renamed")
        return current

    def is_valid(self, acl_id: str) -> bool:
        return names.is_name(acl_id.removeprefix(GROUP))

    def is_group(self, identity_id: str) -> bool:
        return identity_id.startswith(GROUP)

    def reload(self, config: Config) -> bool:
        earlier, self._directory = self._directory, _directory_of(config)
        self._cache.size = self._directory.options.cache_size
        self._loaded_at = time.monotonic()
        earlier.close()
        return True

    def metrics(self) -> Sequence[MetricFamily]:
        directory, counts = self._directory, dict(self._counts)
        down = {one.url: int(isinstance(one.fault, ServerDown)) for one in directory.servers}
        grace, entries = {"": counts.pop("grace")}, {"": len(self._cache)}
        return [
            MetricFamily(
                "zkd_ldap_lookups_total", "counter", "Questions to the directory.", "result", counts
            ),
            MetricFamily(
                "zkd_ldap_grace_total", "counter", "Cached answers during an outage.", "", grace
            ),
            MetricFamily("zkd_ldap_cache_entries", "gauge", "Cached credentials.", "", entries),
            MetricFamily(
                "zkd_ldap_server_down", "gauge", "Processes that skip the server.", "url", down
            ),
        ]

    def trouble(self) -> str:
        return self._directory.trouble()

    def probe(self) -> Sequence[str]:
        servers = self._directory.servers
        return [f"{one.url}: {fault}" for one in servers for fault in one.check(thorough=True)]

    def close(self) -> None:
        self._directory.close()

    def _login(
        self, credential: Credential, *, is_new: bool, is_running: bool = False, cached: bool = True
    ) -> Login:
        directory = self._directory
        options = directory.options
        oldest = max(self._loaded_at, time.monotonic() - FRESH * options.recheck_s)

        def needs_bind(answer: Answer) -> bool:
            return is_new and not answer.is_replaced

        def ask(known: Verdict | None) -> Answer:
            return self._ask(directory, credential, known.answer if known else None, is_new=is_new)

        try:
            verdict = self._cache.current(
                credential, oldest if cached else math.inf, needs_bind, ask
            )
            due_s = verdict.asked_at + options.recheck_s - time.monotonic()
        except Unavailable:
            last = self._cache.last(credential) if cached else None
            if last is None or not _stands_in_outage(last, options):
                raise
            self._count("grace")
            verdict, due_s = last, options.recheck_s
        answer, outcome = verdict.answer, verdict.answer.outcome
        if isinstance(outcome, Refusal):
            if _closes(verdict, options):
                raise AuthFailed(outcome.reason)
            raise Expired(outcome.reason, retry_s=options.recheck_s if answer.can_wait else None)
        if answer.fault and not is_running:
            raise Unavailable(answer.fault)
        ids = [outcome.user, *(GROUP + group for group in outcome.groups)]
        return Login(
            [(self.scheme, one) for one in ids],
            expires_at=time.time() + _left_s(verdict, options),
            recheck_s=max(due_s, (1 - FRESH) * options.recheck_s),
            state=credential,
        )

    def _ask(
        self, directory: Directory, credential: Credential, last: Answer | None, *, is_new: bool
    ) -> Answer:
        try:
            answer = directory.ask(credential, last, is_new=is_new)
        except Unavailable:
            self._count("unavailable")
            raise
        result = "accepted" if isinstance(answer.outcome, Account) else "rejected"
        self._count("unavailable" if answer.fault else result)
        return answer

    def _count(self, name: str) -> None:
        with self._lock:
            self._counts[name] += 1


def _left_s(verdict: Verdict, options: Options) -> float:
    """Return the time until a login ends. `grace` begins when the next recheck has failed."""
    lasts_s = options.recheck_s + options.auth_timeout_s + options.grace_s
    return verdict.asked_at + lasts_s - time.monotonic()


def _closes(verdict: Verdict, options: Options) -> bool:
    """Return whether a verdict is a rejection that the client gets as AUTHFAILED."""
    outcome = verdict.answer.outcome
    is_certain = isinstance(outcome, Refusal) and not outcome.doubtful
    return is_certain and not verdict.genuine and not options.ignore_rejected


def _stands_in_outage(verdict: Verdict, options: Options) -> bool:
    """Return whether an old verdict is used. A rejection is, unless it would close the client."""
    if isinstance(verdict.answer.outcome, Refusal):
        return not _closes(verdict, options)
    return _left_s(verdict, options) > 1  # a login that ends on its way would count as Expired
