"""Who asks the admin server, and whether he may.

    Authorization: digest USER:PASSWORD       the schemes and identities are those of ZooKeeper's
    Authorization: ip                         clients, by the same plugins; x509 and ip take the
    Authorization: x509                       identity from the connection

A permission is one of the ACL of a znode, looked up in a front-end at the time of the request. Each
bit that is asked for must be granted: the list as a whole may do that, not only one entry. The
entries of the scheme `world` do not count for a caller who has only shown one of
`admin.weak.schemes`: such a header proves nothing.
(`Commands.handleAuthentication`, `handleAuthorization`; CVE-2025-58457 was that nobody looked)
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any, Final

from zkd.audit.events import Described
from zkd.config.logins import weak_schemes
from zkd.jute.protocol import Perm
from zkd.plugins import loader
from zkd.plugins.api import AuthFailed, Disconnect, Identity, Origin
from zkd.plugins.auth import AuthRegistry
from zkd.server.admin.web.commands import NOT_SERVING
from zkd.tree import acl as acls

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.config.kinds import Network

ROOT: Final = "/"
WORLD: Final = "world"
UNPROVED: Final = (
    "Not authorized: `Authorization: {scheme}` proves no identity here, so world:anyone in the "
    "ACL of / gives its users no access. Name them in that ACL, or see the key "
    "admin.weak.schemes."
)
LOGINS_MAX: Final = 16
"""How many logins run at a time."""


class Denied(Exception):
    """`status`: 401, 403, or 503 if nobody could tell in time. The text is Apache ZooKeeper's."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


class Access:
    """The schemes of this process; the plugins are imported when somebody first shows who he is.
    For any thread: importing and `authenticate` may block."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._lock = threading.Lock()
        self._plugins: loader.PluginSet | None = None
        self._registry: AuthRegistry | None = None
        self.threads = ThreadPoolExecutor(LOGINS_MAX, thread_name_prefix="login")
        """For `identities`: logins that never end must not take the threads of other requests."""

    def plugins(self) -> loader.PluginSet:
        """The schemes and audit sinks, imported at the first call. Raises OperatorError."""
        with self._lock:
            if self._plugins is None:
                self._plugins = loader.load(self._config.raw, "web")
            return self._plugins

    def registry(self) -> AuthRegistry:
        """Also for whoever compares identities with ACLs. Raises OperatorError."""
        plugins = self.plugins()
        with self._lock:
            if self._registry is None:
                self._registry = AuthRegistry(plugins, self._config.raw)
            return self._registry

    def described(self, identities: Sequence[Identity]) -> Described:
        """What the log and the audit log say of these identities."""
        registry = self.registry()
        with self._lock:  # a registry is for one thread at a time
            return Described.of(registry, identities)

    def names(self, identities: Sequence[Identity]) -> list[tuple[str, str]]:
        """The scheme and the user's name of each identity, without secrets."""
        registry = self.registry()
        with self._lock:
            return [
                (scheme, registry.user_name(scheme, id_) or registry.redact(scheme, id_))
                for scheme, id_ in identities
            ]

    def of_connection(self, origin: Origin) -> tuple[Identity, ...]:
        """The identities that a client from this origin has without a login."""
        registry = self.registry()
        with self._lock:
            return registry.on_connect(origin)

    def identities(self, header: str | None, origin: Origin) -> tuple[Identity, ...]:
        """Who sends this Authorization header. Raises Denied."""
        if header is None:
            raise Denied(401, "Auth info is missing for the command")
        scheme, _, data = header.partition(" ")
        if " " in data:
            raise Denied(401, "Not authenticated")
        try:
            found = self.registry().authenticate(scheme, data.encode(), origin)
        except (AuthFailed, Disconnect):
            found = ()
        if not found:
            raise Denied(401, "Not authenticated")
        return found

    def allows(self, acl: bytes | None, perms: int, identities: Sequence[Identity]) -> bool:
        """Whether an ACL grants all of `perms`."""
        if self._config.skip_acl:
            return True
        registry, who = self.registry(), tuple(identities)
        bits = (1 << bit for bit in range(perms.bit_length()) if perms >> bit & 1)
        with self._lock:  # a registry is for one thread at a time
            return all(acls.check(acl, bit, who, registry) for bit in bits)

    def admits(self, acl: bytes | None, perms: int, identities: Sequence[Identity]) -> bool:
        """Whether an ACL grants all of `perms` to a caller who must have proved an identity."""
        weak = weak_schemes(self._config)
        if self._config.skip_acl or any(scheme not in weak for scheme, _ in identities):
            return self.allows(acl, perms, identities)
        return self.allows_by_name(acl, perms, identities)

    def allows_by_name(self, acl: bytes | None, perms: int, identities: Sequence[Identity]) -> bool:
        """Whether an ACL grants all of `perms` without its entries of the scheme `world`."""
        named = [entry for entry in acls.parse(acl) if entry[1] != WORLD]
        return bool(named) and self.allows(acls.encode(named), perms, identities)

    def demand(
        self, answers: Iterable[Mapping[str, Any]], perms: int, identities: Sequence[Identity]
    ) -> None:
        """Raise Denied unless the root's ACL, which one of the front-ends' answers to `question`
        has, grants `perms`."""
        for answer in answers:
            if ROOT in answer.get("acls", {}):
                acl = answer["acls"][ROOT]
                if self.admits(acl, perms, identities):
                    return
                if self.allows(acl, perms, identities):
                    raise Denied(403, UNPROVED.format(scheme=identities[0][0]))
                raise Denied(403, "Not authorized")
        raise Denied(503, NOT_SERVING)


ALL: Final = Perm.ALL
READ: Final = Perm.READ
QUESTION: Final[dict[str, Any]] = {"parts": [], "acls": [ROOT]}
"""What to ask the front-ends for `demand`."""


def client_address(remote: str, forwarded: str | None, trusted: Sequence[Network]) -> str:
    """Whose request it is: behind trusted proxies the last address of X-Forwarded-For that is not
    a trusted proxy itself, otherwise whoever has connected. Never what a stranger has written."""
    address = remote
    chain = [part.strip() for part in forwarded.split(",")] if forwarded else []
    while chain and _within(address, trusted):
        before = chain.pop()
        if _parsed(before) is None:
            break
        address = before
    return address


def _parsed(text: str) -> Any:
    try:
        parsed = ip_address(text.partition("%")[0])
    except ValueError:
        return None
    return getattr(parsed, "ipv4_mapped", None) or parsed


def _within(text: str, networks: Sequence[Network]) -> bool:
    address = _parsed(text)
    return address is not None and any(address in network for network in networks)
