"""The requests to one LDAP server for one login. Each login has a connection of its own.

Import this only after `library.is_ready`.
"""

from __future__ import annotations

import time
from dataclasses import replace

from zkd.plugins.api import Unavailable
from zkd_auth_ldap import entries, names, results, state
from zkd_auth_ldap.errors import WrongSettings
from zkd_auth_ldap.groups import group_names
from zkd_auth_ldap.link import Entry, Link
from zkd_auth_ldap.names import Account, Credential
from zkd_auth_ldap.options import Options
from zkd_auth_ldap.results import Refusal, check
from zkd_auth_ldap.state import Answer, State


def look_up(
    link: Link, options: Options, credential: Credential, last: Answer | None, *, is_new: bool
) -> Answer:
    """Return the server's answer. Raises Unavailable.

    `last` is the previous answer. `is_new` is false for rechecks and retries.
    """
    bind_service(link, options)
    bound_as = ""
    if options.user_dn and not options.service_dn:
        bound_as = _bind_name(options, credential.user)
        if refusal := _bind(link, bound_as, credential, State()):
            return Answer(refusal)
    entry = _find(link, options, credential.user, last)
    if isinstance(entry, Refusal):
        if options.user_dn:
            entry = _without_entry(link, options, credential, entry, is_bound=bool(bound_as))
        return Answer(entry, last.dn if last else "")
    dn, attributes = entry
    # The state is read before the bind, so a change between the two shows in the next recheck.
    now = state.read_state(attributes, time.time()) if options.reads_state else State()
    binds = last is None or state.must_bind(last, now, is_new=is_new)
    if last and not binds and isinstance(last.outcome, Refusal):
        return replace(last, bound=False)
    # A name of Active Directory is bound again as a DN, which proves that the entry is the user's.
    targets = [_bind_name(options, credential.user), dn] if options.user_dn_is_name else [dn]
    for target in targets[bool(bound_as) :] if binds else ():
        if refusal := _bind(link, target, credential, now):
            return state.rejection(refusal, dn, now, last)
    user = entries.entry_name(dn, attributes, options.user_attribute, _others(options))
    if not names.is_user(user):
        return Answer(results.NAMELESS, dn)
    if binds and options.group_base:
        bind_service(link, options)
    groups: set[str] = set()
    fault = ""
    try:
        for name in filter(names.is_name, group_names(link, options, user, entry)):
            groups.add(name)
    except WrongSettings as error:
        fault = str(error)
    return Answer(Account(user, tuple(sorted(groups))), dn, now, now.password, binds, fault)


def bind_service(link: Link, options: Options) -> None:
    if options.service_dn:
        result = link.bind(options.service_dn, options.service_password.encode())
        check(results.SERVICE_BIND, result)


def domain(link: Link) -> str:
    """Return the DN of Active Directory's domain."""
    found, result = link.read("", ["defaultNamingContext"])
    check("user.dn", result)
    for _, attributes in found:
        for dn in names.texts(attributes, "defaultNamingContext"):
            return dn
    raise WrongSettings("the server is not Active Directory, so user.dn must be a DN")


def _bind_name(options: Options, user: str) -> str:
    if options.user_dn_is_name:
        return options.user_dn.replace("{user}", user)
    return entries.fill_dn(options.user_dn, user)


def _bind_name_without_domain(options: Options, user: str) -> str:
    return options.user_dn.rpartition("\\")[2].partition("@")[0].replace("{user}", user)


def _bind(link: Link, name: str, credential: Credential, now: State) -> Refusal | None:
    result = link.bind(name, credential.password)
    outcome = results.meaning(results.USER_BIND, result)
    if isinstance(outcome, Unavailable):
        raise outcome
    # The connection is anonymous now. If a read is refused likewise, the account is not the cause.
    if result.code == results.UNWILLING and link.read(name, ["1.1"])[1].code == result.code:
        raise Unavailable(f"the server refuses all requests ({result.name})")
    if outcome is not None:
        return replace(outcome, repeatable=True) if now.paused else outcome
    return results.IN_GRACE if result.used_grace and not now.tracked else None


def _others(options: Options) -> list[str]:
    """Return the attributes that are read besides the user's ID."""
    return [*["memberOf"] * options.member_of, *state.ATTRIBUTES * options.reads_state]


def _find(link: Link, options: Options, user: str, last: Answer | None) -> Entry | Refusal:
    """Return the user's entry, or a refusal unless there is exactly one."""

    def is_absent(dn: str) -> bool:
        return link.read(dn, ["1.1"])[1].code == results.NO_SUCH_OBJECT

    wanted = [options.user_attribute, *_others(options)]
    setting = "user.dn" if options.user_dn else "user.base"
    known_dn = last.dn if last else ""
    if options.user_dn_is_name:
        name = _bind_name(options, user)
        query = "(|(userPrincipalName={name})(sAMAccountName={account}))"
        account = _bind_name_without_domain(options, user)
        query = entries.fill_filter(query, name=name, account=account)
        found, result = link.search(domain(link), query, wanted, limit=2)
    elif options.user_dn:
        found, result = link.read(_bind_name(options, user), wanted)
        if result.code in (results.NO_SUCH_OBJECT, results.INVALID_DN):
            lacks_base = known_dn and is_absent(options.user_dn_base)
            return results.BASE_NOT_FOUND if lacks_base else results.NOT_FOUND
    else:
        query = entries.fill_filter(options.user_filter, user=user)
        found, result = link.search(options.user_base, query, wanted, limit=2)
        if result.code == results.NO_SUCH_OBJECT and known_dn and is_absent(known_dn):
            return results.BASE_NOT_FOUND
    if result.code == results.SIZE_LIMIT and found:
        return results.NOT_FOUND
    check(setting, result)
    return found[0] if len(found) == 1 else results.NOT_FOUND


def _without_entry(
    link: Link, options: Options, credential: Credential, missing: Refusal, *, is_bound: bool
) -> Refusal:
    """Return the rejection of a user without an entry at `user.dn`, unless it is only hidden."""
    name = _bind_name(options, credential.user)
    if not is_bound and (refusal := _bind(link, name, credential, State())):
        return replace(refusal, doubtful=True) if missing.doubtful else refusal
    reader = "service.dn" if options.service_dn else "each user"
    raise WrongSettings(f"an account at user.dn binds but is not found; let {reader} read it")
