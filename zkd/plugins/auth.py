"""The authentication schemes of one process: identifying clients and matching ACL entries.

Three schemes are built in: `world` matches everyone, `auth` stands for the connection's own
identities, and `super` bypasses ACLs. All others come from auth plugins. Calls made during an ACL
check must be fast:

- A built-in plugin is called directly. A call that takes over 50 ms is logged, but its result is
  used, because the process may have been paused or the client may have sent a very large ID.
- A third-party plugin is called in a helper thread, which is abandoned after 50 ms. Its results are
  cached, as the plugin contract allows (zkd/plugins/api.py).

Most providers can list the ACL IDs that match an identity (`acl_ids`). Checking an ACL then costs
one lookup per entry, however many identities the client has. For other providers, `matches` is
called for each identity and entry. A provider that overrides `matches_path` is asked only by
`matches_at`, whose cached results include the path and the permission.

A call that raises an exception or returns the wrong type means "no". For an abandoned call, or an
uncached call to a suspended provider, the registry raises `Undecided`. All these cases are logged
and counted. (`org.apache.zookeeper.server.auth.ProviderRegistry`;
docs/development/client-protocol.md 11.)

The methods of this module are for one thread at a time. The calls that may block are in logins.py.
"""

from __future__ import annotations

import logging
import time
from collections import deque
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from zkd.plugins.api import AuthProvider, Config, Identity, Origin
from zkd.plugins.guard import Late, Limited, PluginFaults, Provenance
from zkd.plugins.loader import Loaded, PluginSet, required_auth
from zkd.plugins.logins import SASL as SASL
from zkd.plugins.logins import LoginCalls, as_identities
from zkd.tree.acl import UNDECIDED
from zkd.tree.errors import Undecided

PURE_LIMIT_S: Final = 0.05
"""The time limit of pure methods such as `is_valid` and `matches`."""
FIRST_LIMIT_S: Final = 1.0
"""The time limit of calls that are made only once, at process startup."""

LATE_MAX: Final = 3
"""The number of timeouts within OFF_S that suspends a provider."""

OFF_S: Final = 60.0
"""How long a provider is suspended. A paused machine must not lose a scheme forever."""

KEPT_MAX: Final = 65_536
"""The maximum number of cached results per provider. When it is exceeded, the cache is cleared."""

CLIENTS_MAX: Final = 1024
CLIENTS_CHARS_MAX: Final = 4 << 20
"""Matching ACL entries are cached for up to CLIENTS_MAX clients, whose identities may total
CLIENTS_CHARS_MAX characters.
"""

KEPT_CHARS_MAX: Final = 1024
"""Calls with longer arguments are not cached, because anyone can send an ACL with a long ID."""

BUILT_IN: Final = frozenset({"world", "auth", "super", UNDECIDED})


class _Slot:
    """One provider with its time limits and result cache."""

    def __init__(self, loaded: Loaded[AuthProvider], faults: PluginFaults, limit_s: float) -> None:
        self.source: Provenance = loaded.source
        self.provider = loaded.item
        self.scheme = loaded.item.scheme
        self._late_at: deque[float] = deque(maxlen=LATE_MAX)
        self._off_until = 0.0
        self._faults = faults
        self._limit_s = limit_s
        self._direct = loaded.source.shipped
        self._helper = Limited(self.scheme)
        self.has_groups = type(self.provider).is_group is not AuthProvider.is_group
        self._kept: dict[tuple[str, ...], Any] = {}
        self._lists = _lists_ids(self.provider)
        self.by_path = _decides_by_path(self.provider)
        self._authenticated: bool | None = None
        with suppress(Undecided):
            self.is_authenticated()

    def is_authenticated(self) -> bool:
        """Return the provider's attribute, which is cached after the first successful read."""
        if self._authenticated is None:
            self._authenticated = bool(self._ask(
                "is_authenticated", None, lambda: self.provider.is_authenticated, bool, False,
                limit_s=max(self._limit_s, FIRST_LIMIT_S),
            ))  # fmt: skip
        return self._authenticated

    @property
    def off(self) -> bool:
        """Return whether the provider is suspended."""
        if self._off_until and time.monotonic() >= self._off_until:
            stuck = self._helper.left >= LATE_MAX
            self._off_until = time.monotonic() + OFF_S if stuck else 0.0
        return self._off_until > 0

    def ask[T](
        self, what: str, call: Callable[[Any], Any], argument: str, kind: type[T], no: T
    ) -> T:
        """Call a pure method with one argument; return `no` if it fails. Raises Undecided."""
        return self._ask(what, (what, argument), lambda: call(argument), kind, no)

    def matches(self, identity_id: str, acl_id: str) -> bool:
        key = ("matches", identity_id, acl_id)
        return self._ask(
            "matches", key, lambda: self.provider.matches(identity_id, acl_id), bool, False
        )

    def matches_path(self, own_id: str, acl_id: str, path: str, perm: int) -> bool:
        key = ("matches_path", own_id, acl_id, path, str(perm))
        call = self.provider.matches_path
        return self._ask("matches_path", key, lambda: call(own_id, acl_id, path, perm), bool, False)

    def matches_any(self, own_ids: Sequence[str], acl_ids: Sequence[str]) -> bool:
        """Return whether `matches` is true for any pair.

        The calls to a built-in provider are timed together.
        """
        if not self._direct:
            return any(self.matches(own, wanted) for own in own_ids for wanted in acl_ids)
        matches = self.provider.matches

        def first() -> Any:
            for own in own_ids:
                for wanted in acl_ids:
                    if (answer := matches(own, wanted)) is not False:
                        return answer
            return False

        return self._ask("matches", None, first, bool, False)

    def acl_ids(self, own_id: str) -> Sequence[str] | None:
        """Return the ACL IDs that match an identity, or None if `matches` must be called."""
        if not self._lists:
            return None
        answer = self.ask("acl_ids", self.provider.acl_ids, own_id, object, None)
        if answer is None or _are_strings(answer):
            return answer  # type: ignore[return-value]
        self._faults.report(
            self.source, "rubbish", "returned something other than IDs from acl_ids"
        )
        return None

    def on_connect(self, origin: Origin) -> object:
        """Call the provider's `on_connect`. The result is not cached, as origins rarely repeat."""
        return self._ask("on_connect", None, lambda: self.provider.on_connect(origin), object, ())

    def _ask[T](
        self,
        what: str,
        key: tuple[str, ...] | None,
        call: Callable[[], Any],
        kind: type[T],
        no: T,
        limit_s: float = 0.0,
    ) -> T:
        kept = self._kept
        if key is not None and key in kept:
            return kept[key]  # type: ignore[no-any-return]
        if self.off:
            raise Undecided
        try:
            if self._direct:
                answer = self._measured(what, call)
            else:
                answer = self._helper.run(call, limit_s or self._limit_s)
        except Late as late:
            self._count_late(what, late)
            raise Undecided from None
        except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
            self._faults.report(self.source, "raised", f"raised an exception in {what}", error)
            return no
        if not isinstance(answer, kind):
            self._faults.report(
                self.source, "rubbish", f"returned {type(answer).__name__} from {what}"
            )
            return no
        if key is not None and not self._direct and sum(map(len, key)) <= KEPT_CHARS_MAX:
            if len(kept) >= KEPT_MAX:
                kept.clear()
            kept[key] = answer
        return answer

    def _measured(self, what: str, call: Callable[[], Any]) -> Any:
        begin = time.perf_counter()
        answer = call()
        took = time.perf_counter() - begin
        if took > self._limit_s:
            text = f"took {took:.3f} s in {what}; its result was used"
            self._faults.report(self.source, "late", text, level=logging.WARNING)
        return answer

    def _count_late(self, what: str, late: Late) -> None:
        now = time.monotonic()
        self._late_at.append(now)
        self._faults.report(self.source, "late", f"{late} in {what}; the client must retry")
        often = len(self._late_at) == LATE_MAX and now - self._late_at[0] < OFF_S
        if often or self._helper.left >= LATE_MAX:
            self._late_at.clear()
            self._off_until = now + OFF_S
            self._faults.report(
                self.source,
                "off",
                f"timed out {LATE_MAX} times and is suspended for a minute; until then, requests "
                f"that need an uncached result for scheme {self.scheme} fail with OPERATIONTIMEOUT",
            )


class _Meant(NamedTuple):
    """The ACL entries that are known to match one client."""

    entries: frozenset[Identity]
    """The scheme and ID of each entry that the providers have listed."""
    asked: dict[str, list[str]]
    """The client's IDs for which `matches` must be called, by scheme."""


class AuthRegistry(LoginCalls):
    """The registry of active schemes, used by the front-ends and the peer.

    `plugins` comes from `zkd.plugins.loader.load`. If two plugins provide the same scheme, the
    registry prefers the configured plugin (`authProvider.X=plugin:NAME`), then the built-in plugin,
    then the first by name. The other plugin is refused and logged.
    """

    def __init__(
        self, plugins: PluginSet, config: Config | None = None, *, limit_s: float = PURE_LIMIT_S
    ) -> None:
        super().__init__(plugins.faults, config)
        self._slots: dict[str, _Slot] = {}
        named = required_auth(config or {})
        for loaded in sorted(plugins.auth, key=lambda entry: entry.source.plugin not in named):
            self._add(loaded, limit_s)
        self._connecting = [
            slot
            for slot in self._slots.values()
            if type(slot.provider).on_connect is not AuthProvider.on_connect
        ]
        self.path_schemes = frozenset(name for name, slot in self._slots.items() if slot.by_path)
        """The schemes whose providers override `matches_path`."""
        self._clients: dict[tuple[Identity, ...], _Meant] = {}
        self._clients_chars = 0

    def _add(self, loaded: Loaded[AuthProvider], limit_s: float) -> None:
        scheme = loaded.item.scheme
        if scheme in BUILT_IN:
            self._faults.report(loaded.source, "hook", f"is not allowed to provide scheme {scheme}")
        elif scheme in self._slots:
            other = self._slots[scheme].source
            self._faults.report(
                loaded.source, "hook", f"is not used for scheme {scheme}: {other} provides it"
            )
        else:
            self._slots[scheme] = _Slot(loaded, self._faults, limit_s)
            self._activate(loaded)

    @property
    def schemes(self) -> tuple[str, ...]:
        """Return the schemes that plugins provide, without `world`, `auth` and `super`."""
        return tuple(self._slots)

    def knows(self, scheme: str) -> bool:
        """Return whether a plugin provides the scheme."""
        return scheme in self._slots

    def is_valid(self, scheme: str, acl_id: str) -> bool:
        """Return whether an ACL may contain `scheme:acl_id`. `auth` is expanded beforehand."""
        slot = self._slots.get(scheme)
        if slot is None:
            return scheme == "world" and acl_id == "anyone"
        return slot.ask("is_valid", slot.provider.is_valid, acl_id, bool, False)

    def matches(self, identities: Sequence[Identity], scheme: str, acl_id: str) -> bool:
        """Return whether the ACL entry matches any of the connection's identities."""
        return self.matches_any(tuple(identities), ((scheme, acl_id),))

    def matches_any(self, identities: tuple[Identity, ...], wanted: Collection[Identity]) -> bool:
        """Return whether any (scheme, ID) entry in `wanted` matches any of the identities.

        Entries of `path_schemes` never match here. Raises Undecided if the outcome depends on a
        call that gave no result.
        """
        meant = self._clients.get(identities) or self._meant(identities)
        if not meant.entries.isdisjoint(wanted):
            return True
        undecided = False
        for scheme, own_ids in meant.asked.items():
            acl_ids = [acl_id for entry_scheme, acl_id in wanted if entry_scheme == scheme]
            try:
                if acl_ids and self._slots[scheme].matches_any(own_ids, acl_ids):
                    return True
            except Undecided:
                undecided = True
        if undecided:
            raise Undecided
        return False

    def matches_at(self, identity: Identity, acl_id: str, path: str, perm: int) -> bool:
        """Return the result of `matches_path` for an identity of one of `path_schemes`."""
        return self._slots[identity[0]].matches_path(identity[1], acl_id, path, perm)

    def _meant(self, identities: tuple[Identity, ...]) -> _Meant:
        """Determine which ACL entries match a client with these identities."""
        entries = {("world", "anyone")}
        asked: dict[str, list[str]] = {}
        whole = True
        for scheme, own_id in identities:
            slot = self._slots.get(scheme)
            if slot is None or slot.by_path:
                continue
            try:
                acl_ids = slot.acl_ids(own_id)
            except Undecided:
                acl_ids, whole = None, False
            if acl_ids is None:
                asked.setdefault(scheme, []).append(own_id)
            else:
                entries.update((scheme, acl_id) for acl_id in acl_ids)
        meant = _Meant(frozenset(entries), asked)
        if whole:
            if len(self._clients) >= CLIENTS_MAX or self._clients_chars > CLIENTS_CHARS_MAX:
                self._clients.clear()
                self._clients_chars = 0
            self._clients_chars += sum(len(scheme) + len(own_id) for scheme, own_id in identities)
            self._clients[identities] = meant
        return meant

    def is_authenticated(self, scheme: str) -> bool:
        """Return whether `auth:` in an ACL includes identities of this scheme."""
        slot = self._slots.get(scheme)
        return slot is not None and slot.is_authenticated()

    def on_connect(self, origin: Origin) -> tuple[Identity, ...]:
        """Return the identities of a new connection.

        A provider that times out or is suspended contributes the identity `undecided:SCHEME`.
        """
        identities: list[Identity] = []
        for slot in self._connecting:
            try:
                answer = slot.on_connect(origin)
            except Undecided:
                answer = [(UNDECIDED, slot.scheme)]
            checked = as_identities(answer)
            if checked is None:
                text = "returned something other than identities from on_connect"
                self._faults.report(slot.source, "rubbish", text)
            else:
                identities += checked
        return tuple(identities)

    def asks_on_connect(self) -> bool:
        """Return whether `on_connect` would call all its providers, that is, none is suspended."""
        return not any(slot.off for slot in self._connecting)

    def is_group(self, scheme: str, identity_id: str) -> bool:
        """Return whether an identity is a group. Raises Undecided.

        If the provider fails, the identity counts as a group, so that `auth:` does not copy it.
        """
        slot = self._slots.get(scheme)
        if slot is None or not slot.has_groups:
            return False
        return slot.ask("is_group", slot.provider.is_group, identity_id, bool, True)

    def without_groups(self, identities: Sequence[Identity]) -> list[Identity]:
        """Return the identities that are not known to be groups."""
        kept = []
        for scheme, own_id in identities:
            with suppress(Undecided):
                if self.is_group(scheme, own_id):
                    continue
            kept.append((scheme, own_id))
        return kept

    def user_name(self, scheme: str, identity_id: str) -> str | None:
        """Return the name that whoAmI and the audit log show, or None for an unknown scheme."""
        slot = self._slots.get(scheme)
        if slot is None:
            return None
        try:
            return slot.ask("user_name", slot.provider.user_name, identity_id, str, "")
        except Undecided:
            return ""

    def users(self, identities: Sequence[Identity]) -> str | None:
        """Return the comma-separated user names for an audit entry, or None if there are none."""
        names = (self.user_name(*identity) for identity in self.without_groups(identities))
        return ",".join(name for name in names if name and name.strip()) or None

    def redact(self, scheme: str, acl_id: str) -> str:
        """Return an ACL ID without its secret, or `x` if the provider gives no result."""
        slot = self._slots.get(scheme)
        if slot is None:
            return acl_id
        try:
            return slot.ask("redact", slot.provider.redact, acl_id, str, "x")
        except Undecided:
            return "x"


def _decides_by_path(provider: AuthProvider) -> bool:
    """Return whether the provider's class or the provider itself overrides `matches_path`."""
    return getattr(provider.matches_path, "__func__", None) is not AuthProvider.matches_path


def _lists_ids(provider: AuthProvider) -> bool:
    """Return whether `acl_ids` is consistent with `matches`.

    It is not if a class overrides `matches` but inherits `acl_ids`.
    """
    if "matches" in getattr(provider, "__dict__", ()):
        return False
    for kind in type(provider).__mro__:
        if "acl_ids" in vars(kind):
            return True
        if "matches" in vars(kind):
            return False
    return False


def _are_strings(answer: object) -> bool:
    return isinstance(answer, (list, tuple)) and all(isinstance(one, str) for one in answer)
