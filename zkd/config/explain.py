"""Explains a configuration: each key with its value, its origin and its effect in zkd.

For `zkd config check`; secrets are hidden.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Any

from zkd.config import keys
from zkd.config.key import Key, KeyAction
from zkd.config.keys import is_pending
from zkd.config.loader import Examination
from zkd.config.model import Config
from zkd.config.redaction import HIDDEN, shown, shown_harmless


@dataclass(frozen=True, slots=True)
class KeyRow:
    """One key as it stands. `where` is empty for a default."""

    key: str
    value: str
    is_default: bool
    where: str
    meaning: str
    zkd: str
    reloadable: bool


def rows(examined: Examination, *, everything: bool = False) -> list[KeyRow]:
    """The keys that are set, in the table's order; with `everything` the defaults, too."""
    listed = [row for key in keys.TABLE for row in _of_key(key, examined, everything)]
    return listed if examined.config is None else [*listed, *_members(examined.config)]


def _of_key(key: Key, examined: Examination, everything: bool) -> Iterator[KeyRow]:
    spellings = [name for name in examined.raw if keys.find(name) is key]
    for name in spellings:
        value = _value(key, examined.config, examined.raw[name])
        row = _row(key, name, shown(name, value), examined.where.get(name, ""))
        if known := examined.plugin_keys.get(name):
            value = HIDDEN if known.is_secret else shown_harmless(value)
            row = replace(row, value=value, meaning=known.help, reloadable=known.reloadable)
        yield row
    if not spellings and everything and key.attribute and not key.is_pattern:
        yield _row(key, key.name, _value(key, examined.config, key.shown_default()), "")


def _row(key: Key, name: str, value: str, where: str) -> KeyRow:
    reloadable = key.reloadable and not is_pending(key)
    return KeyRow(name, value, not where, where, key.help, what_zkd_does(key), reloadable)


def _value(key: Key, config: Config | None, text: str) -> str:
    """The value in force; without a configuration, or for a pattern, the text as given."""
    if config is None or not key.attribute or key.is_pattern:
        return text
    value: Any = attrgetter(key.attribute)(config)
    if value is None:
        return text
    if isinstance(value, frozenset):
        value = sorted(value)
    return key.kind.show(value)


def _members(config: Config) -> Iterator[KeyRow]:
    def row(key: str, value: object, meaning: str) -> KeyRow:
        return KeyRow(key, str(value), False, "", meaning, "applied", False)

    for sid, line in config.servers.items():
        mine = " (this server)" if sid == config.my_id else ""
        yield row(f"server.{sid}", line, f"A member of the ensemble{mine}.")
    for gid, ids in config.membership.groups.items():
        listed = ":".join(map(str, ids))
        yield row(f"group.{gid}", listed, "A group of servers in a hierarchical quorum.")
    for sid, weight in config.membership.weights.items():
        yield row(f"weight.{sid}", weight, "Weight of a server's vote.")


def what_zkd_does(key: Key) -> str:
    """Applied, ignored ... and the note that explains it."""
    if key.action is not KeyAction.REFUSE and is_pending(key):
        return f"{KeyAction.IGNORE}: {key.note}"
    if key.action is KeyAction.APPLY or (key.own and not key.note):
        return "applied"
    if key.action is KeyAction.OWN:
        return f"applied. {key.note}"
    return f"{key.action}: {key.note}"
