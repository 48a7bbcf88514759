"""Checks of a server that need no user. Import this only after `library.is_ready`."""

from __future__ import annotations

from zkd_auth_ldap import entries, names, results
from zkd_auth_ldap.conversation import bind_service, domain
from zkd_auth_ldap.errors import ServerDown
from zkd_auth_ldap.link import Link
from zkd_auth_ldap.options import Options


def faults(link: Link, options: Options, *, thorough: bool) -> list[str]:
    """Return the faults of the bases that can be seen without a user. Raises Unavailable.

    `thorough` also examines what a login does not need to read, and the filters and attributes.
    """
    bind_service(link, options)
    if options.user_dn_is_name and options.service_dn:
        domain(link)
    elif options.user_dn and options.service_dn and thorough:
        results.check("user.dn", link.read(options.user_dn_base, ["1.1"])[1])
    searches = []
    if options.user_base:
        searches.append(("user", options.user_base, options.user_filter, options.user_attribute))
    if options.group_base and options.service_dn and (thorough or not options.member_of):
        searches.append(
            ("group", options.group_base, options.group_filter, options.group_attribute)
        )
    if not searches:  # a refusal is an answer too
        outcome = results.meaning("the root", link.read("", ["1.1"])[1])
        if isinstance(outcome, ServerDown):
            raise outcome
    return [fault for one in searches if (fault := _fault(link, *one, thorough=thorough))]


def _fault(link: Link, kind: str, base: str, query: str, attribute: str, *, thorough: bool) -> str:
    if thorough:
        result = link.search(base, entries.fill_filter(query, user="zkd", dn=base), ["1.1"], 1)[1]
    else:
        result = link.read(base, ["1.1"])[1]
    outcome = results.meaning(f"{kind}.base", result)
    if isinstance(outcome, ServerDown):
        raise outcome
    if outcome is not None and result.code != results.SIZE_LIMIT:
        return str(outcome)
    if not thorough:
        return ""
    found = link.search(base, f"({attribute}=*)", [attribute], 1)[0]
    if any(attributes for _, attributes in found):
        return ""
    itself = link.read(base, ["hasSubordinates"])[0]
    has_entries = [text for _, one in itself for text in names.texts(one, "hasSubordinates")]
    if has_entries == ["FALSE"]:
        return ""
    mend = f"check {kind}.attribute and the rights of the searching account"
    if not has_entries:
        mend = f"unless the base is still empty, {mend}"
    return f"no entry below {kind}.base shows the attribute {attribute}; {mend}"
