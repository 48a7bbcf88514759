"""The meaning of each result code (RFC 4511, appendix A). Nothing here does I/O.

| outcome | type | effect |
|---|---|---|
| the credential is rejected | `Refusal` | AuthFailed or Expired |
| this server cannot say | `Unavailable`, `ServerDown` | the next server, then the grace |
| a setting is wrong | `WrongSettings` | likewise, but groups that are not confirmed are lost |
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from zkd.plugins.api import Unavailable
from zkd_auth_ldap.errors import ServerDown, ServiceRejected, WrongSettings

USER_BIND: Final = "the user's bind"
SERVICE_BIND: Final = "the service account's bind"

SIZE_LIMIT: Final = 4
ADMIN_LIMIT: Final = 11
NO_SUCH_OBJECT: Final = 32
INVALID_DN: Final = 34
UNWILLING: Final = 53


@dataclass(frozen=True)
class Refusal:
    """The reason why a credential is rejected.

    - `repeatable`: whether another attempt neither counts as a failure nor clears the failures.
    - `doubtful`: whether the result may concern the server instead of the account.
    """

    reason: str
    repeatable: bool = False
    doubtful: bool = False


WRONG: Final = Refusal("the directory rejects the user name or the password")
NOT_FOUND: Final = Refusal(WRONG.reason, repeatable=True)
BASE_NOT_FOUND: Final = Refusal(WRONG.reason, repeatable=True, doubtful=True)
"""The account was deleted together with its base, or the server is an empty replica."""
NAMELESS: Final = Refusal("the account has no single, valid value of user.attribute")
MUST_CHANGE: Final = Refusal("the password must be changed first")
IN_GRACE: Final = Refusal("the password has expired, and rechecks would use up its grace logins")
_EXPIRED: Final = Refusal("the password has expired")
"""The overlay ppolicy clears the failures for a right password before it checks the expiry."""
_LOCKED: Final = Refusal(WRONG.reason, repeatable=True)
"""A directory reports a lock for any password, so the reason must not reveal the account."""

_POLICY_ERRORS: Final = {0: _EXPIRED, 1: _LOCKED, 2: MUST_CHANGE}
"""By the error in the password policy control (draft-behera-ldap-password-policy)."""
_SUBCODES: Final = {
    "530": Refusal("the account may not log in at this time", repeatable=True),
    "531": Refusal("the account may not log in from this machine", repeatable=True),
    "532": Refusal(_EXPIRED.reason, repeatable=True),
    "533": Refusal("the account is disabled", repeatable=True),
    "701": Refusal("the account has expired", repeatable=True),
    "773": Refusal(MUST_CHANGE.reason, repeatable=True),
    "775": _LOCKED,
}
"""By the number behind `data` in Active Directory's message. 525 and 52e are `WRONG`."""

_DOWN: Final = (51, 52)
"""busy and unavailable."""
_NEEDS_TLS: Final = (8, 13)
"""strongerAuthRequired and confidentialityRequired."""
_BAD_CREDENTIAL: Final = (NO_SUCH_OBJECT, INVALID_DN, 48, 49)
"""Also inappropriateAuthentication and invalidCredentials."""
_DECLINED: Final = (19, 50, UNWILLING)
"""Also constraintViolation and insufficientAccessRights. Some directories mean a barred account."""
_BAD_SEARCH: Final = (-7, 1, SIZE_LIMIT, 10, ADMIN_LIMIT, 17, 18, 21, NO_SUCH_OBJECT, 34, 48, 50)
"""A bad filter, a missing bind, a limit, a referral, or a base that is absent or closed."""


@dataclass(frozen=True)
class Result:
    """The result of a request. libldap's own codes are negative.

    `message` is the server's text. It could repeat the request, so it is never shown.
    """

    code: int = 0
    name: str = ""
    message: str = ""
    policy_error: int | None = None
    used_grace: bool = False


def meaning(request: str, result: Result) -> Refusal | Unavailable | None:
    """Return the outcome of a request, or None for success.

    `request` is USER_BIND, SERVICE_BIND, or the setting that names the base of a search.
    """
    code, is_bind = result.code, request in (USER_BIND, SERVICE_BIND)
    failed = f"{request if is_bind else f'the search at {request}'} failed ({result.name})"
    refusal = _refusal(result) if is_bind else None
    if refusal is not None and request == USER_BIND:
        return refusal
    if refusal is not None and not refusal.doubtful:
        why = "" if refusal in (WRONG, _LOCKED) else f" ({refusal.reason})"
        mend = "check service.dn, its password and its lock"
        return ServiceRejected(f"the service account is rejected{why}; {mend}")
    if code in _NEEDS_TLS:
        return WrongSettings(f"{failed}; use ldaps:// in url, or set tls=starttls")
    if code in _BAD_SEARCH and not is_bind:
        mend = f"check {request}, the filter, and the rights and limits of the searching account"
        return WrongSettings(f"{failed}; {mend}")
    if code < 0 or code in _DOWN:
        return ServerDown(failed)
    return Unavailable(failed) if code else None


def check(request: str, result: Result) -> None:
    """Raise Unavailable unless a search, or the service account's bind, has succeeded."""
    if isinstance(error := meaning(request, result), Unavailable):
        raise error


def _refusal(result: Result) -> Refusal | None:
    if result.policy_error in _POLICY_ERRORS:  # a bind that must change its password succeeds
        return _POLICY_ERRORS[result.policy_error]
    if result.code in _BAD_CREDENTIAL:
        subcode = re.search(r"\bdata ([0-9a-f]{3})\b", result.message)
        return _SUBCODES.get(subcode[1], WRONG) if subcode else WRONG
    if result.code in _DECLINED:
        return Refusal(f"{USER_BIND} failed ({result.name})", repeatable=True, doubtful=True)
    return None
