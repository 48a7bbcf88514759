"""Matches properties to keys, and converts their text to typed values.

Pure: the caller brings text and gets values by attribute, the dynamic lines and the findings.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from zkd.config import keys, properties
from zkd.config.findings import Finding, Level
from zkd.config.key import Java, Key, KeyAction
from zkd.config.kinds import java_number
from zkd.config.servers import (
    Membership,
    ServerLine,
    by_number,
    parse_group,
    parse_server,
    parse_version,
    parse_weight,
)

COMMAND_LINE = "command line"
_NUMBERED = {"server": "a server", "group": "a group", "weight": "a server"}
_NO_COMMENT = "put the comment on a line of its own"
_BITS = {Java.INT: 32, Java.LONG: 64}
_WITH_DEFAULT = (Java.INT, Java.LONG, Java.WORD)


@dataclass(frozen=True, slots=True)
class GivenKey:
    """One key with its text; `where` is `file:line` or `command line`."""

    name: str
    text: str
    where: str


class OutOfRange(ValueError):
    """A number that the key does not take."""


@dataclass(slots=True)
class Settings:
    """What was given, before defaults: values by attribute, text and place by the table's name.

    `taken`: texts in force where they are not the given ones, None for a default. `doubtful`:
    errors of keys that need another setting, with that setting (`zkd.config.needs`).
    """

    values: dict[str, Any] = field(default_factory=dict)
    raw: dict[str, str] = field(default_factory=dict)
    where: dict[str, str] = field(default_factory=dict)
    dynamic: list[GivenKey] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)
    taken: dict[str, str | None] = field(default_factory=dict)
    doubtful: list[tuple[str, Finding]] = field(default_factory=list)

    @property
    def has_port_key(self) -> bool:
        return "clientPort" in self.raw or "secureClientPort" in self.raw

    def texts(self) -> dict[str, str]:
        """The text in force of each key that is set."""
        texts = {name: self.taken.get(name, text) for name, text in self.raw.items()}
        return {name: text for name, text in texts.items() if text is not None}

    def add(
        self, level: Level, key: str, what: str, mend: str = "", where: str = "", *, code: str = ""
    ) -> None:
        place = where or self.where.get(key, "")
        self.findings.append(Finding(level, key, what, place, mend, code))

    def doubt(self, needed: str, key: str, what: str, mend: str) -> None:
        """Add the finding that a value is unsupported. It is an error only if the setting `needed`
        is present."""
        fault = Finding(Level.ERROR, key, what, self.where.get(key, ""), mend, "unsupported")
        self.doubtful.append((needed, fault))


def given(data: bytes, source: Path) -> tuple[list[GivenKey], list[Finding]]:
    """The properties of a file's bytes, trimmed as Apache ZooKeeper does."""
    text = properties.decode(data)
    entries, bad = properties.parse(text)
    findings = [
        Finding(
            Level.ERROR,
            "",
            fault.what,
            f"{source}:{fault.line}",
            "write \\\\ for a backslash",
            code="invalid_value",
        )
        for fault in bad
    ]
    if not text.isascii():
        what = (
            "the file contains non-ASCII characters; Apache ZooKeeper reads them as ISO-8859-1, "
            "zkd as UTF-8"
        )
        findings.append(Finding(Level.NOTE, "", what, str(source)))
    lines = [
        GivenKey(entry.key.strip(), entry.value.strip(), f"{source}:{entry.line}")
        for entry in entries
    ]
    return lines, findings


def is_dynamic(name: str) -> bool:
    """Whether a key belongs to the membership: server.1, group.2, weight.3, version.

    `server.one` does, too: it is an error, as in Apache ZooKeeper, and no unknown key. Otherwise
    the ensemble would lack a member.
    """
    head, dot, _ = name.partition(".")
    known = keys.find(name) is not None  # server.principal, of Apache ZooKeeper's clients
    return name == "version" or (head in _NUMBERED and bool(dot) and not known)


def read(lines: Iterable[GivenKey], overrides: Iterable[GivenKey] = ()) -> Settings:
    """Interpret all lines; a later duplicate wins, an override wins over every line."""
    settings = Settings()
    for line in lines:
        _take(settings, line, overriding=False)
    for line in overrides:
        _take(settings, line, overriding=True)
    return settings


def _take(settings: Settings, line: GivenKey, *, overriding: bool) -> None:
    if is_dynamic(line.name):
        settings.dynamic.append(line)
        return
    key = keys.find(line.name)
    if key is None:
        near = keys.nearest(line.name)
        mend = keys.REPLACED.get(line.name) or (f"did you mean {near}?" if near else "remove it")
        what = f"unknown key {line.name}"
        settings.findings.append(
            Finding(Level.WARNING, line.name, what, line.where, mend, "unknown_key")
        )
        return
    is_prefixed_in_file = line.name.startswith(keys.PREFIX) and line.where != COMMAND_LINE
    if is_prefixed_in_file and keys.takes_protection_away(key, line.text):
        what = f"{line.name} has no effect in a file, as in Apache ZooKeeper"
        mend = f"to make it take effect, write {line.name.removeprefix(keys.PREFIX)}"
        settings.add(Level.WARNING, key.name, what, mend, line.where, code="ignored_key")
        return
    if key.action is KeyAction.IGNORE:
        what = f"{line.name} has no effect: {key.note}"
        lacks = key.protects and line.text.lower() == "true"
        settings.add(
            Level.WARNING if lacks else Level.NOTE,
            key.name,
            what,
            where=line.where,
            code="ignored_key",
        )
        settings.raw[line.name] = line.text
        settings.where[line.name] = line.where
        return
    if key.action is KeyAction.REFUSE:
        what = f"{line.name} cannot be used: {key.help} {key.note}"
        _refuse(
            settings,
            key,
            Finding(Level.ERROR, key.name, what, line.where, "remove the key", code="unsupported"),
        )
        return
    name = line.name.removeprefix(keys.PREFIX) if key.is_pattern else key.name
    if name in settings.raw and not overriding:
        what = f"{name} is set twice; this line overrides {settings.where[name]}"
        settings.add(
            Level.WARNING, name, what, "remove one of them", line.where, code="duplicate_key"
        )
    settings.raw[name] = line.text
    settings.where[name] = line.where
    _assign(settings, key, name, line)


def _assign(settings: Settings, key: Key, name: str, line: GivenKey) -> None:
    settings.taken.pop(name, None)
    try:
        value = _value(settings, key, name, line)
    except ValueError as error:
        _take_default(settings, key, name, line, error)
        return
    if not key.secret and comment_advice(line.text):
        what = f"{name}: the text after # is part of the value"
        settings.add(Level.WARNING, name, what, _NO_COMMENT, line.where, code="comment_in_value")
    if key.is_pattern:
        settings.values.setdefault(key.attribute, {})[name[len(key.name) - 1 :]] = value
    else:
        settings.values[key.attribute] = value


def _take_default(
    settings: Settings, key: Key, name: str, line: GivenKey, error: ValueError
) -> None:
    """Leave a key at its default, whose text is no value of it; an error if it must have one."""
    settings.values.pop(key.attribute, None)
    settings.taken[name] = None
    what = f"{name}: {error}"
    mend = comment_advice(line.text) or f"expected: {key.kind.name}. {key.help}"
    if key.java in _WITH_DEFAULT and not isinstance(error, OutOfRange):
        what += "; the default is used, as in Apache ZooKeeper"
        settings.add(Level.WARNING, name, what, mend, line.where, code="value_replaced")
        return
    code = "comment_in_value" if comment_advice(line.text) else "invalid_value"
    fault = Finding(Level.ERROR, name, what, line.where, mend, code)
    if key.java is Java.START and not isinstance(error, OutOfRange):
        settings.findings.append(fault)
    else:
        _refuse(settings, key, fault)


def _refuse(settings: Settings, key: Key, fault: Finding) -> None:
    if key.needs:
        settings.doubtful.append((key.needs, fault))
    else:
        settings.findings.append(fault)


def comment_advice(text: str) -> str:
    """What to do about a value that seems to end in a comment; empty if it does not."""
    return _NO_COMMENT if " #" in text.replace("\t", " ") else ""


def _value(settings: Settings, key: Key, name: str, line: GivenKey) -> Any:
    text = line.text
    number = java_number(text, _BITS[key.java]) if key.java in _BITS else None
    if number is not None and str(number) != text.lstrip("+"):
        if text.lstrip("+-").startswith("0") and text.isdecimal():
            what = f"{name}: '{text}' starts with 0, so it is read as an octal number: {number}"
            settings.add(
                Level.WARNING, name, what, "remove the leading 0", line.where, code="value_replaced"
            )
        text = settings.taken[name] = str(number)
    got = key.kind.read(text)
    if got.remark:
        settings.add(
            Level.WARNING, name, f"{name}: {got.remark}", where=line.where, code="value_replaced"
        )
    value = got.value
    if not isinstance(value, int | float) or isinstance(value, bool) or value == key.special:
        return value
    bounded = _bounded(key, value)
    if bounded is None:
        raise OutOfRange(f"'{line.text}' is not {_limits(key)}")
    if bounded != value:
        settings.taken[name] = key.kind.show(bounded)
        fault = "too large" if bounded == key.kind.most else f"not {_limits(key)}"
        what = f"{name}: '{line.text}' is {fault}, so {settings.taken[name]} is used"
        settings.add(Level.WARNING, name, what, where=line.where, code="value_replaced")
    return bounded


def _bounded(key: Key, value: int | float) -> int | float | None:
    """What a number counts as; None if the key does not take it."""
    counts: int | float | None = value
    if key.minimum is not None and value < key.minimum:
        counts = key.below
    elif key.maximum is not None and value > key.maximum:
        counts = key.above
    return None if counts is None else type(value)(min(counts, key.kind.most))


def _limits(key: Key) -> str:
    show = key.kind.show
    parts = []
    if key.minimum is not None:
        parts.append(f"at least {show(key.minimum)}")
    if key.maximum is not None:
        parts.append(f"at most {show(key.maximum)}")
    if key.special is not None:
        parts.append(f"or {show(key.special)}")
    return " ".join(parts)


def membership(settings: Settings, lines: Iterable[GivenKey], *, version: int = 0) -> Membership:
    """The server, group and weight lines; errors go to the findings."""
    servers: dict[int, ServerLine] = {}
    groups: dict[int, tuple[int, ...]] = {}
    weights: dict[int, int] = {}
    earlier: dict[tuple[str, int], GivenKey] = {}
    for line in lines:
        head, _, suffix = line.name.partition(".")
        try:
            number = _number(head, suffix)
            _check_repetition(settings, earlier.get((head, number)), line)
            earlier[head, number] = line
            if head == "server":
                servers[number] = parse_server(number, line.text)
                settings.where[f"server.{number}"] = line.where
            elif head == "group":
                groups[number] = parse_group(line.text)
            elif head == "weight":
                weights[number] = parse_weight(line.text)
            else:
                version = parse_version(line.text)
        except ValueError as error:
            what = f"{line.name}: {error}"
            code = "comment_in_value" if comment_advice(line.text) else "invalid_value"
            settings.add(
                Level.ERROR, line.name, what, comment_advice(line.text), line.where, code=code
            )
    return Membership(by_number(servers), by_number(groups), by_number(weights), version)


def _check_repetition(settings: Settings, earlier: GivenKey | None, line: GivenKey) -> None:
    """Report a line of the same number as an earlier one; the command line may replace a line.

    Java's properties keep the last one without a word. With another value that is a danger: a
    template that numbers wrongly leaves a server out of the ensemble.
    """
    if earlier is None or line.where == COMMAND_LINE:
        return
    if line.text == earlier.text:
        what, level = f"{line.name} is set twice, first at {earlier.where}", Level.WARNING
        mend = "remove one of them"
    else:
        level = Level.DANGER
        what = (
            f"{line.name}={line.text} overrides {earlier.name}={earlier.text} at {earlier.where}: "
            "the earlier line has no effect"
        )
        mend = "use a different number on each line"
    settings.add(level, line.name, what, mend, line.where, code="duplicate_key")


def _number(head: str, suffix: str) -> int:
    if head not in _NUMBERED:
        return 0
    if not suffix.isascii() or not suffix.isdigit():
        raise ValueError(f"'{suffix}' is not the ID of {_NUMBERED[head]}")
    return int(suffix)
