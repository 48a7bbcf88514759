"""Kerberos principals, `primary[/host]@REALM`, and their mapping to short names.

The rules of `security.auth_to_local` are those of Hadoop and MIT: `DEFAULT` takes the primary of a
principal of the own realm; `RULE:[n:format](match)s/from/to/g` is for principals of n components,
puts realm, primary and host for `$0`, `$1`, `$2` into the format and, if all of that matches, edits
it. The first rule that applies counts. Patterns and replacements are Java's.
Source: server/auth/KerberosName.java, SaslServerCallbackHandler.java of Apache ZooKeeper.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from zkd.base import java_patterns

_NAME: Final = re.compile(r"([^/@]*)(?:/([^/@]*))?@([^/@]*)")
_RULE: Final = re.compile(
    r"\s*(?:(DEFAULT)|RULE:\[(\d+):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g?))?)\s*"
)


@dataclass(frozen=True, slots=True)
class Principal:
    """The parts of a Kerberos principal. `host` and `realm` are None if the name lacks them."""

    primary: str
    host: str | None = None
    realm: str | None = None


def parse(name: str) -> Principal:
    """Split a name into its parts. A name without a realm is only a primary. Raises ValueError."""
    found = _NAME.fullmatch(name)
    if found is not None:
        return Principal(found[1], found[2], found[3])
    if "@" in name:
        raise ValueError(f"{name} is not a Kerberos principal")
    return Principal(name)


@dataclass(frozen=True, slots=True)
class _Rule:
    """One rule of `security.auth_to_local`. `components` is None for the rule DEFAULT."""

    components: int | None = None
    format: str = ""
    match: re.Pattern[str] | None = None
    edit: re.Pattern[str] | None = None
    into: java_patterns.Replacement = ()
    everywhere: bool = False

    def apply(self, parts: list[str], default_realm: str) -> str | None:
        """Return the short name of a principal, or None if the rule does not apply. `parts` are its
        realm, its primary, and its host if it has one."""
        if self.components is None:
            return parts[1] if parts[0] == default_realm else None
        if len(parts) - 1 != self.components:
            return None
        text = re.sub(r"\$(\d+)", lambda found: parts[int(found[1])], self.format)
        if self.match is not None and not self.match.fullmatch(text):
            return None
        if self.edit is None:
            return text
        return java_patterns.replace(self.edit, self.into, text, everywhere=self.everywhere)


def parse_rules(text: str) -> tuple[_Rule, ...]:
    """Parse the value of `security.auth_to_local`. Raises ValueError, which names the wrong
    rule."""
    rules = []
    at = 0
    text = text.strip()
    while at < len(text):
        found = _RULE.match(text, at)
        if found is None:
            is_hadoops = re.match(r"/*L\b", text[at:])
            hint = "; like Apache ZooKeeper, zkd lacks Hadoop's flag L" if is_hadoops else ""
            raise ValueError(f"invalid rule: {text[at : at + 40]!r}{hint}")
        at = found.end()
        rules.append(_Rule() if found[1] else _rule(found))
    return tuple(rules)


def _rule(found: re.Match[str]) -> _Rule:
    """Convert the text of one rule. Raises ValueError. A rule for more than two components is
    accepted, although no principal can match it."""
    components = int(found[2])
    highest = max((int(number) for number in re.findall(r"\$(\d+)", found[3])), default=0)
    if components in (1, 2) and highest > components:
        raise ValueError(f"{found[0].strip()}: there is no component {highest}")
    try:
        match, edit = (
            None if part is None else java_patterns.translate(part) for part in found.group(4, 5)
        )
        into = () if edit is None else java_patterns.replacement(edit, found[6])
    except ValueError as error:
        raise ValueError(f"{found[0].strip()}: {error}") from None
    return _Rule(components, found[3], match, edit, into, found[7] == "g")


@dataclass(frozen=True, slots=True)
class Naming:
    """The settings by which a server maps a client's principal to its ID in ACLs."""

    rules: tuple[_Rule, ...] = (_Rule(),)
    default_realm: str = ""
    remove_host: bool = False
    remove_realm: bool = False

    def identity(self, name: str) -> str:
        """Return the ID in ACLs of a client that has authenticated as `name`. Raises ValueError.

        A principal to which no rule applies keeps its whole name. (Apache ZooKeeper then takes any
        name that the client has asked for.)
        """
        principal = parse(name)
        short = self._short(principal)
        if short is None:
            return name
        host = None if self.remove_host else principal.host
        realm = None if self.remove_realm else principal.realm
        return short + ("" if host is None else f"/{host}") + ("" if realm is None else f"@{realm}")

    def _short(self, principal: Principal) -> str | None:
        if principal.realm is None:
            return principal.primary
        parts = [principal.realm, principal.primary]
        if principal.host is not None:
            parts.append(principal.host)
        for rule in self.rules:
            short = rule.apply(parts, self.default_realm)
            if short is not None:
                return None if "/" in short or "@" in short else short
        return None
