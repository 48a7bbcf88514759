"""SASL authentication between servers, at the start of a quorum or election connection.

    QuorumAuthPacket: long magic, int status (0 in progress, 1 success, -1 error), buffer token

The connecting side logs in if `quorum.auth.learnerRequireSasl` is true. The accepting side
recognizes a login by the magic number, and admits a server without a login unless
`quorum.auth.serverRequireSasl` is true. An ensemble can thus enable SASL one server at a time. The
login must identify a member: with DIGEST-MD5 a user of the group `servers`; with Kerberos a
principal SERVICE/HOST@REALM whose host is in a server line, never a principal without a host
(CVE-2023-44981). Each SASL step runs in a thread, because it may ask a KDC. Sources:
server/quorum/auth/ of Apache ZooKeeper (QuorumAuth, SaslQuorumAuthServer, SaslQuorumAuthLearner,
SaslQuorumServerCallbackHandler); docs/development/quorum-protocol.md 15.1.
"""

from __future__ import annotations

import asyncio
import re
import socket
from abc import ABC, abstractmethod
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from struct import Struct
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.base.sasl import gss
from zkd.base.sasl.digest import SERVERS, DigestClient, DigestServer
from zkd.base.sasl.logins import SaslLogins
from zkd.base.sasl.mechanism import Mechanism, SaslFailed, ServerSide
from zkd.base.system.known_names import Known
from zkd.config import Config
from zkd.config.derived import own_line
from zkd.plugins.api import flag
from zkd.server.peer.wire.sockets import Exchange, log

_HEAD: Final = Struct(">8sii")
MAGIC: Final = bytes.fromhex("5f2435013501edcc")
IN_PROGRESS, SUCCESS, ERROR = 0, 1, -1
REJECTED: Final = "it rejected this server's credentials"
TOKEN_MAX: Final = 60 << 10
_NO_SUCH_NAME: Final = (1, 4)
"""The errors for an address without a name: HOST_NOT_FOUND and NO_DATA of netdb.h."""
STEPS_MAX: Final = 6
"""The maximum number of SASL tokens that one side of a login may send; Kerberos needs three."""
LAST_WORD_S: Final = 0.05
"""The seconds between sending the error packet of a failed login and closing the connection."""
NAME_WAIT_S: Final = 2.0
"""The maximum seconds that a Kerberos login waits for the first reverse DNS lookup of a host."""


def packet(status: int, token: bytes | None) -> bytes:
    """Encode a QuorumAuthPacket."""
    return _HEAD.pack(MAGIC, status, -1 if token is None else len(token)) + (token or b"")


class _Side(ABC):
    """The base of both sides of a quorum SASL login: reads packets, runs each step in a thread."""

    _threads: ThreadPoolExecutor | None = None

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.done = False
        self.rest = b""
        self.woken: Callable[[], None] = lambda: None
        self._loop = loop
        self._data = b""
        self._steps = 0
        self._step: asyncio.Future[bytes | None] | None = None

    def begin(self) -> bytes:
        return b""

    def feed(self, data: bytes) -> bytes:
        self._data += data
        answer = b""
        if self._step is not None:
            if not self._step.done():
                return b""
            step, self._step = self._step, None
            answer = self._stepped(step)
        if not answer and not self.done:
            self._read_next()
        if self.done:
            self.rest, self._data = self._data, b""
        return answer

    def _read_next(self) -> None:
        """Handle the next packet of the SASL login, if all of it has arrived."""
        received = self._packet()
        if received is not None:
            self._take(*received)

    def _packet(self) -> tuple[int, bytes] | None:
        if len(self._data) < _HEAD.size:
            return None
        magic, status, size = _HEAD.unpack_from(self._data)
        if magic != MAGIC or size > TOKEN_MAX:
            raise Malformed("it does not authenticate as a server")
        end = _HEAD.size + max(size, 0)
        if len(self._data) < end:
            return None
        token, self._data = self._data[_HEAD.size : end], self._data[end:]
        return status, token

    @abstractmethod
    def _take(self, status: int, token: bytes) -> None: ...

    @abstractmethod
    def _stepped(self, step: asyncio.Future[bytes | None]) -> bytes: ...

    def _start(self, work: Callable[[bytes], bytes | None], token: bytes) -> None:
        self._steps += 1
        if self._steps > STEPS_MAX:
            raise Malformed("its authentication takes too many steps")
        self._step = self._loop.run_in_executor(self._threads, work, token)
        self._step.add_done_callback(self._ended)

    def _ended(self, step: asyncio.Future[bytes | None]) -> None:
        if not step.cancelled():
            step.exception()  # marks it as retrieved, because the connection may be gone
        self.woken()


class ServerLogin(_Side):
    """The accepting side of a SASL login between servers."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        begin: Callable[[bytes], ServerSide],
        refusal: Callable[[ServerSide], str],
        *,
        required: bool,
    ) -> None:
        """`begin` creates the SASL mechanism from the first token. `refusal` returns why the
        authenticated server may not join, or "" if it may. Both are called in a thread."""
        super().__init__(loop)
        self._begin = begin
        self._refusal = refusal
        self._required = required
        self._mechanism: ServerSide | None = None
        self._failure = ""

    def _read_next(self) -> None:
        if self._failure:
            raise Malformed(self._failure)
        if self._mechanism is None and not MAGIC.startswith(self._data[: len(MAGIC)]):
            if self._required:
                raise Malformed("it does not authenticate, but quorum.auth.serverRequireSasl=true")
            self.done = True
            return
        super()._read_next()

    def _take(self, status: int, token: bytes) -> None:
        self._start(self._work, token)

    def _work(self, token: bytes) -> bytes | None:
        if self._mechanism is None:
            self._mechanism = self._begin(token)
        answer = self._mechanism.step(token)
        if self._mechanism.done and (refusal := self._refusal(self._mechanism)):
            raise SaslFailed(refusal)
        return answer

    def _stepped(self, step: asyncio.Future[bytes | None]) -> bytes:
        try:
            answer = step.result()
        except (SaslFailed, OperatorError) as error:
            error.__traceback__ = None  # a cycle through `step`
            return self._failed(f"its authentication failed: {error}")
        assert self._mechanism is not None
        if not self._mechanism.done:
            return packet(IN_PROGRESS, answer)
        self.done = True
        log.info("quorum.logged_in", who=self._mechanism.who)
        return packet(SUCCESS, answer)

    def _failed(self, reason: str) -> bytes:
        """Return the error packet for a failed login. If logins are required, close the connection
        soon afterward; otherwise admit the connecting server anyway."""
        if self._required:
            self._failure = reason
            self._loop.call_later(LAST_WORD_S, self.woken)
        else:
            log.warning("quorum.login_failed", reason=reason, let_in=True)
            self.done = True
        return packet(ERROR, b"")


class ClientLogin(_Side):
    """The connecting side of a SASL login between servers."""

    _threads = ThreadPoolExecutor(thread_name_prefix="outgoing login")
    """The threads for outgoing logins, whose waits for a KDC must not delay incoming logins."""

    def __init__(self, loop: asyncio.AbstractEventLoop, begin: Callable[[], Mechanism]) -> None:
        """`begin` creates the SASL mechanism, and is called in a thread."""
        super().__init__(loop)
        self._begin = begin
        self._mechanism: Mechanism | None = None
        self._success = False

    def begin(self) -> bytes:
        self._start(self._work, b"")
        return b""

    def _work(self, token: bytes) -> bytes | None:
        if self._mechanism is None:
            self._mechanism = self._begin()
        return self._mechanism.step(token)

    def _take(self, status: int, token: bytes) -> None:
        assert self._mechanism is not None
        if status not in (IN_PROGRESS, SUCCESS):
            raise Malformed(REJECTED)
        self._success = status == SUCCESS
        if not self._mechanism.done:
            self._start(self._work, token)
        elif self._success:
            self.done = True
        else:
            raise Malformed("its authentication takes too many steps")

    def _stepped(self, step: asyncio.Future[bytes | None]) -> bytes:
        try:
            answer = step.result()
        except (SaslFailed, OperatorError) as error:
            error.__traceback__ = None  # a cycle through `step`
            raise Malformed(f"this server cannot authenticate: {error}") from None
        if not self._success:
            return packet(IN_PROGRESS, answer or b"")
        if answer is not None or self._mechanism is None or not self._mechanism.done:
            raise Malformed("it ended the authentication too early")
        self.done = True
        return b""


class QuorumLogins:
    """Creates the SASL logins between servers from the configuration."""

    def __init__(self, config: Config, loop: asyncio.AbstractEventLoop) -> None:
        """Read the credentials. Raises OperatorError if required credentials are missing."""
        self._config = config
        self._loop = loop
        self._names: dict[str, Known[str]] = {}
        raw = config.raw
        self._servers = SaslLogins(raw, "servers", config.quorum_auth_server_sasl_login_context)
        self._learner = SaslLogins(raw, "servers", config.quorum_auth_learner_sasl_login_context)
        known, own = self._servers.get(), self._learner.get()
        if not known.users and known.kerberos is None:
            what = "no other server would be able to authenticate to this server"
            raise _no_credentials("quorum.auth.enableSasl", _because(what, self._servers))
        if known.kerberos is not None:
            gss.credentials(known.kerberos, accept=True)
        if not config.quorum_auth_learner_require_sasl:
            return
        if own.own is None and own.kerberos is None:
            what = "this server has no credentials of its own"
            raise _no_credentials("quorum.auth.learnerRequireSasl", _because(what, self._learner))
        if own.own is not None and flag(raw, "fips-mode", False):
            raise OperatorError(
                "fips-mode=true forbids DIGEST-MD5, which this server would use to authenticate "
                "to other servers",
                "quorum.auth.learnerRequireSasl",
                "use Kerberos, or set fips-mode=false",
                code="conflicting_keys",
            )

    def server(self) -> Exchange:
        """Create the login for an accepted connection."""
        required = self._config.quorum_auth_server_require_sasl
        return ServerLogin(self._loop, self._accept, self._refusal, required=required)

    def client(self, host: str) -> Exchange:
        """Create the login for a connection to `host`."""
        return ClientLogin(self._loop, lambda: self._log_in(host))

    def _accept(self, token: bytes) -> ServerSide:
        known = self._servers.get()
        if not token and flag(self._config.raw, "fips-mode", False):
            raise SaslFailed("fips-mode=true forbids DIGEST-MD5")
        if not token:
            return DigestServer(SERVERS, known.users.get)
        if known.kerberos is None:
            raise SaslFailed("Kerberos is not configured on this server")
        return gss.GssServer(known.kerberos)

    def _refusal(self, login: ServerSide) -> str:
        if login.wanted != login.who:
            return f"{login.who} requested the identity {login.wanted}"
        if isinstance(login, DigestServer):
            return ""
        parts = re.split("[/@]", login.who)
        if len(parts) != 3 or parts[1].lower() not in self._hosts():
            return f"the host of {login.who} is not in this ensemble"
        return ""

    def _hosts(self) -> set[str]:
        lines = self._config.membership.servers.values()
        hosts = {at.host for line in lines for at in line.addresses}
        for host in hosts:  # so that the lookups run at the same time
            self._canonical(host, 0)
        return {self._canonical(host).lower() for host in hosts}

    def _canonical(self, host: str, wait_s: float = NAME_WAIT_S) -> str:
        """Return the name of `host` for Kerberos principals; a cached one while DNS is down."""
        if not self._config.kerberos_canonicalize_host_names:
            return host
        name = self._names.setdefault(host, Known(lambda: canonical_name(host), 0))
        return name.get(wait_s) or host

    def _log_in(self, host: str) -> Mechanism:
        own = self._learner.get()
        if own.own is not None:
            return DigestClient(SERVERS, *own.own)
        if own.kerberos is None:
            raise SaslFailed("this server no longer has credentials of its own")
        service = self._config.quorum_auth_kerberos_service_principal
        target = _for_host(service, self._canonical(host))
        if own.kerberos.principal:
            return gss.GssClient(own.kerberos, target)
        host = own_line(self._config).addresses[0].host
        name = _for_host(service, self._canonical(host))
        return gss.GssClient(gss.KerberosLogin(own.kerberos.keytab, name), target)


def canonical_name(host: str) -> str:
    """Return a host's reverse DNS name, or `host` if it has none. Raises OSError if DNS is down, or
    if `host` itself does not resolve."""
    try:
        return socket.gethostbyaddr(host)[0]
    except socket.herror as error:
        if error.errno in _NO_SUCH_NAME:
            return host
        raise


def _for_host(principal: str, host: str) -> str:
    """Replace _HOST in SERVICE/_HOST with a host name (`SecurityUtils.getServerPrincipal`)."""
    service, slash, pattern = principal.partition("/")
    return f"{service}/{host.lower()}" if slash and pattern == "_HOST" else principal


def _because(what: str, logins: SaslLogins) -> str:
    return f"{what} ({logins.missing_section})" if logins.missing_section else what


def _no_credentials(key: str, what: str) -> OperatorError:
    return OperatorError(
        f"{key}=true, but {what}",
        "sasl.users, sasl.keytab, java.security.auth.login.config",
        "run `zkd users add --for-servers FILE NAME` and set sasl.users=FILE; use the same file "
        "on all servers",
        code="no_credentials",
    )
