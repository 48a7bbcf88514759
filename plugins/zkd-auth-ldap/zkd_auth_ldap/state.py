"""The state of an account, and the rule for when a password is sent again. No I/O.

A successful bind clears the directory's count of failures and can use a grace login. A failed bind
counts toward a lock. Therefore rechecks and retries bind only if the state suggests another answer.
The state does not show everything, so a new login binds unless its password has been replaced.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from zkd_auth_ldap.names import Account, Attributes, texts, values
from zkd_auth_ldap.results import WRONG, Refusal

_COMPUTED: Final = "msDS-User-Account-Control-Computed"
_STAMPS: Final = ("entryUUID", "pwdChangedTime", "objectGUID", "pwdLastSet")
_POLICY_MARKS: Final = ("pwdChangedTime", "pwdFailureTime", "pwdAccountLockedTime")
"""Each shows that the overlay ppolicy is active. The overlay stamps every change of a password."""
ATTRIBUTES: Final = (
    *dict.fromkeys(_STAMPS + _POLICY_MARKS),
    *("entryCSN", "pwdReset", "pwdStartTime", "pwdEndTime", "pwdAccountTmpLockoutEnd"),
    *("userAccountControl", _COMPUTED, "accountExpires"),
)
_OLD_PASSWORD_S: Final = (10 * 60, 65 * 60)
"""A domain accepts the previous password for 5 or 60 minutes, and clocks may differ by 5."""
_STAMP_STEP_S: Final = (2,)
"""pwdChangedTime has whole seconds, so it can hide a second change."""
_TIMED_LOCK: Final = "pwdAccountLockedTime"
"""The attribute stays when the lock ends. A bind during the lock is not counted."""
_RESET: Final = "pwdReset"
"""The attribute has no effect unless the policy has pwdMustChange."""


@dataclass(frozen=True)
class State:
    """What the service account sees of an account before a bind.

    - `password`: changes with the password, and if the entry is replaced.
    - `age`: grows at the times after a change at which an accepted password may become wrong.
    - `bars`: the attributes that may forbid a login.
    - `tracked`: whether the directory shows every change of the password and of the bars.
    - `paused`: whether the directory rejects all passwords for a moment (pwdMinDelay).
    """

    password: tuple[bytes, ...] = ()
    age: int = 0
    bars: frozenset[str] = frozenset()
    tracked: bool = False
    paused: bool = False

    @property
    def is_barred(self) -> bool:
        """Whether a bar can make the directory reject the right password as a wrong one."""
        return bool(self.bars - {_RESET})


@dataclass(frozen=True)
class Answer:
    """The directory's answer for a credential.

    - `outcome`: the account, or the reason for the rejection.
    - `state`: the state before the latest bind.
    - `proven`: `State.password` when the password was last accepted; see `rejection`.
    - `bound`: whether the password was sent for this answer.
    - `fault`: the wrong setting because of which the account's groups are missing, or "".
    """

    outcome: Account | Refusal
    dn: str = ""
    state: State = State()
    proven: tuple[bytes, ...] | None = None
    bound: bool = True
    fault: str = ""

    @property
    def can_wait(self) -> bool:
        """Whether the lookup can be repeated without an effect on the account."""
        return self.state.tracked or (isinstance(self.outcome, Refusal) and self.outcome.repeatable)

    @property
    def is_replaced(self) -> bool:
        """Whether the password was accepted before a change, and was found wrong after it."""
        has_changed = self.proven not in (None, self.state.password)
        return has_changed and self.outcome == WRONG and not self.state.is_barred


def rejection(refusal: Refusal, dn: str, now: State, last: Answer | None) -> Answer:
    """Return the answer for a failed bind. A failure without a visible cause voids `proven`."""
    proven = last.proven if last else None
    is_unexplained = refusal == WRONG and not now.is_barred and proven == now.password
    return Answer(refusal, dn, now, None if is_unexplained else proven)


def must_bind(last: Answer, now: State, *, is_new: bool) -> bool:
    """Return whether the password is sent again. `is_new` is false for rechecks and retries."""
    then = last.state
    if not now.tracked or now.password != then.password or (is_new and not last.is_replaced):
        return True
    if isinstance(last.outcome, Account):
        return now.age != then.age or bool(now.bars - (then.bars & {_RESET}))
    if _TIMED_LOCK in now.bars:
        return last.proven == now.password
    return bool(then.bars - now.bars) or (last.outcome.repeatable and not now.is_barred)


def read_state(attributes: Attributes, now: float) -> State:
    """Return the state of an entry of OpenLDAP or Active Directory at the Unix time `now`."""

    def has(*names: str) -> bool:
        return all(values(attributes, name) for name in names)

    def number(name: str) -> int:
        text = "".join(texts(attributes, name)[:1])
        return int(text) if text.isdecimal() else 0

    def moment(name: str) -> float:
        """Return a GeneralizedTime as Unix time. NaN, for none, fails every comparison."""
        try:
            text = "".join(texts(attributes, name))[:14]
            return datetime.strptime(text, "%Y%m%d%H%M%S").replace(tzinfo=UTC).timestamp()
        except ValueError:
            return math.nan

    def file_time(name: str) -> float:
        return number(name) / 1e7 - 11_644_473_600 if number(name) else math.nan

    bars = {
        _TIMED_LOCK: has(_TIMED_LOCK),
        _RESET: "TRUE" in texts(attributes, _RESET),
        "pwdStartTime": has("pwdStartTime") and not moment("pwdStartTime") <= now,
        "pwdEndTime": has("pwdEndTime") and not moment("pwdEndTime") > now,
        "userAccountControl": number("userAccountControl") & 0x2,  # disabled
        _COMPUTED: number(_COMPUTED) & 0x800010,  # the password has expired; locked
        "accountExpires": file_time("accountExpires") <= now,
    }
    steps = [file_time("pwdLastSet") + one for one in _OLD_PASSWORD_S]
    steps += [moment("pwdChangedTime") + one for one in _STAMP_STEP_S]
    # Other directories have pwdChangedTime too, but disable accounts by attributes of their own.
    is_openldap = has("entryCSN") and any(map(has, _POLICY_MARKS))
    return State(
        password=tuple(b"".join(values(attributes, name)) for name in _STAMPS),
        age=sum(step <= now for step in steps),
        bars=frozenset(name for name, holds in bars.items() if holds),
        tracked=is_openldap or has("pwdLastSet", "userAccountControl", _COMPUTED),
        paused=moment("pwdAccountTmpLockoutEnd") + 1 > now,
    )
