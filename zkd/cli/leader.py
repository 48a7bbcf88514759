"""`zkd leader move`: transfer leadership to another member."""

from __future__ import annotations

import time

import click

from zkd.cli import options
from zkd.ops.client.target import Target
from zkd.ops.local.leadership import move_leader


@click.group(cls=options.Group)
def leader() -> None:
    """Transfer leadership to another member."""


@leader.command()
@click.argument("to", metavar="N", type=click.IntRange(0, 255))
@options.server()
@options.wait(
    "How long to wait for the new leader.",
    default="10s",
    type=options.DURATION_OR_0,
)
@options.as_json()
def move(to: int, target: Target, wait: float, as_json: bool) -> None:
    """Transfer leadership to server N without an election.

    Run this on the host of any zkd member, as the server's user. Server N must be a follower that
    runs zkd, and a majority of the servers must run zkd and reach its quorum port. Clients stay
    connected, and their writes wait briefly. If the transfer is not possible, the current leader
    stays and logs the reason, which the command prints if it runs on the leader. If server N is too
    slow, another server can be elected.

    A leader that is stopped with `systemctl stop` transfers leadership in the same way.

    Exit status: 0 if server N is the leader.
    """
    began = time.monotonic()
    before = move_leader(target.files, to, wait)
    took_s = time.monotonic() - began
    moved = f"server {to} is the leader instead of {before}, after {took_s:.2f} s"
    text = f"server {to} is already the leader" if before == to else moved
    options.print_result(
        as_json, {"leader": to, "before": before, "seconds": round(took_s, 3)}, text
    )
