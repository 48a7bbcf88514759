"""The user of one request to the console's API, and what ACLs allow this user."""

from __future__ import annotations

from typing import TYPE_CHECKING

from zkd.audit.sinks import PERMISSIONS
from zkd.config.logins import UNPROVED, callers_show_certificates, clients_are_known, weak_schemes
from zkd.jute.protocol import Perm
from zkd.plugins.api import Identity, Origin
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.web.access import Access

if TYPE_CHECKING:
    from zkd.config import Config


def login_required(config: Config) -> bool:
    """Whether the console shows nothing without a sign-in."""
    return config.admin_reading_auth or config.enforce_auth_enabled or clients_are_known(config)


def unproved_schemes(config: Config) -> frozenset[str]:
    """The schemes for whose users `world:anyone` does not count. By default they include `ip` and
    `digest` wherever `enforce.auth.schemes` would not admit a client with them."""
    weak = weak_schemes(config)
    is_default = config.admin_weak_schemes is None and not callers_show_certificates(config)
    if config.enforce_auth_enabled and is_default:
        return weak | (UNPROVED - set(config.enforce_auth_schemes))
    return weak


def letters(perms: int) -> str:
    """Permission bits as letters of `cdrwa`."""
    return "".join(letter for bit, letter in PERMISSIONS if perms & bit)


class Caller:
    """One request's user. Its methods may block, because they ask auth plugins."""

    def __init__(
        self,
        config: Config,
        access: Access,
        origin: Origin,
        signed: tuple[Identity, ...] = (),
        expires_ms: int | None = None,
    ) -> None:
        """`signed`: the identities of the sign-in or of the Authorization header."""
        self.signed = signed
        self.expires_ms = expires_ms
        self.identities = tuple(dict.fromkeys((*access.of_connection(origin), *signed)))
        self._config = config
        self._access = access
        weak = unproved_schemes(config)
        self._is_proved = any(scheme not in weak for scheme, _ in signed)
        self._known: dict[tuple[bytes | None, int], bool] = {}

    def may(self, acl: bytes | None, perms: int) -> bool:
        """Whether an ACL grants all of `perms`. For anything but READ the caller must be signed
        in, and for READ too if the server asks for a login."""
        key = acl, perms
        if key not in self._known:
            self._known[key] = self._may(acl, perms)
        return self._known[key]

    def may_by_name(self, acl: bytes | None, perms: int) -> bool:
        """As `may`, but `world:anyone` does not count."""
        return self.may(acl, perms) and self._access.allows_by_name(acl, perms, self.identities)

    def _may(self, acl: bytes | None, perms: int) -> bool:
        if self._is_proved or (perms == Perm.READ and not login_required(self._config)):
            return self._access.allows(acl, perms, self.identities)
        if not self.signed:
            return False
        return self._access.allows_by_name(acl, perms, self.identities)

    def demand(self, acl: bytes | None, perms: int, path: str) -> None:
        """Raise ApiError unless the ACL of the znode at `path` grants all of `perms`."""
        if self.may(acl, perms):
            return
        text = f"This needs the permissions `{letters(perms)}` in the ACL of {path}."
        if not self.signed:
            text += " Sign in as a user who has them."
        elif not self._is_proved and self._access.allows(acl, perms, self.identities):
            text += (
                f" The scheme {self.signed[0][0]} proves no identity here, so world:anyone does"
                " not count: see the key admin.weak.schemes."
            )
        raise ApiError("no_auth", text)
