"""DNs, filters and the attributes of entries. Import this only after `library.is_ready`."""

from __future__ import annotations

import re
from collections.abc import Sequence

import ldap.dn
import ldap.filter

from zkd_auth_ldap.names import Attributes, canonical, texts


def fill_dn(template: str, user: str) -> str:
    return template.replace("{user}", ldap.dn.escape_dn_chars(user))


def fill_filter(template: str, **values: str) -> str:
    """Replace each `{NAME}` by its escaped value. One pass, because a value may contain braces."""
    marks = re.compile(r"\{(" + "|".join(values) + r")\}")
    return marks.sub(lambda mark: ldap.filter.escape_filter_chars(values[mark[1]]), template)


def entry_name(dn: str, attributes: Attributes, attribute: str, others: Sequence[str] = ()) -> str:
    """Return the one name of an entry, or "" if the entry has none or the name is ambiguous.

    Among several values, the value in the DN counts. `others` were requested besides `attribute`.
    """
    asked = set(map(canonical, others))
    rest = [key for key in attributes if ";" not in key and canonical(key) not in asked]
    if len(rest) == 1:  # the server may answer with another name of the attribute
        attribute = rest[0]
    values = texts(attributes, attribute)
    if len(values) > 1:
        in_dn = name_in_dn(dn, attribute).casefold()
        values = [value for value in values if value.casefold() == in_dn]
    return values[0] if len(values) == 1 else ""


def name_in_dn(dn: str, attribute: str) -> str:
    """Return the value of `attribute` in the first component of `dn`, or ""."""
    first = (part for rdn in ldap.dn.str2dn(dn)[:1] for part in rdn)
    return next((value for key, value, _ in first if canonical(key) == canonical(attribute)), "")


def is_below(dn: str, base: str) -> bool:
    """Return whether `dn` is `base` or an entry in its subtree."""
    suffix = _components(base)
    return _components(dn)[-len(suffix) :] == suffix


def _components(dn: str) -> list[set[tuple[str, str]]]:
    rdns = ldap.dn.str2dn(dn)
    return [{(canonical(key), value.lower()) for key, value, _ in rdn} for rdn in rdns]
