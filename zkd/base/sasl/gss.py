"""GSSAPI (RFC 4752), that is Kerberos, both sides, over MIT's library.

    client: GSS tokens until both know each other
    server: wrapped: the security layers it offers (none)
    client: wrapped: the one it takes (none), and who it wants to be

Unlike in other mechanisms, a step may take a long time: it reads keytabs, and the client's side
asks the KDC for tickets. The library `gssapi` (the extra `kerberos`) is imported by the first use.
Source: Java's SASL provider (GssKrb5Server, GssKrb5Client), to which Apache ZooKeeper leaves it.
"""

from __future__ import annotations

import sys
from abc import ABC, abstractmethod
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from zkd.base.blocking import about_to_block
from zkd.base.errors import OperatorError
from zkd.base.sasl.mechanism import SaslFailed

if TYPE_CHECKING:
    import gssapi

NO_LAYER: Final = 1
"""The bit, and the choice, of no security layer."""
CACHE: Final = "MEMORY:zkd"
"""The Kerberos credential cache, which is in memory and private to this process."""


@dataclass(frozen=True, slots=True)
class KerberosLogin:
    """The source of a Kerberos key. If `keytab` is None, the accepting side uses the system's
    keytab (KRB5_KTNAME, /etc/krb5.keytab), and the connecting side uses the user's tickets.
    `principal` selects the key; if it is empty, any key serves."""

    keytab: Path | None = None
    principal: str = ""


def library() -> Any:
    """Import the module gssapi. Raises OperatorError if it is not installed."""
    try:
        import gssapi
    except ImportError as error:
        raise OperatorError(
            f"Kerberos requires the Python package gssapi: {error}",
            "",
            f"{sys.executable} -m pip install gssapi (on Debian it needs gcc, libkrb5-dev and "
            "Python's headers)",
        ) from None
    return gssapi


def default_realm() -> str:
    """The realm of names without one, from krb5.conf; empty if there is none."""
    gss = library()
    try:
        name = gss.Name("user", gss.NameType.user).canonicalize(gss.MechType.kerberos)
    except gss.exceptions.GSSError:
        return ""
    return str(name).partition("@")[2]


def credentials(login: KerberosLogin, *, accept: bool) -> gssapi.Credentials:
    """Acquire the Kerberos credentials for accepting or initiating logins. Raises OperatorError if
    the keytab lacks the key."""
    gss = library()
    name = gss.Name(login.principal, gss.NameType.kerberos_principal) if login.principal else None
    store = {}
    if login.keytab is not None and accept:
        store = {"keytab": str(login.keytab)}
    elif login.keytab is not None:
        store = {"client_keytab": str(login.keytab), "ccache": CACHE}
    try:
        found: gssapi.Credentials = gss.Credentials(
            name=name, usage="accept" if accept else "initiate", store=store or None
        )
    except gss.exceptions.GSSError as error:
        raise OperatorError(
            f"no Kerberos credentials for {login.principal or 'any principal'}: {_text(error)}",
            str(login.keytab or "the system's keytab"),
            "check that `klist -k` shows the principal, that this user can read the file, and that "
            "krb5.conf is correct",
            code="no_credentials",
        ) from None
    return found


def _text(error: Exception) -> str:
    return " ".join(str(error).split())


def _context(gss: Any, **how: Any) -> Any:
    """Return a security context whose `step` raises an error at once, instead of at the next
    call."""
    context = gss.SecurityContext(**how)
    context.__DEFER_STEP_ERRORS__ = False
    return context


class _Side(ABC):
    """The base of the server's and the client's side of GSSAPI."""

    _gss: Any

    def step(self, token: bytes) -> bytes | None:
        """Return the answer to a token, or None if there is no answer. Raises SaslFailed."""
        about_to_block()  # for the replay cache or the KDC
        try:
            return self._step(token)
        except self._gss.exceptions.GSSError as error:
            raise SaslFailed(_text(error)) from None

    @abstractmethod
    def _step(self, token: bytes) -> bytes | None: ...


class GssServer(_Side):
    """The server's side of GSSAPI."""

    def __init__(self, login: KerberosLogin) -> None:
        self.done = False
        self.who = self.wanted = ""
        self._gss = gss = library()
        self._context = _context(gss, creds=credentials(login, accept=True), usage="accept")
        self._offered = False

    def _step(self, token: bytes) -> bytes | None:
        context = self._context
        if not context.complete:
            answer: bytes | None = context.step(token)
            if answer or not context.complete:
                return answer or b""
            token = b""
        if not self._offered:
            if token:
                raise SaslFailed("an empty token was expected")
            self._offered = True
            return bytes(context.wrap(bytes((NO_LAYER, 0, 0, 0)), False).message)
        chosen: bytes = context.unwrap(token).message
        if len(chosen) < 4 or chosen[0] != NO_LAYER:
            raise SaslFailed("it requests a security layer")
        self.who = str(context.initiator_name)
        self.wanted = chosen[4:].decode("utf-8", "replace") or self.who
        self.done = True
        return None


class GssClient(_Side):
    """The client's side of GSSAPI, with which one server logs in at the server whose principal is
    `target`."""

    def __init__(self, login: KerberosLogin, target: str) -> None:
        self.done = False
        self._gss = gss = library()
        own = credentials(login, accept=False)
        self._name = str(own.name)
        self._context = _context(
            gss,
            name=gss.Name(target, gss.NameType.kerberos_principal),
            creds=own,
            usage="initiate",
            mech=gss.MechType.kerberos,
            flags=gss.RequirementFlag.mutual_authentication | gss.RequirementFlag.integrity,
        )

    def _step(self, token: bytes) -> bytes | None:
        context = self._context
        if not context.complete:
            answer: bytes | None = context.step(token or None)
            return answer or b""
        offered: bytes = context.unwrap(token).message
        if len(offered) != 4 or not offered[0] & NO_LAYER:
            raise SaslFailed("it requests a security layer")
        self.done = True
        chosen = bytes((NO_LAYER, 0, 0, 0)) + self._name.encode()
        return bytes(context.wrap(chosen, False).message)
