"""`zkd locks`: who holds a lock, and who waits for it."""

from __future__ import annotations

import json
import time
from collections.abc import Mapping
from typing import Any, Final

import click

from zkd.base.escape import printable
from zkd.base.units import duration
from zkd.cli.subtree.access import as_a_client, checked, connected
from zkd.cli.tables import show
from zkd.client.access import Access
from zkd.client.session import NO_NODE, ZkError
from zkd.diagnosis.lock_search import Search, lock_at, locks_below
from zkd.diagnosis.session_owners import Owner, owners_of
from zkd.logs.format import stamp
from zkd.status.locks import Contender

ASK_S: Final = 2.0
"""The longest wait for a server to name the clients of sessions."""
SHOWN_MAX: Final = 60
"""Characters of an identity in the table."""
_UNKNOWN: Final = (
    "a client that is not known is disconnected, or its server is on another machine and has "
    "no `cons` in its 4lw.commands.whitelist"
)


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("path")
@as_a_client
@click.option("-R", "--recursive", is_flag=True, help="Find all locks at and below PATH.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@click.pass_context
def locks(
    context: click.Context, /, path: str, recursive: bool, as_json: bool, access: Access
) -> None:
    """Show who holds the lock at PATH and who waits for it, in their order.

    It knows the locks, semaphores and elections of Curator, kazoo and ZooKeeper's manual, and a
    single ephemeral znode. It names the leaders of Kafka, Solr, HBase, BookKeeper, Helix, Hadoop
    and Patroni. It works with Apache ZooKeeper, too. -R reads all data in the subtree.

    Exit status 0: a lock is held; 1: none is held; 2: an ACL hides znodes, so that is not known.
    """
    path = checked(path)
    absent = ""
    with connected(access) as client:
        try:
            search = (locks_below if recursive else lock_at)(client, path)
        except ZkError as error:
            if error.code != NO_NODE:
                raise
            search, absent = Search(), ": there is no such znode"
    sessions = {one.session for lock in search.locks for one in (*lock.holders, *lock.waiters)}
    owners = owners_of(sessions - {0}, access.hosts, access.within(ASK_S))
    found = [
        {
            "path": lock.path,
            "recipe": lock.recipe,
            "role": lock.role or None,
            "ordered": lock.ordered,
            "part_of": lock.part_of or None,
            "holders": [_described(one, search, owners) for one in lock.holders],
            "waiters": [_described(one, search, owners) for one in lock.waiters],
        }
        for lock in search.locks
    ]
    if as_json:
        click.echo(json.dumps({"locks": found, "refused": search.refused}))
    else:
        _print([lock for lock in found if not lock["part_of"]])
        if not found and not search.refused:
            where = "at or below" if recursive else "at"
            click.echo(f"no lock is held {where} {printable(path)}{absent}")
        if sessions - {0} - owners.keys():
            click.echo(_UNKNOWN, err=True)
    if unseen := sorted({*search.unseen} - {*search.refused}):
        first = printable(unseen[0])
        click.echo(f"more candidates may wait: an ACL hides {first}; use --auth", err=True)
    if search.refused:
        first, count = printable(search.refused[0]), len(search.refused)
        click.echo(f"incomplete: ACLs hide {count} znodes, such as {first}; use --auth", err=True)
    context.exit(2 if search.refused else 0 if found else 1)


def _described(one: Contender, search: Search, owners: Mapping[int, Owner]) -> dict[str, Any]:
    owner = owners.get(one.session)
    return {
        "znode": one.path,
        "mode": one.mode,
        "member": one.member or None,
        "session": hex(one.session % (1 << 64)) if one.session else None,
        "client": owner and owner.address,
        "user": (owner and owner.user) or None,
        "identity": search.identities.get(one.path),
        "since": stamp(one.since_ms / 1000),
        "since_ms": one.since_ms,
    }


def _print(found: list[dict[str, Any]]) -> None:
    now_ms = time.time() * 1000
    for number, lock in enumerate(found):
        if lock["role"]:
            held = f"{lock['role']}: {printable(lock['holders'][0]['member'])}"
        else:
            held = f"{lock['recipe']}, {len(lock['holders'])} holding"
        title = f"{printable(lock['path'])}: {held}, {len(lock['waiters'])} waiting"
        click.echo("\n" * bool(number) + title)
        rows = [_cells("holds", one, now_ms) for one in lock["holders"]]
        for place, one in enumerate(lock["waiters"], 1):
            rows.append(_cells(f"waits {place}" if lock["ordered"] else "waits", one, now_ms))
        show(("State", "Mode", "Asked", "Session", "Client", "User", "Identity"), rows)


def _cells(state: str, one: Mapping[str, Any], now_ms: float) -> tuple[str, ...]:
    identity = one["member"] or one["identity"] or "-"
    return (
        state,
        one["mode"],
        f"{duration(max(0, now_ms - one['since_ms']))} ago",
        one["session"] or "persistent",
        one["client"] or "not known",
        one["user"] or "-",
        identity[:SHOWN_MAX] + "..." * (len(identity) > SHOWN_MAX),
    )
