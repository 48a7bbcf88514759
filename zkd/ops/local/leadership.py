"""Transfers the leadership of an ensemble through a member on this machine."""

from __future__ import annotations

import re
import time
from typing import Final

from zkd.base.bus.queries import MoveLeader, Query, Reply, Statistics
from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.ops.local.processes import ask
from zkd.telemetry.status.reasons import Complaint

LOOK_S: Final = 0.02


def move_leader(server: Config, to: int, within_s: float) -> int | None:
    """Make server `to` the leader, and return the id of the previous leader. `server` is any
    member. Raises OperatorError."""
    until = time.monotonic() + within_s
    membership = _peer(server, Statistics(["ensemble"])).get("membership")
    if membership is None:
        raise OperatorError(
            "this server is not a member of an ensemble",
            str(server.data_dir),
            "specify a member's CONFIG",
            code="not_a_member",
        )
    members = sorted(map(int, re.findall(r"^server\.(\d+)=", membership, re.MULTILINE)))
    if to not in members:
        known = ", ".join(map(str, members))
        raise OperatorError(
            "no such server", f"server.{to}", f"choose one of {known}", code="no_such_member"
        )
    while not (answer := _peer(server, Statistics()))["serving"] and time.monotonic() < until:
        time.sleep(LOOK_S)  # another member has just begun to lead
    before: int | None = answer.get("leader_id")
    if before != to:
        _peer(server, MoveLeader(to))
        _wait(server, to, until)
    return before


def _peer(server: Config, query: Query) -> Reply:
    return ask(server, ("peer",), query)["peer"]


def _wait(server: Config, to: int, until: float) -> None:
    """Wait until this member serves under the new leader. Raises OperatorError.

    On a busy machine the others may not find the new leader in time, and elect another one: it is
    asked again then. A refusal arrives well before that."""
    again_s = 2 * max(server.tick_time / 1000, 1.0)
    ask_at = time.monotonic() + again_s
    while True:
        answer = _peer(server, Statistics())
        if answer.get("leader_id") == to and answer["serving"]:
            return
        if answer["serving"] and not answer.get("move_refused") and time.monotonic() > ask_at:
            ask_at = time.monotonic() + again_s
            answer = _peer(server, MoveLeader(to))
        if answer.get("move_refused"):
            raise OperatorError(
                answer["move_refused"],
                f"server.{to}",
                "run `zkd status` on that server",
                code="move_refused",
            )
        if time.monotonic() > until:
            leads = answer.get("leader_id")
            if leads == to:
                raise OperatorError(
                    f"server {to} is the new leader, but this member does not serve yet",
                    str(server.data_dir),
                    f"run `zkd status` on server {to}, and check that its quorum port is reachable",
                )
            raise _not_moved(server, to, answer)
        time.sleep(LOOK_S)


def _not_moved(server: Config, to: int, answer: Reply) -> OperatorError:
    """Return the error for a move without effect. Only the leader learns of a refusal, but this
    member may have found a fault at server `to` itself."""
    leads = answer.get("leader_id")
    what = "there is no leader" if leads is None else f"the leader is server {leads}, not {to}"
    latent = (Complaint(*row) for row in answer.get("latent", ()))
    if faults := "; ".join(one.text for one in latent if one.member == to):
        return OperatorError(f"{what}: {faults}", str(server.data_dir), "correct that, and repeat")
    mend = (
        "see leader.move_refused in the leader's log; an Apache ZooKeeper leader cannot transfer "
        "leadership"
    )
    return OperatorError(what, str(server.data_dir), mend)
