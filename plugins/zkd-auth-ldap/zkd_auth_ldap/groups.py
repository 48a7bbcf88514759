"""The groups of an account. Import this only after `library.is_ready`."""

from __future__ import annotations

from collections.abc import Iterator

from zkd_auth_ldap import entries, names, results
from zkd_auth_ldap.link import Entry, Link
from zkd_auth_ldap.options import Options
from zkd_auth_ldap.results import check


def group_names(link: Link, options: Options, user: str, entry: Entry) -> Iterator[str]:
    """Yield the names of the account's groups. Raises Unavailable, possibly after some names."""
    base = options.group_base
    if base and options.member_of:
        listed = (dn for dn in member_of(link, entry) if entries.is_below(dn, base))
        yield from (entries.name_in_dn(dn, options.group_attribute) for dn in listed)
    elif base:
        query = entries.fill_filter(options.group_filter, user=user, dn=entry[0])
        yield from _searched(link, base, query, options.group_attribute)


def member_of(link: Link, entry: Entry) -> Iterator[str]:
    """Yield all values of memberOf. Active Directory sends a long list in ranges."""
    dn, attributes = entry
    while True:
        listed, start = names.ranged(attributes, "memberOf")
        yield from listed
        if start is None:
            return
        found, result = link.read(dn, [f"memberOf;range={start}-*"])
        check("user.base", result)
        attributes = found[0][1] if found else {}


def _searched(link: Link, base: str, query: str, attribute: str) -> Iterator[str]:
    """OpenLDAP's size limit applies to the sum of all pages, so further searches get the rest."""
    seen: set[str] = set()
    search = link.pages
    while True:
        known = "".join(entries.fill_filter(f"({attribute}={{x}})", x=one) for one in seen)
        found, result = search(base, f"(&{query}(!(|{known})))" if seen else query, [attribute])
        if result.code == results.ADMIN_LIMIT and search == link.pages:
            search = link.search  # the server forbids paging, or pages of this size
            continue
        new = {entries.entry_name(*entry, attribute) for entry in found} - seen - {""}
        yield from new
        seen |= new
        if result.code != results.SIZE_LIMIT or not new:
            check("group.base", result)
            return
