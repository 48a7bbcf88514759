"""`zkd leader`: which member of an ensemble leads, and that another one should."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import Any, Final

import click

from zkd.base.errors import OperatorError
from zkd.bus.queries import MoveLeader, Query, Statistics
from zkd.cli.files import server_of, which_server
from zkd.config import Config
from zkd.local.processes import ask

LOOK_S: Final = 0.02


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
def leader() -> None:
    """Make another member of the ensemble the leader."""


@leader.command()
@click.argument("to", metavar="N", type=click.IntRange(0, 255))
@which_server
@click.option(
    "-t", "--timeout",
    default=10.0, show_default=True, metavar="SECONDS", help="How long to wait for the new leader.",
)  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def move(
    to: int,
    config: Path | None,
    data: Path | None,
    log_dir: Path | None,
    timeout: float,
    as_json: bool,
) -> None:
    """Make server N the leader, without an election.

    Run this on the machine of any zkd member, as its user. Server N has to run zkd and be a
    follower, and a majority of the servers has to run zkd. Clients reconnect and keep their
    sessions. Exit status 0: N is the leader.
    """
    server = server_of(config, data, log_dir)
    if not server.distributed:
        raise OperatorError(
            "this server is not in an ensemble", str(server.data_dir), "give a member's CONFIG"
        )
    if to not in server.membership.servers:
        known = ", ".join(map(str, sorted(server.membership.servers)))
        raise OperatorError("there is no such server", f"server.{to}", f"choose one of {known}")
    began = time.monotonic()
    before = _serving(server, began + timeout).get("leader_id")
    if before != to:
        _peer(server, MoveLeader(to))
        _wait(server, to, began + timeout)
    took_s = time.monotonic() - began
    if as_json:
        click.echo(json.dumps({"leader": to, "before": before, "seconds": round(took_s, 3)}))
    elif before == to:
        click.echo(f"server {to} is already the leader")
    else:
        click.echo(f"server {to} is the leader instead of {before}, after {took_s:.2f} s")


def _peer(server: Config, query: Query) -> dict[str, Any]:
    return ask(server, ("peer",), query)["peer"]


def _serving(server: Config, until: float) -> dict[str, Any]:
    """What this member says; while it serves nobody (another one has just begun to lead), later."""
    while not (answer := _peer(server, Statistics()))["serving"] and time.monotonic() < until:
        time.sleep(LOOK_S)
    return answer


def _wait(server: Config, to: int, until: float) -> None:
    """Until this member serves under the new leader. OperatorError if that does not come.

    On a busy machine the others may not find the new leader in time, and elect another one: it is
    asked again then. A leader that refuses has said so long before."""
    again_s = 2 * max(server.tick_time / 1000, 1.0)
    ask_at = time.monotonic() + again_s
    while True:
        answer = _peer(server, Statistics())
        if answer.get("leader_id") == to and answer["serving"]:
            return
        if answer["serving"] and time.monotonic() > ask_at:
            ask_at = time.monotonic() + again_s
            answer = _peer(server, MoveLeader(to))
        if answer.get("move_refused"):
            raise OperatorError(
                answer["move_refused"], f"server.{to}", "see `zkd status` of that server"
            )
        if time.monotonic() > until:
            leads = answer.get("leader_id")
            raise OperatorError(
                f"server {leads} leads, not {to}" if leads is not None else "no server leads",
                str(server.data_dir),
                "see leader.move_refused in the leader's log; a leader that runs Apache "
                "ZooKeeper cannot do this",
            )
        time.sleep(LOOK_S)
