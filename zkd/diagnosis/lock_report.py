"""Finds the locks at a path together with the clients that hold them or wait, for `zkd locks`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from zkd.client.access import connected
from zkd.client.session import ZkError
from zkd.client.target import Target
from zkd.diagnosis.lock_search import Search, lock_at, locks_below
from zkd.diagnosis.session_owners import Owner, owners_of
from zkd.jute.protocol import Err
from zkd.logs.format import stamp
from zkd.status.locks import Contender
from zkd.storage.schema import unsigned

ASK_S: Final = 2.0
"""The longest wait for a server to name the clients of sessions."""


@dataclass(frozen=True, slots=True)
class Report:
    """The locks as `zkd locks --json` lists them. `refused` and `unseen` are as in `Search`."""

    locks: list[dict[str, Any]]
    refused: list[str]
    unseen: list[str]
    exists: bool
    has_unknown_clients: bool


def held_locks(target: Target, path: str, *, recursive: bool) -> Report:
    """Return the lock at `path`, or all locks at and below it. Raises OperatorError."""
    with connected(target) as client:
        try:
            search = (locks_below if recursive else lock_at)(client, path)
        except ZkError as error:
            if error.code != Err.NO_NODE:
                raise
            return Report([], [], [], exists=False, has_unknown_clients=False)
    contenders = (one for lock in search.locks for one in (*lock.holders, *lock.waiters))
    sessions = {one.session for one in contenders} - {0}
    owners = owners_of(sessions, target.within(ASK_S))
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
    unseen, unknown = sorted({*search.unseen} - {*search.refused}), sessions - owners.keys()
    return Report(found, search.refused, unseen, exists=True, has_unknown_clients=bool(unknown))


def _described(one: Contender, search: Search, owners: Mapping[int, Owner]) -> dict[str, Any]:
    owner = owners.get(one.session)
    return {
        "znode": one.path,
        "mode": one.mode,
        "member": one.member or None,
        "session": hex(unsigned(one.session)) if one.session else None,
        "client": owner and owner.address,
        "user": (owner and owner.user) or None,
        "identity": search.identities.get(one.path),
        "since": stamp(one.since_ms / 1000),
        "since_ms": one.since_ms,
    }
