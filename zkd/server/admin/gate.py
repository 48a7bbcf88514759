"""Authorization of requests on the HTTP ports. Pure.

Every route declares a `Need`, and `admit` compares it with the `Requester`. A route that shows
znodes also asks the requester about each ACL. One rule underlies both: `world:anyone` means the
clients of this server, so it counts only for a requester that the client port would accept.
A role replaces the permissions on the root that a need asks for, and never an ACL of a znode.
With `roles.required`, those permissions count for nothing: only the role and the superuser pass.

The client port shows neither the past nor other clients, so `world:anyone` opens neither. Any
client can also rewrite an open ACL, so no present ACL replaces a role for them on an open server.
whole_tree.py has the further check of the needs that concern every znode.
(`Commands.handleAuthorization`; CVE-2025-58457 was that nobody looked)

A server is restricted if clients must authenticate or `admin.reading.auth` is set, and open
otherwise. Without a role, the routes need the following:

- Health checks, the console's files, the lists of routes and the sign-in need nothing.
- The commands that show only states, such as `monitor`, need a login and READ on the root only with
  `admin.reading.auth`.
- Other commands and views, including resets, need a login and READ on the root on a restricted
  server, and nothing on an open one.
- Connections, watches, sessions and the configuration file are closed on an open server. A
  restricted server requires a login and READ on the root, whose ACL must name a `digest` login.
- Reading znodes follows their ACLs, and needs a login on a restricted server. Writing always needs
  a login.

A path is visible to a caller who could find it by listing children, from the root or from a subtree
that is granted to the caller. The path of a deleted znode is hidden if its parent may have been
unreadable earlier. `dump` also requires READ on each ephemeral znode.
"""

from __future__ import annotations

from collections.abc import Callable, Set
from enum import Enum, StrEnum, auto
from functools import cached_property, lru_cache
from typing import Final

from zkd.base.jute.protocol import PERM_LETTERS, Perm, letters
from zkd.config.logins import UNPROVED, client_port_accepts, login_key, login_required, proves
from zkd.config.model import Config
from zkd.tree import acl as acls
from zkd.tree.acl import NO_PATH
from zkd.tree.paths import ROOT

Identities = tuple[tuple[str, str], ...]
Grants = Callable[[bytes | None, int, Identities, str], bool]
"""Whether an ACL grants one permission to these identities for a path, as at the client port."""

UNKNOWN: Final = acls.encode([(0, "world", "anyone")])
"""Stands for an ACL that is not known. It grants nothing, so only the superuser passes."""
NAMELESS: Final = frozenset({"world", "ip"})
"""The schemes whose ACL entries name nobody. All users of a host or a proxy share an address."""
VERDICTS_MAX: Final = 4096
"""How many verdicts on ACLs one caller remembers."""
LATE: Final = "An authentication plugin timed out. Try again."
BY_LINK: Final = "To sign in as the operator, open the link in `dataDir/console.url` on the server."
STATUSES: Final = {
    "login_required": 401,
    "login_failed": 401,
    "no_auth": 403,
    "read_only": 403,
    "slow_down": 429,
    "unavailable": 503,
}


class Role(StrEnum):
    """A role. Each role includes the roles before it."""

    MONITOR = "monitor"
    BACKUP = "backup"
    ADMIN = "admin"


class Need(Enum):
    """What a route asks of its caller. "With logins" means that clients must log in, or that
    `admin.reading.auth` is true."""

    NOTHING = auto()
    """Health, descriptions, the console's files, signing in."""
    NUMBERS = auto()
    """States and numbers: a login and READ on the root, but only with `admin.reading.auth`."""
    STATUS = auto()
    """The state of the server in detail: with logins, a login and READ on the root."""
    RESET = auto()
    """Resets of statistics, and the trace mask: as STATUS, but for another role."""
    CLIENTS = auto()
    """Session IDs, users, and the paths that clients or settings name: `Requester.sees_clients`."""
    ACLS = auto()
    """With logins, a login. The route checks the ACL of each znode that it shows."""
    WRITE = auto()
    """A login and `console.write`. The route checks the ACL of each znode that it changes."""
    SNAPSHOT = auto()
    """As ALL, but for another role, and reading is enough below the root."""
    CLOSE = auto()
    """ALL and `console.write`."""
    ALL = auto()
    """A login and all permissions on every znode."""


ROLES: Final = {
    Need.NUMBERS: Role.MONITOR,
    Need.STATUS: Role.MONITOR,
    Need.CLIENTS: Role.MONITOR,
    Need.SNAPSHOT: Role.BACKUP,
    Need.RESET: Role.ADMIN,
    Need.CLOSE: Role.ADMIN,
    Need.ALL: Role.ADMIN,
}
"""The lowest role that meets a need without permissions on the root."""
CONSOLE_WRITES: Final = (Need.WRITE, Need.CLOSE)


class Denied(Exception):
    """A refused caller. `code` is a key of STATUSES. `hint` is the part of the text that explains
    why a login did not count. `lacks`: the path and the permissions that an ACL has refused."""

    def __init__(
        self, code: str, text: str, hint: str = "", lacks: tuple[str, int] | None = None
    ) -> None:
        super().__init__(f"{text} {hint}".strip())
        self.code = code
        self.status = STATUSES[code]
        self.hint = hint
        self.lacks = lacks


class Requester:
    """The caller of one request. Its methods block if `grants` or `root_acl` blocks."""

    def __init__(
        self,
        config: Config,
        grants: Grants,
        root_acl: Callable[[], bytes | None],
        signed: Identities = (),
        connection: Identities = (),
        *,
        by_path: bool = False,
    ) -> None:
        """`signed`: the identities of the login. `connection`: the identities that a client with
        the same address and certificate has without a login. `by_path`: whether a scheme of this
        server decides by path."""
        self.signed = signed
        self.identities = tuple(dict.fromkeys((*connection, *signed)))
        self.schemes = {scheme for scheme, _ in self.identities} - {acls.UNDECIDED}
        self.root_acl = root_acl
        self._config = config
        self._grants = grants
        self._decides_by_path = by_path
        self._remembered = lru_cache(VERDICTS_MAX)(self._may)
        """Only for NO_PATH: what is granted without a path is granted for every path."""

    @cached_property
    def is_proved(self) -> bool:
        """Whether `world:anyone` counts for this caller's login. A digest or an address that only
        `admin.reading.auth` distrusts is proved by an entry of the root's ACL that names it.
        Raises Denied if a late plugin might prove the caller."""
        config, schemes = self._config, self.schemes
        if not self.signed:
            return False
        if proves(config, schemes):
            return True
        is_client = config.admin_weak_schemes is None and client_port_accepts(config, schemes)
        if is_client and self._by_name(self.root_acl(), Perm.READ, ROOT):
            return True
        if acls.undecided_schemes(self.identities):
            raise Denied("unavailable", LATE)
        return False

    @cached_property
    def role(self) -> Role | None:
        """The highest role that names the caller. Like an ACL entry that names the caller, a role
        counts for every login, and proves none. An address or a certificate needs no login."""
        config = self._config
        for role, members, perms in (
            (Role.ADMIN, config.role_admin, Perm.ALL),
            (Role.BACKUP, config.role_backup, Perm.ALL),
            (Role.MONITOR, config.role_monitor, Perm.READ),
        ):
            acl = acls.encode((perms, one.scheme, one.id) for one in members)
            if self._by_name(acl, perms, ROOT):
                return role
        return None

    def has_role(self, wanted: Role | None) -> bool:
        """Whether the caller has this role or a higher one."""
        order = list(Role)
        return wanted is not None and self.role in order[order.index(wanted) :]

    def acts_as(self, role: Role) -> bool:
        """Whether the caller has this role, or is signed in as a superuser."""
        return self.has_role(role) or (bool(self.signed) and self._each(UNKNOWN, Perm.READ, ROOT))

    def sees_clients(self) -> bool:
        """Whether the caller may learn the sessions, users and addresses of clients. Where logins
        are required, READ on the root replaces the role for a login that cannot be invented."""
        if self._is_operator:
            return True
        if self._config.roles_required or not login_required(self._config):
            return False
        root = self.root_acl()
        is_known = bool(self.schemes - UNPROVED) or self.is_named_in(root)
        return is_known and self.may(root, Perm.READ, ROOT)

    @cached_property
    def _is_operator(self) -> bool:
        return self.acts_as(Role.MONITOR)

    def may(self, acl: bytes | None, perms: int, path: str) -> bool:
        """Whether an ACL grants all of `perms` in a request for `path`."""
        if self._remembered(acl, perms, NO_PATH):
            return True
        return self._decides_by_path and self._may(acl, perms, path)

    def _may(self, acl: bytes | None, perms: int, path: str) -> bool:
        if (perms == Perm.READ and not login_required(self._config)) or self.is_proved:
            return self._as_client(acl, perms, path)
        return bool(self.signed) and self._by_name(acl, perms, path)

    def _as_client(self, acl: bytes | None, perms: int, path: str) -> bool:
        return self._config.skip_acl or self._each(acl, perms, path)

    def _by_name(self, acl: bytes | None, perms: int, path: str) -> bool:
        named = [entry for entry in acls.parse(acl) if entry[1] != "world"]
        return bool(named) and self._each(acls.encode(named), perms, path)

    def _each(self, acl: bytes | None, perms: int, path: str) -> bool:
        """Different entries of the ACL may grant the different permissions."""
        bits = (bit for bit in PERM_LETTERS.values() if perms & bit)
        return all(self._grants(acl, bit, self.identities, path) for bit in bits)

    def may_read(self, *every: bytes | None, path: str) -> bool:
        """Whether each of these ACLs grants READ."""
        return all(self.may(acl, Perm.READ, path) for acl in every)

    def may_read_past(self, then: bytes | None, *later: bytes | None, path: str) -> bool:
        """Whether the caller may read a past state of a znode, which had the ACL `then`. All ACLs
        must grant READ. Without a role, `then` must also name the caller. A later ACL cannot do
        that, because anyone can add a name to an open ACL."""
        if not self.may_read(then, *later, path=path):
            return False
        if self._is_operator:
            return True
        named = [entry for entry in acls.parse(then) if entry[1] not in NAMELESS]
        return bool(named) and self._each(acls.encode(named), Perm.READ, path)

    def may_read_open_past(self) -> bool:
        """Whether the caller may read the past of a znode whose ACL did not name it."""
        return self._is_operator

    def may_read_all_past(self) -> bool:
        """Whether the caller may read the past of a znode whatever its ACLs were."""
        return self._is_operator and self.may_read_everything()

    def is_named_in(self, acl: bytes | None) -> bool:
        """Whether an entry other than `world:anyone` grants READ to the caller's login."""
        named = [entry for entry in acls.parse(acl) if entry[1] != "world"]
        is_possible = bool(named and self.signed)
        return is_possible and self._grants(acls.encode(named), Perm.READ, self.signed, NO_PATH)

    def may_read_everything(self) -> bool:
        """Whether the caller may read a znode whatever its ACL is."""
        return self.may(UNKNOWN, Perm.READ, NO_PATH)

    def demand(self, acl: bytes | None, perms: int, path: str, child: str = "") -> None:
        """Raise Denied unless the ACL of the znode at `path` grants all of `perms`. `child`: the
        path that is to be created or deleted."""
        if self.may(acl, perms, child or path):
            return
        hint = ""
        if not self.signed:
            hint = "Sign in as a user who has these permissions."
        elif not self.is_proved and self._as_client(acl, perms, child or path):
            hint = (
                f"The scheme {self.signed[0][0]} does not prove an identity here, so world:anyone "
                "does not apply. Add the user to the ACL, or see "
                f"{distrusting_key(self._config, self.schemes)}."
            )
        text = f"This requires the permissions `{letters(perms)}` in the ACL of {path}."
        raise Denied("no_auth", text, hint, (child or path, perms))


def is_open(config: Config, need: Need | None) -> bool:
    """Whether every caller meets a need, whatever the ACLs are."""
    if config.roles_required and need in ROLES:
        return False
    if need is Need.NUMBERS:
        return not config.admin_reading_auth
    if need in (Need.STATUS, Need.RESET, Need.ACLS):
        return not login_required(config)
    return need is Need.NOTHING


def admit(config: Config, need: Need | None, caller: Requester) -> None:
    """Raise Denied unless the caller meets the need. No caller meets an undeclared need."""
    if not isinstance(need, Need):
        raise Denied(
            "no_auth",
            "This route does not declare its required permissions, so the request is refused.",
        )
    if is_open(config, need):
        return
    role = ROLES.get(need)
    required = role if config.roles_required else None
    needs_login = required or login_required(config) or need in (Need.SNAPSHOT, Need.ALL)
    if needs_login and not caller.signed:
        raise Denied("login_required", "Sign in: this server requires authentication.")
    if need in CONSOLE_WRITES and not config.console_write:
        raise Denied("read_only", "The console is read-only: see console.write.")
    if need in CONSOLE_WRITES and not caller.signed:
        raise Denied("login_required", "Sign in to make changes.")
    if required:
        if caller.acts_as(required):
            return
        raise Denied("no_auth", f"This requires role.{required}.")
    if need is Need.CLIENTS:
        if caller.sees_clients():
            return
        code = "no_auth" if caller.signed else "login_required"
        raise Denied(code, "This shows other clients.", f"It requires role.monitor. {BY_LINK}")
    checks_acls = need in (Need.ACLS, Need.WRITE)
    if checks_acls and (client_port_accepts(config, caller.schemes) or caller.is_proved):
        return
    perms = Perm.ALL if need in (Need.SNAPSHOT, Need.CLOSE, Need.ALL) else Perm.READ
    try:
        caller.demand(caller.root_acl(), perms, "/")
    except Denied as denied:
        if caller.has_role(role):
            return
        if role is None or denied.code != "no_auth":
            raise
        text = f"This requires the permissions `{letters(perms)}` in the ACL of /, or role.{role}."
        raise Denied("no_auth", text, denied.hint, denied.lacks) from None


def meets(config: Config, need: Need, caller: Requester) -> bool:
    """Whether `admit` admits the caller. Raises Denied if a plugin is late."""
    try:
        admit(config, need, caller)
    except Denied as denied:
        if denied.code == "unavailable":
            raise
        return False
    return True


def distrusting_key(config: Config, schemes: Set[str]) -> str:
    """The key because of which `proves` is false for these schemes."""
    if config.admin_weak_schemes is not None:
        return "admin.weak.schemes"
    return "admin.reading.auth" if client_port_accepts(config, schemes) else login_key(config)


def useless_schemes(config: Config, connection: Set[str], in_root: Set[str]) -> frozenset[str]:
    """The schemes of UNPROVED with which a sign-in opens nothing at the admin port. `connection`:
    the schemes that the caller has without a login. `in_root`: the schemes in the ACL of `/`."""
    roles = (*config.role_monitor, *config.role_backup, *config.role_admin)
    named = {*in_root, *(one.scheme for one in roles), *(["digest"] if config.super_digest else [])}
    return frozenset(
        scheme
        for scheme in UNPROVED - named
        if not client_port_accepts(config, {scheme, *connection})
        and not proves(config, {scheme, *connection})
    )
