"""The route that says who the caller is. `handler.py` signs in and out before it runs.

The sign-in form gets four hints. `digest` and `ip` are not `offered` if the client port refuses
them and neither a role, the ACL of / nor `superDigest` names them. A scheme is `weak` if
`world:anyone` does not apply to it. Clients need one of the `client_schemes`. `verified` is false
for a digest whose hash is not in a role, a tenant or the ACL of /.
"""

from __future__ import annotations

from contextlib import suppress

from zkd import __version__
from zkd.config.logins import client_schemes, login_required, proves
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.values import Json
from zkd.server.admin.gate import Denied, Need, meets, useless_schemes
from zkd.server.admin.web.schemes import ALWAYS_ACCEPTS, BY_CONNECTION
from zkd.tree import acl as acls
from zkd.tree.paths import ROOT
from zkd.tree.tenants import TenantIdentities


def me(call: Call) -> Json:
    """The caller, the schemes for a sign-in, and whether changes are allowed."""
    config, caller = call.config, call.caller
    unusable = {"ensemble"} if call.origin.certificate else {"ensemble", "x509"}
    providers = call.schemes.providers()
    schemes = providers.keys() - unusable
    offered = schemes - _useless(call) or schemes  # if none is of use, the form explains why
    listed = sorted(schemes, key=lambda name: (name in BY_CONNECTION, name != "sasl", name))
    who = call.described(caller.signed)
    if caller.signed and who["user"] is None:
        who["user"] = who["identities"][0]["id"]
    may_write, may_close = config.console_write and bool(caller.signed), False
    with suppress(ApiError):  # signing in has to work while no front-end answers
        may_close = may_write and meets(config, Need.CLOSE, caller)
    return {
        "signed_in": bool(caller.signed),
        **who,
        **_other_identities(call),
        "role": caller.role,
        "verified": _is_verified(call) if caller.signed else None,
        "expires_ms": call.expires_ms,
        "login_required": login_required(config),
        "client_schemes": sorted(client_schemes(config)),
        "schemes": [
            {
                "name": name,
                "password": name not in BY_CONNECTION,
                "weak": not proves(config, {name}),
                "offered": name in offered,
                "token": bool(providers[name].item.bearer),
                "sign_in_label": str(providers[name].item.sign_in_label or "") or None,
            }
            for name in listed
        ],
        "write_enabled": config.console_write,
        "may_write": may_write,
        "may_close_sessions": may_close,
        **_readable(call),
        "server_id": config.my_id or 0,
        "version": __version__,
    }


def _other_identities(call: Call) -> Json:
    """The groups among the identities of the login, and the identities that need no login."""
    caller = call.caller
    own = set(call.schemes.without_groups(caller.signed))
    groups = (identity for identity in caller.signed if identity not in own)
    signed = set(caller.signed)
    unsigned = (identity for identity in caller.identities if identity not in signed)
    return {
        "groups": call.described(groups)["identities"],
        "connection_identities": call.described(unsigned)["identities"],
    }


def _useless(call: Call) -> frozenset[str]:
    """The schemes with which a sign-in opens nothing for this caller."""
    config = call.config
    connection = {"ip", config.ssl_auth_provider} if call.origin.certificate else {"ip"}
    with suppress(ApiError):
        if useless_schemes(config, connection, set()):
            in_root = {scheme or "" for _, scheme, _ in acls.parse(call.caller.root_acl())}
            return useless_schemes(config, connection, in_root)
    return frozenset()


def _readable(call: Call) -> Json:
    """Which pages the caller may open. While that cannot be decided, all pages are offered."""
    allowed = dict.fromkeys(("may_read_root", "may_read_status", "may_read_sessions"), True)
    with suppress(ApiError, Denied):
        allowed["may_read_status"] = meets(call.config, Need.STATUS, call.caller)
        allowed["may_read_sessions"] = meets(call.config, Need.CLIENTS, call.caller)
        allowed["may_read_root"] = call.caller.may_read(call.caller.root_acl(), path=ROOT)
    return allowed


def _is_verified(call: Call) -> bool | None:
    """Whether the caller's credentials are known to be right. `digest` accepts every password, so a
    password is verified only by its hash in a role, a tenant or the ACL of the root."""
    config, signed = call.config, call.caller.signed
    if any(scheme != ALWAYS_ACCEPTS for scheme, _ in signed):
        return True
    roles = (*config.role_monitor, *config.role_backup, *config.role_admin)
    tenant = TenantIdentities(config.tenants).tenant_of(signed)
    if tenant or any((role.scheme, role.id) in signed for role in roles):
        return True
    try:
        return any((scheme, id_) in signed for _, scheme, id_ in acls.parse(call.caller.root_acl()))
    except ApiError:
        return None
