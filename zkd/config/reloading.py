"""Compares two versions of a configuration for a reload (SIGHUP).

Only keys marked reloadable in the table are taken; a test looks at what each does to a running
server. The others are logged, and wait for a restart.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from operator import attrgetter
from types import MappingProxyType
from typing import Any, Final

from zkd.base.errors import OperatorError
from zkd.config import keys
from zkd.config.key import KeyAction
from zkd.config.logins import check_schemes, required_schemes
from zkd.config.model import Config

PLUGIN: Final = "plugin."
RELOADABLE: Final = frozenset(key.name for key in keys.TABLE if key.reloadable)
RELOADED: Final = "reloaded"
RESTART: Final = "restart"
OUTDATED: Final = "outdated"
"""The outcomes of offering settings to a plugin that finds no error in them. A plugin is outdated
if it has not reloaded although one of its files has changed."""
_LOGINS: Final = {
    key.name: key.attribute
    for key in keys.TABLE
    if key.name.startswith(("sessionRequireClientSASLAuth", "enforce.auth."))
}
_PORTS: Final = ("clientPort", "secureClientPort", "client.port", "server.N", "ssl.")
"""The beginnings of the keys that decide who reaches a client port, and with which certificate."""
_PROVIDERS: Final = (
    *_PORTS,
    PLUGIN,
    "plugins.",
    "authProvider.",
    "sasl.",
    "java.security.",
    "SASL",
    "Digest",
)
"""The beginnings of the keys that can add a scheme."""


@dataclass(frozen=True, slots=True)
class ChangedSettings:
    """New values by attribute (all of them can be pickled), and the names of their keys."""

    keys: tuple[str, ...]
    values: Mapping[str, Any]


def differences(old: Config, new: Config) -> tuple[ChangedSettings, tuple[str, ...]]:
    """What can be put in force at once, and the keys whose change cannot."""
    changed: dict[str, Any] = {}
    names: list[str] = []
    fixed: list[str] = []
    for key in keys.TABLE:
        if not key.attribute or key.action in (KeyAction.IGNORE, KeyAction.REFUSE):
            continue
        if key.name == "dynamicConfigFile":  # the server rewrites it; the members are compared
            continue
        read = attrgetter(key.attribute)
        value = read(new)
        if value == read(old):
            continue
        if key.reloadable:
            changed[key.attribute] = dict(value) if key.is_pattern else value
            names.append(key.name)
        else:
            fixed.append(key.name)
    if (old.membership, old.my_id) != (new.membership, new.my_id):
        fixed.append("server.N")
    return ChangedSettings(tuple(names), changed), tuple(fixed)


def reloadable_now(
    old: Config, new: Config, schemes: Sequence[str]
) -> tuple[ChangedSettings, tuple[str, ...]]:
    """Like `differences`, for a server that provides `schemes` (none if that is not known yet).

    The required logins also wait for a restart if they depend on another key that does. Otherwise
    the step from SASL to certificates would open the plain port, or lock out every client. A change
    that admits more clients depends on every such key, which may be what protects the data instead.
    `new` then gets the old values. Raises OperatorError for a scheme that no restart would provide.
    """
    changed, fixed = differences(old, new)
    logins = [name for name in changed.keys if name in _LOGINS]
    if not logins:
        return changed, fixed
    pending = [name for name in fixed if not name.startswith("ssl.quorum.")]
    before, after = required_schemes(old), required_schemes(new)
    admits_more = before and not (after and after <= before)
    try:
        check_schemes(new, schemes)
    except OperatorError:
        if schemes and not any(name.startswith(_PROVIDERS) for name in pending):
            raise
    else:
        if not any(admits_more or name.startswith(_PORTS) for name in pending):
            return changed, fixed
    new.take({attribute: getattr(old, attribute) for attribute in _LOGINS.values()})
    return differences(old, new)[0], (*fixed, *logins)


def take_texts(config: Config, new: Config, names: Container[str]) -> None:
    """Update `config.raw` for these rows of the table, whose values in `new` are now in force."""

    def is_named(name: str) -> bool:
        return (key := keys.find(name)) is not None and key.name in names

    raw = {name: text for name, text in config.raw.items() if not is_named(name)}
    raw |= {name: text for name, text in new.raw.items() if is_named(name)}
    config.take({"raw": MappingProxyType(raw)})


def plugin_keys(raw: Mapping[str, str]) -> dict[str, str]:
    """The `plugin.*` keys with their values."""
    return {key: text for key, text in raw.items() if key.startswith(PLUGIN)}


def with_keys_of(plugin: str, old: Mapping[str, str], new: Mapping[str, str]) -> dict[str, str]:
    """The keys of `old`, except that the keys of one plugin are taken from `new`."""
    return _replaced(f"{PLUGIN}{plugin}.", old, new)


def take_plugin_keys(config: Config, new: Mapping[str, str]) -> None:
    """Put in force these `plugin.*` keys, in place of all earlier ones."""
    own = {key.removeprefix(PLUGIN): text for key, text in new.items()}
    raw = _replaced(PLUGIN, config.raw, new)
    config.take({"raw": MappingProxyType(raw), "plugin_settings": MappingProxyType(own)})


def _replaced(prefix: str, old: Mapping[str, str], new: Mapping[str, str]) -> dict[str, str]:
    kept = {key: text for key, text in old.items() if not key.startswith(prefix)}
    return kept | {key: text for key, text in new.items() if key.startswith(prefix)}
