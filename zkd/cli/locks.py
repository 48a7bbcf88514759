"""`zkd locks`: show the holders and waiters of locks."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any, Final

import click

from zkd.base.escape import printable
from zkd.base.units import duration, plural
from zkd.cli import options, terminal
from zkd.cli.tables import show
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.lock_report import held_locks

SHOWN_MAX: Final = 60
"""Characters of an identity in the table."""
_UNKNOWN: Final = (
    "a client shown as unknown is disconnected, or its server was not reached; run this on a zkd "
    "member's host, or allow `cons` in 4lw.commands.whitelist"
)


@click.command()
@click.argument("path", type=options.ZNODE)
@options.server(options.SESSION_S)
@options.recursive("Find all locks at and below PATH. Reads all data in the subtree.")
@options.as_json()
def locks(path: str, target: Target, recursive: bool, as_json: bool) -> None:
    """Show who holds the lock at PATH and who is waiting for it, in queue order.

    The command recognizes the locks, semaphores and elections of Curator, kazoo and ZooKeeper's
    documented recipes, and locks that consist of one ephemeral znode. It also identifies the
    leaders of Kafka, Solr, HBase, BookKeeper, Helix, Hadoop and Patroni. It works with Apache
    ZooKeeper too.

    Exit status: 0 if a lock is held, 1 if no lock is held, 2 if an ACL hides znodes, so that the
    result is unknown.
    """
    report = held_locks(target, path, recursive=recursive)
    if as_json:
        silent = report.replies.silent_json()
        options.print_json(
            {"locks": report.locks, "refused": report.refused, "silent_members": silent}
        )
    else:
        _print([lock for lock in report.locks if not lock["part_of"]])
        if not report.locks and not report.refused:
            absent = "" if report.exists else ": there is no such znode"
            terminal.say(f"no lock is held {'at or below' if recursive else 'at'} {path}{absent}")
        options.warn_of(report.replies.warnings())
        if report.has_unknown_clients:
            terminal.tell(_UNKNOWN)
    if report.unseen:
        first = printable(report.unseen[0])
        terminal.tell(f"more candidates may be waiting: an ACL hides {first}; use --auth")
    if report.refused:
        first, count = printable(report.refused[0]), len(report.refused)
        terminal.tell(
            f"incomplete: ACLs hide {plural(count, 'znode')}, such as {first}; use --auth"
        )
    raise SystemExit(2 if report.refused else 0 if report.locks else 1)


def _print(locks: list[dict[str, Any]]) -> None:
    now_ms = time.time() * 1000
    contenders = [contender for lock in locks for contender in (*lock["holders"], *lock["waiters"])]
    titles = ["State", "Mode", "Requested", "Session", "Client", "User", "Identity"]
    titles += ["Server"] * any(contender["server"] is not None for contender in contenders)
    for number, lock in enumerate(locks):
        if lock["role"]:
            held = f"{lock['role']}: {lock['holders'][0]['member']}"
        else:
            held = f"{lock['recipe']}, {len(lock['holders'])} holding"
        if number:
            click.echo()
        terminal.say(f"{lock['path']}: {held}, {len(lock['waiters'])} waiting")
        rows = [_cells("holds", holder, now_ms) for holder in lock["holders"]]
        for place, waiter in enumerate(lock["waiters"], 1):
            rows.append(_cells(f"waits {place}" if lock["ordered"] else "waits", waiter, now_ms))
        show(titles, [row[: len(titles)] for row in rows])


def _cells(state: str, contender: Mapping[str, Any], now_ms: float) -> tuple[str, ...]:
    identity = contender["member"] or contender["identity"] or "-"
    last = contender["last_client"]
    return (
        state,
        contender["mode"],
        f"{duration(max(0, now_ms - contender['since_ms']))} ago",
        contender["session"] or "persistent",
        contender["client"] or (f"{last} (disconnected)" if last else "unknown"),
        contender["user"] or "-",
        identity[:SHOWN_MAX] + "..." * (len(identity) > SHOWN_MAX),
        "-" if contender["server"] is None else str(contender["server"]),
    )
