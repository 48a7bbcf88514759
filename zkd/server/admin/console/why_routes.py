"""The route that explains whether the caller may make a request, as `zkd shell why` does.

The explanation has the ACL only as getACL would show it to the caller. The verdict is the server's
own, which a client also learns by sending the request.
"""

from __future__ import annotations

from dataclasses import asdict

from zkd.base.jute.protocol import Perm
from zkd.config.gate import LETTERS, Denied, Need, meets
from zkd.ops.client.explanation import (
    OPERATIONS,
    Evidence,
    Verdict,
    deciding_path,
    explanation,
    operation_named,
)
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.values import Json
from zkd.tree import acl as acls
from zkd.tree.paths import ROOT


def why(call: Call) -> Json:
    """Whether the ACLs allow the caller an operation, and why."""
    path, operation = call.path(), operation_named(call.text("operation") or "get")
    if operation is None:
        raise ApiError("bad_request", f"`operation` must be one of {', '.join(OPERATIONS)}.")
    caller, place = call.caller, deciding_path(operation, path)
    if path == ROOT and operation in ("create", "delete"):
        raise ApiError("bad_request", "The root can be neither created nor deleted.")
    acl, entries = call.console.frontends.znode(place).acl, None
    may_administer = caller.may(acl, Perm.ADMIN, place)
    if may_administer or caller.may_read(acl, path=place):
        shown = acls.parse(acl if may_administer else acls.redact(acl))
        entries = [(perms, scheme or "", id_ or "") for perms, scheme, id_ in shown]
    verdict, hint = _verdict(call, acl, OPERATIONS[operation], path)
    ruling = verdict, f"the server's own check has {verdict} these identities"
    sees_settings = meets(call.config, Need.STATUS, caller)
    with call.console.site.schemes.deciding() as registry:
        evidence = Evidence(
            caller.identities, True, entries, registry, call.config, ruling, (), sees_settings
        )
        found = explanation(operation, path, evidence)
    return asdict(found) | {"shows_acl": entries is not None, "hint": hint or None}


def _verdict(call: Call, acl: bytes | None, perms: int, path: str) -> tuple[Verdict, str]:
    """Whether an ACL grants one of `perms` on this port, and why a login did not count."""
    hint = ""
    for bit in (bit for bit in LETTERS.values() if bit & perms):
        try:
            call.caller.demand(acl, bit, path)
        except Denied as denied:
            if denied.code != "no_auth":
                raise
            hint = hint or denied.hint
        else:
            return "allowed", ""
    return "refused", hint
