"""The routes that read and replace the ACL of a znode."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

from zkd.base.jute.codec import int_at, long_at, string
from zkd.base.jute.protocol import Err, Op, Perm
from zkd.base.jute.records import Stat
from zkd.base.units import hexadecimal
from zkd.plugins.api import AuthFailed
from zkd.plugins.logins import as_identities
from zkd.server.admin.console import acl_edits, values, write_routes
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.values import Json
from zkd.tree import acl as acls
from zkd.tree.default_acls import DefaultAcls
from zkd.tree.errors import ClientRefusal, TooLong
from zkd.tree.stat import AVERSION, CZXID

LOSSES: Final = {Perm.READ: "read this znode", Perm.ADMIN: "change this ACL"}
"""The permissions that a caller gives up only with `force`."""


def acl(call: Call) -> Json:
    """The ACL of a znode with its version, and the schemes that an ACL may have."""
    path = call.path()
    node = call.console.frontends.znode(path)
    may_administer = call.caller.may(node.acl, Perm.ADMIN, path)
    if not may_administer:
        call.caller.demand(node.acl, Perm.READ, path)
    provided = {one.item.scheme for one in call.console.site.schemes.registry().providers()}
    return {
        "path": path,
        "acl": acl_edits.shown(node.acl, may_administer=may_administer),
        "aversion": int_at(node.stat, AVERSION),
        "czxid": hexadecimal(long_at(node.stat, CZXID)),
        "may_administer": may_administer,
        "schemes": ["world", "auth", *sorted(provided - {"ensemble"})],
    }


def set_acl(call: Call) -> Json:
    """Replace the ACL of a znode whose ACL has the given version."""
    path, caller = call.path(), call.caller
    version = write_routes.version_of(call.body.get("aversion"), "aversion")
    node = call.znode(path, Perm.ADMIN)
    write_routes.require_czxid(call, path)
    if version != node.stat[AVERSION : AVERSION + len(version)]:
        raise write_routes.refusal(Err.BAD_VERSION)
    default = DefaultAcls(call.config.default_acls).of(path)
    new = given_acl(call, acls.parse(node.acl), default.acl if default else None)
    lost = [
        one for one in LOSSES if caller.may(node.acl, one, path) and not caller.may(new, one, path)
    ]
    if lost and call.body.get("force") is not True:
        what = " or ".join(LOSSES[one] for one in lost)
        raise ApiError("lockout", f"With this ACL, you can no longer {what}.")
    reply = write_routes.write(call, Op.SET_ACL, string(path) + acls.expand(new) + version)
    return {"path": path, "stat": values.stat_fields(Stat.decode(reply))}


def given_acl(
    call: Call, present: tuple[acls.AclEntry, ...], default: bytes | None
) -> bytes | None:
    """The ACL of the request as the leader will store it: with `auth` expanded, and with `default`
    in place of the open ACL. Raises ApiError."""
    entries = acl_edits.entries(call.body.get("acl"), present, partial(_digest_of, call))
    try:
        _limits(call).check(len(entries), 0)
        _require_known(call, entries)
        is_open = set(entries) == set(acls.parse(None))
        return stored(call, list(acls.parse(default)) if is_open else entries)
    except TooLong as error:
        text = f"This ACL is longer than {error.key} allows ({error.limit})."
        raise ApiError("too_large", text) from None
    except ClientRefusal as error:
        if type(error) is not ClientRefusal:
            raise
    text = "The scheme `auth` stands for your login, which cannot be named in an ACL."
    raise ApiError("bad_request", text)


def stored(call: Call, entries: list[acls.AclEntry]) -> bytes | None:
    """The form in which the leader stores entries for the caller. Raises ClientRefusal."""
    with call.console.site.schemes.deciding() as registry:
        return acls.fix_up(entries, call.caller.identities, registry, _limits(call))


def _limits(call: Call) -> acls.Limits:
    return acls.Limits(call.config.acl_limit_entries, call.config.acl_limit_bytes)


def _require_known(call: Call, entries: list[acls.AclEntry]) -> None:
    with call.console.site.schemes.deciding() as registry:
        for number, (_, scheme, id_) in enumerate(entries, 1):
            if scheme == "auth":
                continue
            if scheme != "world" and not registry.knows(str(scheme)):
                raise acl_edits.refusal(number, "no plugin of this server provides its scheme")
            if not registry.is_valid(str(scheme), str(id_)):
                raise acl_edits.refusal(number, f"this is not a valid ID of the scheme {scheme}")


def _digest_of(call: Call, login: str) -> str:
    """The ID that a client gets for the digest login `USER:PASSWORD`. Raises ValueError."""
    for provider in (one.item for one in call.console.site.schemes.registry().providers()):
        if provider.scheme == acl_edits.DIGEST:
            with suppress(AuthFailed, KeyError):
                granted = as_identities(provider.authenticate(login.encode(), call.origin))
                return dict(granted or ())[acl_edits.DIGEST]
    raise ValueError("this server cannot make a digest of a password; enter USER:HASH")
