"""The definition of a configuration key, and the helpers that declare keys in `Config`.

A section is a frozen dataclass; each field is declared with `setting(...)`, which carries the
key's whole row: so the attribute, its type, the document and the check come from one place.
`zkd.config.keys` collects the rows into the table.
"""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

from zkd.config.kinds import TEXT, ValueKind


class KeyAction(StrEnum):
    """What zkd does with a key."""

    APPLY = "applied"
    OWN = "applied, own meaning"
    MAP = "mapped"
    IGNORE = "ignored"
    REFUSE = "refused"


class Java(StrEnum):
    """When Apache ZooKeeper reads the text of a key, and what it does with one that it cannot read.

    START: at the start, which it refuses. USE: when the value is needed, which then fails. INT,
    LONG, WORD: it takes the default without a message, also for a number beyond 32 or 64 bits. zkd
    does the same, with a warning in place of the silence.
    """

    START = "start"
    USE = "use"
    INT = "int"
    LONG = "long"
    WORD = "word"


@dataclass(frozen=True, slots=True)
class Key:
    """One row of the table of keys.

    `name` may end in `*`: then it stands for all names with that beginning. `aliases`: other
    spellings; `zookeeper.` before any of them is always accepted and not listed.
    `default_text` describes a default that depends on other keys (`default` is then None).
    `note`: zkd's own meaning, or what takes the key's place. `apache`: Apache ZooKeeper's default
    where zkd's differs. `minimum` and `maximum`: other numbers are refused, but for `special`,
    which means off or default, and unless `below` or `above` says what they count as. `java`: see
    `Java`.
    `needs`: the setting without which nothing reads the key, one of `zkd.config.needs`; an error in
    the value is then a warning. `protects`: set to true and ignored, something is less protected.
    """

    name: str
    kind: ValueKind
    help: str
    default: Any = None
    default_text: str = ""
    attribute: str = ""
    section: str = ""
    action: KeyAction = KeyAction.APPLY
    aliases: tuple[str, ...] = ()
    note: str = ""
    apache: str = ""
    minimum: float | None = None
    maximum: float | None = None
    special: float | None = None
    below: float | None = None
    above: float | None = None
    java: Java = Java.START
    needs: str = ""
    reloadable: bool = False
    secret: bool = False
    protects: bool = False
    own: bool = False

    @property
    def is_pattern(self) -> bool:
        return self.name.endswith("*")

    def shown_default(self) -> str:
        if self.default_text:
            return self.default_text
        return "" if self.default is None else self.kind.show(self.default)


def setting(name: str, kind: ValueKind, default: Any, help: str, **row: Any) -> Any:
    """A dataclass field that carries its `Key`; `row` as the fields of `Key`.

    `raised_to=N` makes N the minimum, and every lower number counts as N. A key that is unset by
    default has the `default_text` "none", unless the row has another.
    """
    if "raised_to" in row:
        row["minimum"] = row["below"] = row.pop("raised_to")
    if default in (None, ()) or (kind is TEXT and not default):
        row.setdefault("default_text", "none")
    key = Key(name, kind, help, default, **row)
    if key.note and "action" not in row and not key.own:
        key = dataclasses.replace(key, action=KeyAction.OWN)
    return dataclasses.field(default=default, repr=not key.secret, metadata={"key": key})


def own(name: str, kind: ValueKind, default: Any, help: str, **row: Any) -> Any:
    """A key that only zkd has: lowercase, with dots."""
    return setting(name, kind, default, help, own=True, **row)


def pattern(name: str, kind: ValueKind, help: str, **row: Any) -> Any:
    """A key whose name ends in `*`; the attribute maps the rest of the name to the value.
    The values may contain secrets, so `repr` omits them."""
    row.setdefault("default_text", "none")
    return dataclasses.field(
        default_factory=dict, repr=False, metadata={"key": Key(name, kind, help, None, **row)}
    )


def group(settings: type, prefix: str, section: str, needs: str) -> Any:
    """A nested dataclass of settings whose keys all begin with `prefix`. `needs`: as in `Key`."""
    return dataclasses.field(
        default_factory=settings,
        metadata={"group": settings, "prefix": prefix, "section": section, "needs": needs},
    )
