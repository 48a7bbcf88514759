"""Changes the members of a running ensemble: checks that the change is safe, sends one `reconfig`
request, and waits until all members are serving in their new roles."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from zkd.base import on_disk
from zkd.base.errors import OperatorError, Reason
from zkd.base.jute.protocol import Err
from zkd.base.system.files import make_durable
from zkd.config import properties
from zkd.config.servers import Membership, ServerLine
from zkd.ops.client.access import Access, session
from zkd.ops.client.addresses import address_of, config_in, joined
from zkd.ops.client.server_status import inquire
from zkd.ops.client.session import ZkError
from zkd.ops.ensemble import changes
from zkd.ops.ensemble.changes import MembershipChange, for_new_server
from zkd.ops.ensemble.joiner import Joiner, faults, look_at, still_there, taken
from zkd.ops.ensemble.member import MemberInfo, Survey
from zkd.ops.ensemble.order import blockers
from zkd.ops.ensemble.strength import strength_of
from zkd.ops.ensemble.survey import CONFIG_NODE, membership_at, survey
from zkd.ops.reasons import reason_lists

Make = Callable[[Membership, int | None], MembershipChange]
"""A function that computes a change from the present membership and the members' client port
without TLS, if they have one."""

SERVE_WITHIN_S = 30.0
"""How long a change waits for the members to take their new roles."""
_LOOK_AGAIN_S = 0.1
REFUSED = {
    -123: (
        "dynamic reconfiguration is disabled on the servers",
        "set reconfigEnabled=true on all members, then run `zkd ensemble restart`",
    ),
    -14: ("another reconfiguration is in progress", "try again when it has finished"),
    -103: ("the membership has changed since this command read it", "try again"),
    -8: ("the leader rejected this membership", "see its log; a single voter requires "
    "standaloneEnabled=false"),
    -13: (
        "a majority of the new voters is not up to date with the leader",
        "run `zkd ensemble`, and try again when all members have caught up",
    ),
    -102: (
        "this user is not allowed to change the membership",
        f"use --auth with a superuser, or with a user who has WRITE permission on {CONFIG_NODE}",
    ),
    -6: (
        "this server does not support dynamic reconfiguration",
        "change the server.N lines on all members and restart the servers one at a time",
    ),
}  # fmt: skip
ALLOW_PLAIN = "--allow-plain-port"


@dataclass(slots=True)
class ChangePlan:
    """A change, what was found out about it, and why it must not be made (`refused`)."""

    ensemble: Survey
    change: MembershipChange
    joiners: list[Joiner] = field(default_factory=list)
    refused: list[Reason] = field(default_factory=list)

    def as_object(self) -> dict[str, Any]:
        before, after = strength_of(self.change.before), strength_of(self.change.after)
        return {
            "before": self.change.before.text().split("\n")[:-1],
            "after": self.change.after.text().split("\n")[:-1],
            "may_be_lost_before": before.spare,
            "may_be_lost_after": after.spare,
            "joiners": [joiner.as_object() for joiner in self.joiners],
            **reason_lists("refused", self.refused),
            **reason_lists("remarks", list(changes.remarks(self.change))),
        }


def plain_change(
    make: Make, ensemble: Survey, access: Access, *, allow_plain: bool
) -> MembershipChange:
    """Return the change, or raise OperatorError if it is invalid in itself. `allow_plain`: a new
    line may have a port without TLS although no member has one."""
    try:
        change = make(ensemble.membership, plain_port(ensemble, access))
    except (OperatorError, ValueError) as error:
        code = error.code if isinstance(error, OperatorError) else "invalid_membership"
        raise OperatorError(f"nothing was changed: {error}", code=code) from None
    for line in (*change.joining, *(change.successor or ())[:1]):
        if line.client and not allow_plain and is_tls_only(ensemble, access, line.client.port):
            raise OperatorError(
                f"nothing was changed: {_opens(line.id, line.client.port)}",
                f"{line.id}={line}",
                f"omit the client port, write ;;PORT for a TLS port, or use {ALLOW_PLAIN}",
                code="plain_port",
            )
    return change


def _opens(sid: int, port: int) -> str:
    return (
        f"the members accept only TLS clients, but server {sid} would accept clients without TLS "
        f"on port {port}"
    )


def plan_of(make: Make, ensemble: Survey, access: Access, *, allow_plain: bool) -> ChangePlan:
    """Return the steps of a change and the reasons against it. Raises OperatorError as
    `plain_change` does."""
    change = plain_change(make, ensemble, access, allow_plain=allow_plain)
    plan = ChangePlan(ensemble, change)
    for line in change.joining:
        old = ensemble.membership.servers.get(line.id)
        if old is None:
            plan.joiners.append(look_at(line, ensemble, access))
            plan.refused += faults(plan.joiners[-1])
            port = plain_port_of(plan.joiners[-1].member)
            if port > 0 and not allow_plain and is_tls_only(ensemble, access, port):
                mend = f"remove that port from its zoo.cfg or dynamic file, or use {ALLOW_PLAIN}"
                plan.refused.append(Reason("plain_port", f"{_opens(line.id, port)}: {mend}"))
        else:
            plan.refused += taken(old, line, access.timeout_s)
    if change.successor is not None:
        for sid in change.leaving:
            plan.refused += still_there(change.before.servers[sid], access.timeout_s)
    ready = {joiner.line.id for joiner in plan.joiners if not any(faults(joiner))}
    running = ensemble.working() | ready
    plan.refused += changes.refusals(change, running, ensemble.unasked())
    return plan


def carry_out(plan: ChangePlan, access: Access) -> int:
    """Send the `reconfig` request, and return the version of the new configuration. Raises
    OperatorError."""

    hosts = ",".join(
        member.status.server for member in plan.ensemble.members if member.status.usable
    )
    joining, leaving, members = plan.change.request()
    version = plan.change.before.version
    try:
        with session(hosts, access) as client:
            data, _ = client.reconfig(joining, leaving, members, version)
    except ZkError as error:
        is_lost = error.code == Err.CONNECTION_LOSS
        if is_lost and (current := _version_now(plan, access)) is not None:
            return current
        unknown = f"the reconfiguration failed with error {error.code}", "see `zkd ensemble`"
        what, mend = REFUSED.get(error.code, unknown)
        raise OperatorError(what, hosts, mend, code=error.name) from None
    text = (data or b"").decode("utf-8", "replace")
    return int(text.rpartition("version=")[2] or "0", 16)


def _version_now(plan: ChangePlan, access: Access) -> int | None:
    """Return the new configuration's version if the change was made although its reply was lost;
    otherwise None. A leader that gives up its role closes its connections."""
    end = time.monotonic() + access.timeout_s
    wanted = plan.change.after.text().rpartition("\n")[0]
    while time.monotonic() < end:
        for member in plan.ensemble.members:
            membership = membership_at(member.status.server, access)
            if membership is not None and membership.text().rpartition("\n")[0] == wanted:
                return membership.version
        time.sleep(_LOOK_AGAIN_S)
    return None


def wait_for_all(plan: ChangePlan, access: Access) -> list[Reason]:
    """Wait until the members serve in their new roles, and return any remaining blockers."""
    known = [*plan.ensemble.members, *(joiner.member for joiner in plan.joiners)]
    staying = [member.status.server for member in known if member.id in plan.change.after.servers]
    end = time.monotonic() + SERVE_WITHIN_S
    while True:
        ensemble = survey(",".join(staying), access)
        reasons = list(blockers(ensemble))
        if not reasons or time.monotonic() >= end:
            return reasons
        time.sleep(_LOOK_AGAIN_S)


def plain_port(ensemble: Survey, access: Access) -> int | None:
    """The port without TLS that a new line gets; None if no member is known to have one."""
    if not access.secure:
        return address_of(ensemble.members[0].status.server)[1]
    ports = [plain_port_of(member) for member in ensemble.members]
    if access.config is not None:
        ports.append(access.config.listen_port)
    return next((port for port in ports if port > 0), None)


def plain_port_of(member: MemberInfo) -> int:
    """The port without TLS in a server's line or in its answer to `conf`; otherwise -1."""
    if member.line is not None and member.line.client is not None:
        return member.line.client.port
    return int(member.status.facts.get("client_port", -1))


def is_tls_only(ensemble: Survey, access: Access, port: int) -> bool:
    """Whether no member serves without TLS. Members that do not say so are tried at `port`."""
    if plain_port(ensemble, access) is not None:
        return False
    silent = (
        member
        for member in ensemble.members
        if member.status.serving and "client_port" not in member.status.facts
    )
    return not any(
        inquire(joined(member.host, port), access.timeout_s).serving for member in silent
    )


# -- the configuration file of a new server --------------------------------------------------------


def source_for(file: Path, server: str) -> Path:
    """Return the CONFIG from which `file` is made. Raises OperatorError if it cannot be made."""
    if (source := config_in(server)) is None:
        raise OperatorError("--write requires a member's CONFIG in -s", code="config_required")
    if on_disk.exists(file):
        raise OperatorError(
            "the file already exists", str(file), "choose another name", code="file_exists"
        )
    if not os.access(where := file.absolute().parent, os.W_OK):
        raise OperatorError(
            "this directory is not writable", str(where), "choose another directory"
        )
    return source


def write_first_configuration(
    file: Path, source: Path, membership: Membership, line: ServerLine
) -> None:
    """Write the new server's configuration with the mode of the member's configuration."""
    text = properties.decode(source.read_bytes())
    file.touch(0o600)  # there may be secrets in it
    shutil.copymode(source, file)
    file.write_text(for_new_server(text, membership, line))
    make_durable(file)
