"""The connection settings of a command: addresses, TLS and credentials.

The command line overrides the profile, which overrides the server's CONFIG. `zkd.ops.client.target`
adds the default server and data directories.
"""

from __future__ import annotations

import getpass
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.config import load, running
from zkd.config.holder import tls_port
from zkd.ops.client.addresses import (
    ANY_HOST,
    DEFAULT_PORT,
    DEFAULT_TLS_PORT,
    address_of,
    config_in,
    joined,
    split,
)
from zkd.ops.client.profile import Profile, Warn, password_in, profile_beside, unheard
from zkd.ops.client.tls import NO_CHECK, Tls

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.config.servers import ServerLine
    from zkd.ops.client.session import Client

SESSION_S: Final = 10.0
PASSWORD: Final = "ZKD_PASSWORD"
"""The environment variable with the password of --auth."""
_WITHOUT_TOKEN: Final = ("auth", "digest", "ensemble", "ip", "ldap", "sasl", "world", "x509")
"""The schemes that take no token. In any other scheme, an empty credential is read like a
password."""
Login = tuple[str, str]


@dataclass(frozen=True, kw_only=True)
class Access:
    """The options of a command that connects. Files are read when they are first needed, so every
    property and method may raise OperatorError.

    `given`: the connect string or CONFIG on the command line. `named`: the profile of --profile or
    ZKD_PROFILE. `warn` gets warnings about profiles and password files. `tls` replaces `ca`,
    `cert` and the profile's TLS. `restarts`: the command restarts the server, so the CONFIG counts
    as it is written.
    """

    timeout_s: float = 5.0
    ca: str | None = None
    cert: str | None = None
    auth: tuple[str, ...] = ()
    password_file: Path | None = None
    verifies_host: bool = True
    given: str | None = None
    named: Profile | None = None
    warn: Warn = unheard
    tls: Tls | None = None
    restarts: bool = False

    def within(self, timeout_s: float) -> Self:
        """Return a copy whose timeout is at most `timeout_s`. The copy shares the files that were
        read and the passwords that were typed so far."""
        shorter = replace(self, timeout_s=min(self.timeout_s, timeout_s))
        vars(shorter).update(vars(self) | {"timeout_s": shorter.timeout_s})
        return shorter

    # -- which servers -------------------------------------------------------------------------

    @cached_property
    def server(self) -> str:
        """The connect string or CONFIG that the command means."""
        if self.given is not None:
            return self.given
        named = self.named or Profile()
        return str(named.servers or named.config or "localhost")

    @cached_property
    def config(self) -> Config | None:
        """The configuration in force, if `server` is a CONFIG."""
        path = config_in(self.server)
        if path is None:
            return None
        return load(path) if self.restarts else running.load(path, {})

    @cached_property
    def profile(self) -> Profile:
        """The profile that was named, or else the profile next to the CONFIG."""
        if self.named is not None:
            return self.named
        if (config := self.config) is None:
            return Profile()
        ports = (config.listen_port, config.secure_listen_port)
        return profile_beside(Path(self.server), ports, self.warn)

    @cached_property
    def hosts(self) -> str:
        """The connect string of the server, with a port in each address."""
        if self.config is None:
            return self.with_ports(self.server)
        return joined(*self._own_address())

    @property
    def addresses(self) -> list[str]:
        """The addresses in `hosts`."""
        return split(self.hosts)[0]

    def with_ports(self, hosts: str) -> str:
        """A connect string in which each host without a port has got its default port."""
        servers, chroot = split(hosts)
        completed = []
        for server in servers:
            host, port = address_of(server, -1)
            completed.append(joined(host, self._default_port(host) if port == -1 else port))
        return ",".join(completed) + chroot

    def _default_port(self, host: str) -> int:
        listed = [server for server in self._listed(-1) if server[1] != -1]
        for name, port in listed:
            if name == host.lower():
                return port
        if not self.secure:
            return DEFAULT_PORT
        return listed[0][1] if listed else DEFAULT_TLS_PORT

    def _listed(self, port: int) -> list[tuple[str, int]]:
        """The addresses in the profile; `port` stands for a missing one."""
        servers = split(self.profile.servers)[0] if self.profile.servers else []
        return [address_of(server.lower(), port) for server in servers]

    def _own_address(self) -> tuple[str, int]:
        """The client port of the server of the CONFIG."""
        from zkd.ops.local.listeners import require_own

        config = self.config
        assert config is not None
        host, port = (
            tls_port(config) if self.secure else (config.listen_address, config.listen_port)
        )
        if port == -1:
            mend = "omit --ca and --cert" if self.secure else "set clientPort"
            raise OperatorError(
                "the server has no such client port", self.server, mend, code="no_client_port"
            )
        host = "localhost" if host in ANY_HOST else host
        require_own(config, host, port)
        return host, port

    # -- TLS -----------------------------------------------------------------------------------

    @cached_property
    def secure(self) -> bool:
        """Whether connections use TLS."""
        if self.ca is not None or self.cert is not None or self.tls is not None:
            return True
        wanted = self._wants_tls(self.profile)
        if self.config is None:
            return wanted
        return tls_port(self.config)[1] != -1 and (wanted or self.config.listen_port == -1)

    def _wants_tls(self, profile: Profile) -> bool:
        files = (self.ca, self.cert, profile.ca, profile.cert)
        return self.tls is not None or any(file is not None for file in files)

    def context(self) -> Tls | None:
        """The TLS of all connections; None for plain ones."""
        return self._tls

    @cached_property
    def _tls(self) -> Tls | None:
        if not self.secure:
            return None
        profile, config = self.profile, self.config
        tls = self.tls or Tls(
            self.ca or profile.ca,
            self.cert or profile.cert,
            verifies_host=self.verifies_host and profile.verifies_host,
            config=config,
        )
        if config is not None and config.my_id is not None and config.my_id in config.servers:
            tls.expect(*address_of(self.hosts), _names(config.servers[config.my_id]))
        return tls

    def expect(self, server: str, line: ServerLine) -> None:
        """Accept the host names of a server line in the certificate at this address."""
        if self._tls is not None:
            self._tls.expect(*address_of(server), _names(line))

    # -- sessions ------------------------------------------------------------------------------

    @cached_property
    def logins(self) -> tuple[Login, ...]:
        """Scheme and credential of each login. The first use may ask for a password."""
        if self.auth or self.profile.auth is None:
            is_shared = sum(_lacks_password(text) or _lacks_token(text) for text in self.auth) > 1
            return tuple(  # a plugin must not get the password of another scheme
                (text[:-1], "")
                if is_shared and _lacks_token(text) and text != "oidc:"
                else credential_of(text, self.password_file, self.warn)
                for text in self.auth
            )
        file = self.password_file or self.profile.password_file
        return (credential_of(self.profile.auth, file, self.warn),)

    def for_session(self, hosts: str) -> tuple[str, tuple[Login, ...]]:
        """The connect string and the logins of a session with one of these servers.

        The login of a profile goes only to servers that the profile names, or that have a
        certificate of the profile's CA.
        """
        is_verified = self.secure and self.profile.ca is not None and not (self.ca or self.tls)
        if self.auth or self.profile.auth is None or is_verified:
            return hosts, self.logins
        known = self._listed(DEFAULT_PORT) + (self._listed(DEFAULT_TLS_PORT) if self.secure else [])
        source = self.config.source if self.config is not None else None
        if source is not None and (
            self.named is None or (self.named.config and self.named.config.samefile(source))
        ):
            known.append(address_of(self.hosts.lower()))
        servers, chroot = split(hosts)
        if listed := [server for server in servers if address_of(server.lower()) in known]:
            return ",".join(listed) + chroot, self.logins
        self.warn(
            f"the credentials in {self.profile.path} are not sent to {hosts}: the profile does "
            "not list that server, and no CA of the profile verifies it"
        )
        return hosts, ()

    def client(self, hosts: str, timeout_s: float, **options: Any) -> Client:
        """A client that is not started yet. `options`: further arguments of `Client`."""
        from zkd.ops.client.session import Client

        hosts, logins = self.for_session(hosts)
        return Client(hosts, timeout_s=timeout_s, auth=logins, tls=self._tls, **options)

    def options(self) -> list[str]:
        """The options with which another command connects in the same way, without passwords."""
        named = self.named.path if self.named is not None else None
        words = []
        for option, value in (
            ("--profile", named),
            ("--ca", self.ca),
            ("--cert", self.cert),
            *(("--auth", ":".join(text.split(":")[:2])) for text in self.auth if _has_user(text)),
            *(("--auth", text) for text in self.auth if _lacks_token(text)),
            ("--password-file", self.password_file),
        ):
            words += [] if value is None else [option, str(value)]
        return words if self.verifies_host else [*words, NO_CHECK]


@contextmanager
def session(hosts: str, access: Access, timeout_s: float = SESSION_S) -> Iterator[Client]:
    """Yield a connected client, whose session ends with the context. Raises OperatorError if no
    server can be reached."""
    from zkd.ops.client.server_status import wait_for

    client = access.client(hosts, timeout_s)
    client.start()
    try:
        if why := wait_for(client, access.timeout_s, access.context()):
            raise OperatorError(
                f"no connection: {why}",
                hosts,
                "check the servers with `zkd status`",
                code="no_connection",
            )
        yield client
    finally:
        client.close()


@contextmanager
def connected(access: Access) -> Iterator[Client]:
    """A `session` with the command's servers, whose unhandled ZkError becomes an OperatorError."""
    from zkd.ops.client.session import ZkError
    from zkd.ops.client.text import explain

    try:
        with session(access.hosts, access, access.timeout_s) as client:
            yield client
    except ZkError as error:
        raise OperatorError(explain(error), access.hosts, code=error.name) from None


def longest_request(access: Access) -> int:
    """`jute.maxbuffer` of the servers: the value in CONFIG, or else the default."""
    from zkd.ops.client.requests import REQUEST_MAX

    return access.config.jute_maxbuffer if access.config is not None else REQUEST_MAX


def credential_of(text: str, password_file: Path | None, warn: Warn = unheard) -> Login:
    """Return the scheme and the credential of an --auth value. A missing password or token comes
    from `password_file`, the environment or a prompt."""
    scheme, colon, credential = text.partition(":")
    if not colon:
        raise OperatorError(
            "--auth requires SCHEME:CREDENTIAL", repr(text), "digest:user:password", code="usage"
        )
    if _lacks_password(text):
        ask = scheme == "sasl" or sys.stdin.isatty()
        password = password_in(password_file, warn) if password_file else _password(credential, ask)
        if password is not None:
            credential = f"{credential}:{password}"
    elif _lacks_token(text):
        ask = scheme == "oidc"  # a plugin's scheme may need no credential
        token = password_in(password_file, warn) if password_file else _password(scheme, ask)
        credential = token or ""
    return scheme, credential


def _has_user(text: str) -> bool:
    return text.startswith(("digest:", "sasl:", "ldap:"))


def _lacks_password(text: str) -> bool:
    return _has_user(text) and text.count(":") == 1 and not text.endswith(":")


def _lacks_token(text: str) -> bool:
    scheme, colon, credential = text.partition(":")
    return bool(colon) and not credential and scheme not in _WITHOUT_TOKEN


def _password(user: str, ask: bool) -> str | None:
    """Return the password in the environment, or else a typed one; None without `ask`."""
    if PASSWORD in os.environ:
        return os.environ[PASSWORD]
    if not ask:
        return None
    try:
        return getpass.getpass(f"password for {printable(user)}: ", sys.stderr)
    except EOFError:
        mend = f"specify --password-file, or set {PASSWORD}"
        raise OperatorError("no password was entered", user, mend) from None


def _names(line: ServerLine) -> list[str]:
    return [address.host for address in line.addresses]
