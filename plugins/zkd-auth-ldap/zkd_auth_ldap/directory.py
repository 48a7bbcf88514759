"""Failover between the servers of a directory, and their health.

Logins skip a server that is down. A thread for each server checks it, also without logins.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from zkd.plugins.api import Unavailable
from zkd.plugins.support import Flag
from zkd_auth_ldap import library
from zkd_auth_ldap.errors import ServerDown, ServiceRejected, WrongSettings
from zkd_auth_ldap.line import Endpoint
from zkd_auth_ldap.names import Credential
from zkd_auth_ldap.options import Options
from zkd_auth_ldap.results import Refusal
from zkd_auth_ldap.state import Answer

if TYPE_CHECKING:
    from zkd_auth_ldap.link import Link

DOWN_PAUSE_S: Final = 1.0
IDLE_PAUSE_S: Final = 10.0

_log: Final = logging.getLogger("zkd_auth_ldap")
_log.setLevel(logging.INFO)


class Server:
    """One server and its latest fault. Can be used from any thread."""

    def __init__(self, endpoint: Endpoint, options: Options) -> None:
        self.url = endpoint.url
        self.fault: Unavailable | None = None
        self._endpoint = endpoint
        self._options = options
        self._lock = threading.Lock()
        self._woken = Flag()
        self._check_at = 0.0
        self._is_watched = self._is_closed = False

    def ask(self, credential: Credential, last: Answer | None, *, is_new: bool) -> Answer:
        """Return the server's answer. Raises Unavailable."""
        try:
            with self._connected() as link:
                from zkd_auth_ldap.conversation import look_up

                answer = look_up(link, self._options, credential, last, is_new=is_new)
        except Unavailable as error:
            self._note(error, self._options.recheck_s)
            raise
        if answer.fault:
            self._note(WrongSettings(answer.fault), self._options.recheck_s)
        return answer

    def check(self, *, thorough: bool) -> list[Unavailable]:
        """Return the faults that show without a user."""
        try:
            with self._connected() as link:
                from zkd_auth_ldap.checks import faults

                return list(map(WrongSettings, faults(link, self._options, thorough=thorough)))
        except Unavailable as error:
            return [error]

    def watch(self) -> None:
        """Start the periodic checks, unless they run already."""
        with self._lock:
            if not self._is_watched:
                self._is_watched = True
                threading.Thread(target=self._watch, name="ldap probe", daemon=True).start()

    def close(self) -> None:
        self._is_closed = True
        self._woken.set()

    @contextlib.contextmanager
    def _connected(self) -> Iterator[Link]:
        deadline = time.monotonic() + self._options.timeout_s
        if not library.is_ready(self._options.timeout_s):
            raise ServerDown("libldap waits for this machine's name from DNS")
        from zkd_auth_ldap.link import connected

        with connected(self._endpoint, self._options, deadline) as link:
            yield link

    def _note(self, fault: Unavailable | None, pause_s: float) -> None:
        """Record a fault or its end, and the time until the next check.

        A check may not see the fault of a login, so such a fault stays until the login's recheck.
        """
        if isinstance(fault, ServiceRejected):
            pause_s = self._options.recheck_s  # frequent binds would lock the service account
        elif isinstance(fault, ServerDown):
            pause_s = DOWN_PAUSE_S
        with self._lock:
            earlier = self.fault
            # The copy has no traceback, whose frames would hold a password.
            self.fault = fault and type(fault)(str(fault))
            self._check_at = time.monotonic() + pause_s
        self._woken.set()
        self.watch()
        if fault is None and earlier is not None:
            _log.info("LDAP server %s is used again", self.url)
        elif str(fault) != str(earlier):
            skipped = " is not used" if isinstance(fault, ServerDown) else ""
            _log.warning("LDAP server %s%s: %s", self.url, skipped, fault)

    def _watch(self) -> None:
        while not self._is_closed:
            if (left_s := self._check_at - time.monotonic()) > 0:
                self._woken.wait(left_s)
                self._woken.clear()
                continue
            try:
                found = self.check(thorough=False)
            except Exception as error:  # noqa: BLE001  without this thread, a skip would never end
                found = [ServerDown(f"the check failed ({error!r})")]
            self._note(found[0] if found else None, IDLE_PAUSE_S)


class Directory:
    """The servers in `options`. Can be used from any thread."""

    def __init__(self, options: Options) -> None:
        self.options = options
        self.servers = [Server(endpoint, options) for endpoint in options.endpoints]

    def ask(self, credential: Credential, last: Answer | None, *, is_new: bool) -> Answer:
        """Return the first clear answer, or else the first unclear one. Raises Unavailable."""
        last_start = time.monotonic() + self.options.auth_timeout_s - self.options.timeout_s
        problems: list[str] = []
        unclear: list[Answer] = []
        for server in self.servers:
            if isinstance(fault := server.fault, ServerDown):
                problems.append(f"{server.url}: {fault}")
            elif (problems or unclear) and time.monotonic() >= last_start:
                problems.append(f"{server.url}: no time was left")
            else:
                try:
                    answer = server.ask(credential, last, is_new=is_new)
                except Unavailable as error:
                    problems.append(f"{server.url}: {error}")
                    continue
                is_doubtful = isinstance(answer.outcome, Refusal) and answer.outcome.doubtful
                if not is_doubtful and not answer.fault:
                    return answer
                unclear.append(answer)
        if unclear:
            return unclear[0]
        raise Unavailable("; ".join(problems))

    def trouble(self) -> str:
        """Return one sentence about the servers that have a fault, or ""."""
        for server in self.servers:
            server.watch()
        faults = [(one.url, fault) for one in self.servers if (fault := one.fault)]
        if not faults:
            return ""
        if any(isinstance(fault, WrongSettings) for _, fault in faults):
            subject = "The LDAP settings do not fit the directory"
        elif len(faults) == len(self.servers):
            subject = "No LDAP server works"
        else:
            subject = "Not all LDAP servers work"
        return f"{subject}: {'; '.join(f'{url}: {fault}' for url, fault in faults)}"

    def close(self) -> None:
        for server in self.servers:
            server.close()
