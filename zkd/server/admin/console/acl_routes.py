"""The routes that read, replace and explain ACLs."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from typing import Final

from zkd.base import budget
from zkd.base.jute.codec import int_at, long_at, string
from zkd.base.jute.protocol import PERM_LETTERS, Err, Op, Perm
from zkd.base.jute.records import Stat
from zkd.base.units import hexadecimal
from zkd.ops.client import requests as rq
from zkd.ops.client.explanation import (
    OPERATIONS,
    Decision,
    Evidence,
    deciding_path,
    explanation,
    operation_named,
)
from zkd.ops.client.subtree import writing
from zkd.ops.restore.consequences import Gain
from zkd.plugins.api import AuthFailed
from zkd.plugins.logins import as_identities
from zkd.server.admin.console import acl_edits, acl_plans, subtree_routes, values, write_routes
from zkd.server.admin.console.acl_plans import MODES, REMOVE, AclPlan, AclStep, Edit, Planner
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.subtree_routes import NAMED_MAX, first_paths
from zkd.server.admin.console.values import Json
from zkd.server.admin.gate import Denied, Need, meets
from zkd.tree import acl as acls
from zkd.tree.default_acls import DefaultAcls
from zkd.tree.errors import ClientRefusal, TooLong
from zkd.tree.paths import ROOT, SYSTEM, is_below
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
    return {
        "path": path,
        "acl": acl_edits.shown(node.acl, may_administer=may_administer),
        "aversion": int_at(node.stat, AVERSION),
        "czxid": hexadecimal(long_at(node.stat, CZXID)),
        "may_administer": may_administer,
        "schemes": ["world", "auth", *sorted(call.schemes.providers().keys() - {"ensemble"})],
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
    held = [perm for perm in LOSSES if caller.may(node.acl, perm, path)]
    lost = [perm for perm in held if not caller.may(new, perm, path)]
    if lost and call.body.get("force") is not True:
        what = " or ".join(LOSSES[perm] for perm in lost)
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
    with call.schemes.deciding() as registry:
        return acls.fix_up(entries, call.caller.identities, registry, _limits(call))


def _limits(call: Call) -> acls.AclLimits:
    return acls.AclLimits(call.config.acl_limit_entries, call.config.acl_limit_bytes)


def _require_known(call: Call, entries: list[acls.AclEntry]) -> None:
    with call.schemes.deciding() as registry:
        for number, (_, scheme, id_) in enumerate(entries, 1):
            if scheme == "auth":
                continue
            if scheme != "world" and not registry.knows(str(scheme)):
                raise acl_edits.refusal(number, "no plugin of this server provides its scheme")
            if not registry.is_valid(str(scheme), str(id_)):
                raise acl_edits.refusal(number, f"this is not a valid ID of the scheme {scheme}")


def _digest_of(call: Call, login: str) -> str:
    """The ID that a client gets for the digest login `USER:PASSWORD`. Raises ValueError."""
    if provider := call.schemes.providers().get(acl_edits.DIGEST):
        with suppress(AuthFailed, KeyError):
            granted = as_identities(provider.item.authenticate(login.encode(), call.origin))
            return dict(granted or ())[acl_edits.DIGEST]
    raise ValueError("this server cannot make a digest of a password; enter USER:HASH")


# -- an edit of all ACLs in a subtree --------------------------------------------------------------
# The server keeps no plan: each request plans again, and writes only under the fingerprint that was
# confirmed. No multi can contain a setACL, so the writes of a batch are sent without waiting.

PLAN_WITHIN_S: Final = 20
WRITING_S: Final = 10.0
"""A request begins no further batch after this time."""
COMMAND: Final = "zkd shell setAcl -R"


def plan_subtree(call: Call) -> Json:
    """What an edit of all ACLs in a subtree would do. Nothing is changed."""
    planned = _planned(call)
    gained, lost = planned.gains_and_losses()
    return {
        "path": call.path(),
        "plan": acl_plans.fingerprint(planned.steps),
        "changed": len(planned.steps),
        "unchanged": planned.unchanged,
        "skipped": {reason: first_paths(paths) for reason, paths in planned.skipped.items()},
        "locked_out": first_paths(planned.locked_out),
        "gains": _most_common(gained),
        "losses": _most_common(lost),
    }


def set_subtree(call: Call) -> Json:
    """Edit all ACLs in a subtree as a plan has shown it."""
    shown = call.body.get("plan")
    if not isinstance(shown, str):
        raise ApiError("bad_request", "`plan` must be the field `plan` of the plan.")
    planned = _planned(call)
    if acl_plans.fingerprint(planned.steps) != shown:
        raise ApiError("bad_version", "The subtree has other ACLs than this plan has shown.")
    if planned.locked_out and call.body.get("force") is not True:
        text = f"You could no longer read {planned.locked_out[0]}, or no longer change its ACL."
        raise ApiError("lockout", text)
    left = {step.path: step for step in planned.steps}
    deadline, changed = time.monotonic() + WRITING_S, 0
    with write_routes.CallerSession(call) as session:
        try:
            for batch in _batches(call, planned):
                for _ in _send(call, session, batch):
                    changed += 1
                for step in batch:
                    del left[step.path]
                if time.monotonic() > deadline:
                    break
        except (ApiError, Denied) as error:
            if not changed:
                raise
            text = f"This stopped after {changed:,} of {len(planned.steps):,} ACLs, which remain."
            raise type(error)(error.code, f"{text} {error}") from error
    rest = acl_plans.fingerprint(left.values())
    return {"path": call.path(), "changed": changed, "complete": not left, "plan": rest}


def _most_common(gains: Counter[Gain]) -> Json:
    listed = [asdict(gain) | {"znodes": znodes} for gain, znodes in gains.most_common(NAMED_MAX)]
    return {"count": len(gains), "entries": listed}


def _edit(call: Call) -> Edit:
    """Return the ACL edit that the request asks for. The caller needs ADMIN on the subtree's top
    znode, whose password hashes the edit may reuse."""
    mode, top = call.body.get("mode"), call.path()
    if not isinstance(mode, str) or mode not in MODES:
        raise ApiError("bad_request", f"`mode` must be one of {', '.join(MODES)}.")
    if is_below(top, SYSTEM):
        raise ApiError("refused", f"The console edits the ACLs in {SYSTEM} only one by one.")
    present = acls.parse(call.znode(top, Perm.ADMIN).acl)
    if mode == REMOVE:
        return Edit(mode, acl_edits.removed_entries(call.body.get("acl")))
    return Edit(mode, acls.parse(given_acl(call, present, None)))


def _planned(call: Call) -> AclPlan:
    edit, deadline = _edit(call), time.monotonic() + PLAN_WITHIN_S
    subtree = subtree_routes.read(call, call.path(), COMMAND)
    defaults = DefaultAcls(call.config.default_acls)
    planner = Planner(edit, defaults, call.caller.may, partial(stored, call))
    bytes_max = budget.CONSOLE_SUBTREE.of(call.config.memory_budget)
    for node in subtree.nodes:
        planner.add(node.path, node.acl)
        if planner.plan.size > bytes_max or time.monotonic() > deadline:
            limits = f"{bytes_max // 10**6} MB of ACLs and {PLAN_WITHIN_S} s"
            text = f"The console's limits for this are {limits}. Use `{COMMAND}`."
            raise ApiError("too_large", text)
    for path in subtree.hidden:
        planner.skip(path, acl_plans.UNREADABLE)
    return planner.plan


def _request(step: AclStep, aversion: bytes) -> rq.WireRequest:
    return rq.WireRequest(Op.SET_ACL, string(step.path) + acls.expand(step.new) + aversion)


def _batches(call: Call, planned: AclPlan) -> Iterator[list[AclStep]]:
    """Yield the steps of a plan in batches. All znodes of a batch have one depth, so a refusal
    leaves the znodes above them unchanged."""
    for level in planned.levels():
        by_path = {step.path: step for step in level}
        sized = ((step.path, _request(step, b"")) for step in level)
        for batch in writing.multis(sized, call.config.jute_maxbuffer, writing.BATCH):
            yield [by_path[path] for path, _ in batch]


def _send(call: Call, session: write_routes.CallerSession, batch: list[AclStep]) -> Iterator[str]:
    """Write a batch, and yield the paths that were changed. A znode that is gone is left out."""
    call.confirm_login()
    session.begin()
    present = call.console.frontends.znodes(step.path for step in batch)
    requests = {}
    for step in batch:
        if (node := present.get(step.path)) is None or node.acl == step.new:
            continue
        if node.acl != step.old:
            raise ApiError("bad_version", f"The ACL of {step.path} was changed after the plan.")
        requests[step.path] = _request(step, node.stat[AVERSION : AVERSION + 4])
    codes = dict(zip(requests, session.write_each(list(requests.values())), strict=True))
    yield from (path for path, code in codes.items() if code == Err.OK)
    for path, code in codes.items():
        if code not in (Err.OK, Err.NO_NODE):
            error = session.refusal(code, *requests[path])
            raise ApiError(error.code, f"{path}: {error}")


# -- whether the caller may make a request, as `zkd shell why` explains it -------------------------
# The explanation has the ACL only as getACL would show it to the caller. The verdict is the
# server's own, which a client also learns by sending the request.


def why(call: Call) -> Json:
    """Whether the server allows the caller an operation, and why."""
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
    decision, hint = _decision(call, acl, OPERATIONS[operation], path)
    sees_settings = meets(call.config, Need.STATUS, caller)
    with call.schemes.deciding() as registry:
        evidence = Evidence(
            caller.identities, True, entries, registry, call.config, decision, (), sees_settings
        )
        explained = explanation(operation, path, evidence)
    return asdict(explained) | {"shows_acl": entries is not None, "hint": hint or None}


def _decision(call: Call, acl: bytes | None, perms: int, path: str) -> tuple[Decision, str]:
    """The decision of this port, and of the leader for a write; and why a login did not count."""
    hint = ""
    for bit in (bit for bit in PERM_LETTERS.values() if bit & perms):
        try:
            call.caller.demand(acl, bit, path)
        except Denied as denied:
            if denied.code != "no_auth":
                raise
            hint = hint or denied.hint
        else:
            with write_routes.CallerSession(call) as session:
                return (Err.OK, "") if perms & Perm.READ else session.decision(path, perms), ""
    return (Err.NO_AUTH, ""), hint
