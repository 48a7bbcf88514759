"""Binds and searches on one connection. Import this only after `library.is_ready`."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Sequence
from typing import Any, Final

import ldap
from ldap.controls import DecodeControlTuples, SimplePagedResultsControl
from ldap.controls.ppolicy import PasswordPolicyControl

from zkd_auth_ldap import line
from zkd_auth_ldap.errors import ServerDown
from zkd_auth_ldap.line import Endpoint
from zkd_auth_ldap.names import Attributes
from zkd_auth_ldap.options import Options, default_ca_file
from zkd_auth_ldap.results import Result

Entry = tuple[str, Attributes]

ANY: Final = "(objectClass=*)"
PAGE_SIZE: Final = 500
_NOWHERE: Final = "ldapi://%2Fdev%2Fnull"
"""libldap reconnects to its URL by itself, and would do that without TLS."""


@contextlib.contextmanager
def connected(endpoint: Endpoint, options: Options, deadline: float) -> Iterator[Link]:
    """Yield a connection that ends at the monotonic `deadline`. Raises ServerDown."""
    ca_file = options.ca_file or default_ca_file()
    try:
        given = line.connect(endpoint, ca_file, deadline)
        handle = ldap.initialize(_NOWHERE, fileno=given.detach())
        try:
            handle.set_option(ldap.OPT_REFERRALS, 0)  # libldap would follow them anonymously
            yield Link(handle, deadline)
        finally:
            with contextlib.suppress(ldap.LDAPError):
                handle.unbind_ext()
    except TimeoutError:
        raise ServerDown(f"no answer within {options.timeout_s:g}s") from None


class Link:
    """A connection. Its requests need no time limit, because the line is cut at the deadline."""

    def __init__(self, handle: Any, deadline: float) -> None:
        self._handle = handle
        self._deadline = deadline

    def bind(self, name: str, password: bytes) -> Result:
        try:
            *_, controls = self._handle.simple_bind_s(name, password, [PasswordPolicyControl()])
        except ldap.LDAPError as error:
            return self._failure(error)
        return _with_policy(0, "", "", controls)

    def read(self, dn: str, wanted: Sequence[str]) -> tuple[list[Entry], Result]:
        return self._search(dn, ldap.SCOPE_BASE, ANY, wanted, [], 0)[:2]

    def search(
        self, base: str, query: str, wanted: Sequence[str], limit: int = 0
    ) -> tuple[list[Entry], Result]:
        """Search a subtree. A search that exceeds a limit has both entries and an error."""
        return self._search(base, ldap.SCOPE_SUBTREE, query, wanted, [], limit)[:2]

    def pages(self, base: str, query: str, wanted: Sequence[str]) -> tuple[list[Entry], Result]:
        """Search a subtree in pages (RFC 2696). A server without paging ignores the control."""
        found: list[Entry] = []
        cookie = b""
        while True:
            control = SimplePagedResultsControl(False, PAGE_SIZE, cookie)
            page, result, said = self._search(base, ldap.SCOPE_SUBTREE, query, wanted, [control], 0)
            found += page
            cookies = (one.cookie for one in said if one.controlType == control.controlType)
            if not (cookie := next(cookies, b"")):
                return found, result

    def _search(
        self,
        base: str,
        scope: int,
        query: str,
        wanted: Sequence[str],
        controls: list[Any],
        limit: int,
    ) -> tuple[list[Entry], Result, list[Any]]:
        found: list[Entry] = []
        try:
            number = self._handle.search_ext(
                base, scope, query, list(wanted), serverctrls=controls, sizelimit=limit
            )
            while True:
                kind, entries, _, said = self._handle.result3(number, all=0)
                if kind == ldap.RES_SEARCH_RESULT:
                    return found, Result(), said
                if kind == ldap.RES_SEARCH_ENTRY:  # not a reference to another server
                    found += entries
        except ldap.LDAPError as error:
            return found, self._failure(error), []

    def _failure(self, error: Exception) -> Result:
        details = error.args[0] if error.args and isinstance(error.args[0], dict) else {}
        code = int(details.get("result", -1))
        if code < 0 and time.monotonic() >= self._deadline:
            raise TimeoutError
        name = str(details.get("desc", type(error).__name__.lower()))
        controls = DecodeControlTuples([(oid, 0, x) for oid, _, x in details.get("ctrls") or ()])
        return _with_policy(code, name, str(details.get("info", "")), controls)


def _with_policy(code: int, name: str, message: str, controls: Sequence[Any]) -> Result:
    for one in controls:
        if isinstance(one, PasswordPolicyControl):
            return Result(code, name, message, one.error, one.graceAuthNsRemaining is not None)
    return Result(code, name, message)
