"""Finds the locks at a path together with the clients that hold them or wait, for `zkd locks`."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from zmq import ZMQError

from zkd.base.bus.queries import Statistics
from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import Err
from zkd.ops.client.access import connected
from zkd.ops.client.addresses import address_of
from zkd.ops.client.session import ZkError
from zkd.ops.client.target import Target
from zkd.ops.client.words import ask
from zkd.ops.diagnosis.lock_search import Search, lock_at, locks_below
from zkd.ops.diagnosis.readings import sockets_at
from zkd.ops.ensemble.survey import survey
from zkd.ops.local import views
from zkd.ops.local.members import Replies
from zkd.ops.local.processes import answers_at
from zkd.storage.treefile.schema import signed, unsigned
from zkd.telemetry.logs.format import stamp
from zkd.telemetry.status.locks import Contender

ASK_S: Final = 2.0
"""The longest wait for a server to name the clients of sessions."""
_FIELDS: Final = ("address", "main_user")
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
    replies: Replies
    """Names the silent members, if the client of a session is unknown."""


def held_locks(target: Target, path: str, *, recursive: bool) -> Report:
    """Return the lock at `path`, or all locks at and below it. Raises OperatorError."""
    with connected(target) as client:
        try:
            search = (locks_below if recursive else lock_at)(client, path)
        except ZkError as error:
            if error.code != Err.NO_NODE:
                raise
            return Report([], [], [], exists=False, has_unknown_clients=False, replies=Replies())
    contenders = (one for lock in search.locks for one in (*lock.holders, *lock.waiters))
    sessions = {one.session for one in contenders} - {0}
    owners, replies = owners_of(sessions, target.within(ASK_S))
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
    return Report(
        found,
        search.refused,
        unseen,
        exists=True,
        has_unknown_clients=bool(unknown),
        replies=replies if unknown else Replies(),
    )


def _described(one: Contender, search: Search, owners: Mapping[int, Owner]) -> dict[str, Any]:
    owner = owners.get(one.session)
    return {
        "znode": one.path,
        "mode": one.mode,
        "member": one.member or None,
        "session": hex(unsigned(one.session)) if one.session else None,
        "client": owner and owner.address,
        "user": (owner and owner.user) or None,
        "server": owner and owner.server,
        "identity": search.identities.get(one.path),
        "since": stamp(one.since_ms / 1000),
        "since_ms": one.since_ms,
    }


@dataclass(frozen=True, slots=True)
class Owner:
    """A connected client. `user` is empty if it has not logged in, or the server does not say.
    `server` is the ID of its member; None for a standalone server, or if the ID is not known."""

    address: str
    user: str = ""
    server: int | None = None


def owners_of(sessions: Collection[int], target: Target) -> tuple[dict[int, Owner], Replies]:
    """Return the client of each session that a server names, and the members that were silent.

    A zkd server on this host asks the other members. Only for the remaining sessions does this
    function contact the other members' client ports.
    """
    given = target.addresses
    found: dict[int, Owner] = {}
    replies: Replies | None = None
    by_words: dict[str, dict[int, Owner]] = {}

    def wanted() -> set[int]:
        return {one for one in sessions if one not in found}

    def ask_server(server: str) -> None:
        nonlocal replies
        try:
            sockets = sockets_at(target, server)
            own, is_member = _by_sockets(sockets, wanted(), target.timeout_s)
        except (OperatorError, OSError, ZMQError):
            by_words[server] = _by_word(server, target)
            found.update(by_words[server] | found)
            return
        found.update(own)
        if is_member and replies is None and wanted():
            with suppress(OperatorError):
                others = views.connections(views.all_members(sockets), wanted(), _FIELDS)
                replies = others.replies
                for session, row in others.by_session.items():
                    found[session] = Owner(row["address"], row["main_user"], row["server"])

    for server in given:
        if wanted():
            ask_server(server)
    may_be_elsewhere = wanted() and (replies is None or replies.silent)
    if may_be_elsewhere or any(by_words.values()):
        with suppress(OperatorError):
            for member in survey(",".join(given), target).members:
                server = member.status.server
                if wanted() and member.status.serving and server not in given:
                    ask_server(server)
                if member.line is not None:
                    named = by_words.get(server, {}).items()
                    found |= {
                        session: replace(owner, server=member.id)
                        for session, owner in named
                        if found[session] is owner
                    }
    return {
        session: found[session] for session in sessions if session in found
    }, replies or Replies()


def _by_sockets(
    sockets: Path, sessions: Collection[int], timeout_s: float
) -> tuple[dict[int, Owner], bool]:
    """Ask a zkd server of this machine, which needs no word on a whitelist. Also returns whether
    the server may have other members."""
    answers, _ = answers_at(sockets, Statistics(owners=list(sessions)), timeout_s)
    peer = answers.get("peer", {})
    is_member = peer.get("mode") != "standalone"
    server = peer.get("server_id") if is_member else None
    owners = (answer.get("owners", {}).items() for answer in answers.values())
    return {sid: Owner(at, user, server) for some in owners for sid, (at, user) in some}, is_member


def _by_word(server: str, target: Target) -> dict[int, Owner]:
    try:
        text = ask(*address_of(server), "cons", target.timeout_s, target.context())
    except OSError:
        return {}
    return {signed(int(sid, 16)): Owner(address) for address, sid in _CONNECTION.findall(text)}
