"""Finds the locks at a path together with the clients that hold them or wait, for `zkd locks`."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from zmq import ZMQError

from zkd.base.errors import OperatorError
from zkd.bus.queries import Statistics
from zkd.client.access import connected
from zkd.client.addresses import address_of
from zkd.client.session import ZkError
from zkd.client.target import Target
from zkd.client.words import ask
from zkd.diagnosis.lock_search import Search, lock_at, locks_below
from zkd.diagnosis.readings import sockets_at
from zkd.ensemble.survey import survey
from zkd.jute.protocol import Err
from zkd.local.processes import answers_at
from zkd.logs.format import stamp
from zkd.status.locks import Contender
from zkd.storage.schema import signed, unsigned

ASK_S: Final = 2.0
"""The longest wait for a server to name the clients of sessions."""
_CONNECTION: Final = re.compile(r"^ [^/\n]*/(\S+:\d+)\[\w+\]\(.*?\bsid=0x([0-9a-f]+)", re.MULTILINE)
"""A line of the answer to `cons`."""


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


@dataclass(frozen=True, slots=True)
class Owner:
    """A connected client. `user` is empty if it has not logged in, or the server does not say."""

    address: str
    user: str = ""


def owners_of(sessions: Collection[int], target: Target) -> dict[int, Owner]:
    """Return the client of each session that a server names.

    The other members of the ensemble are asked only for sessions that the target does not have.
    """
    given = target.addresses
    found: dict[int, Owner] = {}

    def ask_each(servers: list[str]) -> None:
        for server in servers:
            if wanted := [one for one in sessions if one not in found]:
                found.update(_by_sockets(server, wanted, target) or _by_word(server, target))

    ask_each(given)
    if any(one not in found for one in sessions):
        with suppress(OperatorError):
            members = survey(",".join(given), target).members
            serving = [one.status.server for one in members if one.status.serving]
            ask_each([server for server in serving if server not in given])
    return {session: found[session] for session in sessions if session in found}


def _by_sockets(server: str, sessions: list[int], target: Target) -> dict[int, Owner]:
    """Ask a zkd server of this machine, which needs no word on a whitelist."""
    try:
        query = Statistics(owners=sessions)
        answers, _ = answers_at(sockets_at(target, server), query, target.timeout_s)
    except (OperatorError, OSError, ZMQError):
        return {}
    owners = (answer.get("owners", {}) for answer in answers.values())
    return {session: Owner(*owner) for some in owners for session, owner in some.items()}


def _by_word(server: str, target: Target) -> dict[int, Owner]:
    try:
        text = ask(*address_of(server), "cons", target.timeout_s, target.context())
    except OSError:
        return {}
    return {signed(int(sid, 16)): Owner(address) for address, sid in _CONNECTION.findall(text)}
