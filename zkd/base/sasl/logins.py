"""SASL credentials of clients and of this server, from a users file, a keytab or a JAAS file.

What zkd's own keys (`sasl.users`, `sasl.keytab`) say wins over the JAAS file, each for its
mechanism. The files are read again when they have changed; one that cannot be read then leaves in
force what was read before.
"""

from __future__ import annotations

import logging
import re
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from zkd.base.blocking import about_to_block
from zkd.base.errors import OperatorError
from zkd.base.sasl import digest, jaas, users
from zkd.base.sasl.digest import DigestService, Keys
from zkd.base.sasl.gss import KerberosLogin
from zkd.base.sasl.java_properties import JAAS_FILE
from zkd.base.system.file_systems import is_local

_KEYTAB_TYPE: Final = re.compile(r"^(?:(?:ANY:)?FILE|SRVTAB):", re.IGNORECASE)

log = logging.getLogger("zkd.sasl")


@dataclass(frozen=True, slots=True)
class KnownLogins:
    """The credentials that a server knows. `users` may log in by DIGEST-MD5. `own` is this server's
    DIGEST-MD5 login at other servers, and `kerberos` is its Kerberos key."""

    users: Mapping[str, Keys] = field(default_factory=dict)
    own: tuple[str, Keys] | None = None
    kerberos: KerberosLogin | None = None

    def __bool__(self) -> bool:
        """Whether there is any login at all."""
        return bool(self.users or self.own or self.kerberos)


class WatchedFile[T]:
    """The parsed content of a file, which is read again when the file has changed."""

    def __init__(self, path: Path, read: Callable[[Path], T]) -> None:
        """Read the file with `read`, which raises OperatorError."""
        self._path = path
        self._read = read
        self._lock = threading.Lock()
        self._mark = self._look()
        self._value = read(path)
        self._is_local = is_local(path)

    def _look(self) -> tuple[int, ...]:
        try:
            found = self._path.stat()
        except OSError:
            return ()
        return found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns

    def get(self) -> T:
        """Return the present content of the file, or the last content that could be read.

        While one thread reads a changed file the others wait, so that none of them accepts a
        removed user. For an unchanged file on a local file system, this does not block.
        """
        if self._is_local and self._look() == self._mark:
            return self._value
        about_to_block()
        with self._lock:
            mark = self._look()
            if mark != self._mark:
                self._is_local = is_local(self._path)  # a link may have another target now
                try:
                    self._value = self._read(self._path)
                    log.info("%s was reloaded", self._path)
                except OperatorError as error:
                    log.error("%s: the previous users remain valid", error)
                finally:
                    self._mark = mark  # last, because it is read without the lock
            return self._value


def keytab_of(module: jaas.Module) -> str:
    """Return the path of a Kerberos module's keytab; empty for the default keytab."""
    return _KEYTAB_TYPE.sub("", module.options.get("keyTab", ""))


def of_context(modules: tuple[jaas.Module, ...], service: DigestService) -> KnownLogins:
    """Return the credentials in a login context of a JAAS file (server/ServerCnxnFactory.java,
    quorum/auth/SaslQuorumServerCallbackHandler.java, server/auth/DigestLoginModule.java)."""
    known: dict[str, Keys] = {}
    own: tuple[str, Keys] | None = None
    kerberos: KerberosLogin | None = None
    for module in modules:
        options = module.options
        for option, value in options.items():
            if option.startswith("user_"):
                user = option.removeprefix("user_")
                known[user] = digest.keys(user, service.realm, value)
        if module.name == jaas.DIGEST and "username" in options:
            user = options["username"]
            own = user, digest.keys(user, service.realm, options.get("password", ""))
        if module.name == jaas.KERBEROS:
            keytab = keytab_of(module)
            principal = options.get("principal", "*")  # a star is any principal of the keytab
            kerberos = KerberosLogin(
                Path(keytab) if keytab else None, "" if principal == "*" else principal
            )
    return KnownLogins(known, own, kerberos)


class SaslLogins:
    """The credentials of clients or of servers, which follow the changes of their files."""

    def __init__(self, settings: Mapping[str, str], group: str, context: str) -> None:
        """Read the group `group` of the users file, and the login context `context` of the JAAS
        file. `settings` has the keys and values of zoo.cfg. Raises OperatorError."""
        self._settings = settings
        self._group = group
        self._context = context
        self._only_jaas = not (settings.get("sasl.users") or settings.get("sasl.keytab"))
        self.missing_section = ""
        """A sentence for messages, if the JAAS file lacks the section."""
        self._users: WatchedFile[users.Users] | None = None
        self._jaas: WatchedFile[KnownLogins] | None = None
        self._kerberos: KerberosLogin | None = None
        if path := settings.get("sasl.users"):
            self._users = WatchedFile(Path(path), users.read)
        if path := settings.get(JAAS_FILE):
            self._jaas = WatchedFile(Path(path), self._read_jaas)
        if path := settings.get("sasl.keytab"):
            principal = settings.get("sasl.principal", "") if group == "clients" else ""
            self._kerberos = KerberosLogin(Path(path), principal)

    def _read_jaas(self, file: Path) -> KnownLogins:
        sections = jaas.read(file, self._settings)
        self.missing_section = ""
        if self._context not in sections:
            found = ", ".join(sections) or "none"
            self.missing_section = (
                f"{file} has no section {self._context}; its sections are: {found}"
            )
            if self._only_jaas and self._group == "clients":
                log.warning("no client can authenticate with SASL: %s", self.missing_section)
        return of_context(sections.get(self._context, ()), users.GROUPS[self._group])

    def get(self) -> KnownLogins:
        """Return the present credentials. A users file takes precedence over the JAAS file's
        users."""
        known = self._jaas.get() if self._jaas is not None else KnownLogins()
        kerberos = self._kerberos or known.kerberos
        if self._users is None:
            return KnownLogins(known.users, known.own, kerberos)
        found = self._users.get()
        own = (found.login, found.groups["servers"][found.login]) if found.login else None
        return KnownLogins(found.groups[self._group], own, kerberos)
