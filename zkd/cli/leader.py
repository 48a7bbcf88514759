"""`zkd leader`: which member of an ensemble leads, and that another one should."""

from __future__ import annotations

import time

import click

from zkd.cli import options
from zkd.client.target import Target
from zkd.local.leadership import move_leader


@click.group()
def leader() -> None:
    """Make another member of the ensemble the leader."""


@leader.command()
@click.argument("to", metavar="N", type=click.IntRange(0, 255))
@options.server()
@options.wait(
    "How long to wait for the new leader.",
    default="10s",
    old=["-t", "--timeout"],
    type=options.DURATION_OR_0,
)
@options.as_json()
def move(to: int, target: Target, wait: float, as_json: bool) -> None:
    """Make server N the leader, without an election.

    Run this on the machine of any zkd member, as its user. Server N has to run zkd and be a
    follower, and a majority of the servers has to run zkd. Clients reconnect and keep their
    sessions. Exit status 0: N is the leader.
    """
    began = time.monotonic()
    before = move_leader(target.files, to, wait)
    took_s = time.monotonic() - began
    moved = f"server {to} is the leader instead of {before}, after {took_s:.2f} s"
    text = f"server {to} is already the leader" if before == to else moved
    options.print_result(
        as_json, {"leader": to, "before": before, "seconds": round(took_s, 3)}, text
    )
