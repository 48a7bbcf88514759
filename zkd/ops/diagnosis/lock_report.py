"""Finds the locks at a path together with the clients that hold them or wait, for `zkd locks`."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

from zmq import ZMQError

from zkd.base.bus.queries import Statistics
from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import Err
from zkd.ops.client.access import connected
from zkd.ops.client.addresses import address_of
from zkd.ops.client.session import Client, ZkError, ignoring
from zkd.ops.client.subtree.lines import joined
from zkd.ops.client.subtree.reading import Found, counter_of, leave_out, read, subtree
from zkd.ops.client.target import Target
from zkd.ops.client.words import ask
from zkd.ops.diagnosis.readings import sockets_at
from zkd.ops.ensemble.survey import survey
from zkd.ops.local import views
from zkd.ops.local.members import Replies
from zkd.ops.local.processes import answers_at
from zkd.storage.treefile.schema import signed, unsigned
from zkd.telemetry.logs.format import stamp
from zkd.telemetry.status.leaders import DATA_MAX, beside, leader_at, may_lead
from zkd.telemetry.status.locks import (
    NUMBERS,
    PERSISTENT_CONTENDER,
    Contender,
    Lock,
    LockZnode,
    identity_in,
    is_named_as_lock,
    lock_of,
    related_paths,
)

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
    replies: Replies
    """Names the silent members, if a session has no known connection."""
    exists: bool = True
    has_unknown_clients: bool = False


def held_locks(target: Target, path: str, *, recursive: bool) -> Report:
    """Return the lock at `path`, or all locks at and below it. Raises OperatorError."""
    with connected(target) as client:
        try:
            search = (locks_below if recursive else lock_at)(client, path)
        except ZkError as error:
            if error.code != Err.NO_NODE:
                raise
            return Report([], [], [], Replies(), exists=False)
    sessions = {party.session for lock in search.locks for party in (*lock.holders, *lock.waiters)}
    sessions.discard(0)
    owners, replies = owners_of(sessions, target.within(ASK_S))
    held = [
        {
            "path": lock.path,
            "recipe": lock.recipe,
            "role": lock.role or None,
            "ordered": lock.ordered,
            "part_of": lock.part_of or None,
            "holders": [_described(holder, search, owners) for holder in lock.holders],
            "waiters": [_described(waiter, search, owners) for waiter in lock.waiters],
        }
        for lock in search.locks
    ]
    unseen, unknown = sorted({*search.unseen} - {*search.refused}), sessions - owners.keys()
    if not unknown and all(owner.is_connected for owner in owners.values()):
        replies = Replies()
    return Report(held, search.refused, unseen, replies, has_unknown_clients=bool(unknown))


def _described(contender: Contender, search: Search, owners: Mapping[int, Owner]) -> dict[str, Any]:
    owner = owners.get(contender.session)
    return {
        "znode": contender.path,
        "mode": contender.mode,
        "member": contender.member or None,
        "session": hex(unsigned(contender.session)) if contender.session else None,
        "client": owner.address if owner and owner.is_connected else None,
        "last_client": owner.address if owner and not owner.is_connected else None,
        "user": (owner and owner.user) or None,
        "server": owner.server if owner and owner.is_connected else None,
        "identity": search.identities.get(contender.path),
        "since": stamp(contender.since_ms / 1000),
        "since_ms": contender.since_ms,
    }


@dataclass(frozen=True, slots=True)
class Owner:
    """A session's client. `user` is empty if it has not logged in, or the server does not say.
    `server` is the ID of its member; None for a standalone server, or if the ID is not known."""

    address: str
    user: str = ""
    server: int | None = None
    is_connected: bool = True


def owners_of(sessions: Collection[int], target: Target) -> tuple[dict[int, Owner], Replies]:
    """Return the client of each session that a server names, and the members that were silent.

    A zkd server on this host asks the other members. Only for the remaining sessions does this
    function contact the other members' client ports.
    """
    given = target.addresses
    owners: dict[int, Owner] = {}
    replies: Replies | None = None
    by_words: dict[str, dict[int, Owner]] = {}
    departed: dict[int, Owner] = {}

    def wanted() -> set[int]:
        return {session for session in sessions if session not in owners}

    def ask_server(server: str) -> None:
        nonlocal replies
        try:
            sockets = sockets_at(target, server)
            own = _by_sockets(sockets, wanted(), target.timeout_s)
        except OperatorError, OSError, ZMQError:
            by_words[server] = _by_word(server, target)
            owners.update(by_words[server] | owners)
            return
        owners.update(own)
        if replies is None and wanted():
            with suppress(OperatorError):
                members = views.all_members(sockets)
                others = views.connections(members, wanted(), _FIELDS, departed=True)
                replies = others.replies
                for session, row in others.by_session.items():
                    owners[session] = Owner(row["address"], row["main_user"], row["server"] or None)
                for session, row in others.departed.items():
                    departed[session] = Owner(row["address"], row["user"] or "", is_connected=False)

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
                    owners |= {
                        session: replace(owner, server=member.id)
                        for session, owner in named
                        if owners[session] is owner
                    }
    known = {session: owners[session] for session in sessions if session in owners}
    return departed | known, replies or Replies()


def _by_sockets(sockets: Path, sessions: Collection[int], timeout_s: float) -> dict[int, Owner]:
    """Ask a zkd server of this machine, which needs no word on a whitelist."""
    answers, _ = answers_at(sockets, Statistics(owners=list(sessions)), timeout_s)
    peer = answers.get("peer", {})
    server = None if peer.get("mode") == "standalone" else peer.get("server_id")
    owners = (answer.get("owners", {}).items() for answer in answers.values())
    return {sid: Owner(at, user, server) for some in owners for sid, (at, user) in some}


def _by_word(server: str, target: Target) -> dict[int, Owner]:
    try:
        text = ask(*address_of(server), "cons", target.timeout_s, target.context())
    except OSError:
        return {}
    return {signed(int(sid, 16)): Owner(address) for address, sid in _CONNECTION.findall(text)}


# -- the search ------------------------------------------------------------------------------------

_PART_NAME: Final = re.compile(f"leases|locks|{PERSISTENT_CONTENDER.pattern}")
"""Persistent znodes that can be parts of a lock."""


@dataclass(slots=True)
class Search:
    """The locks that were found, the data of their znodes, and the paths that an ACL hides."""

    locks: list[Lock] = field(default_factory=list)
    identities: dict[str, str] = field(default_factory=dict)
    refused: list[str] = field(default_factory=list)
    unseen: list[str] = field(default_factory=list)
    """Hidden paths elsewhere in the tree that may have further candidates for a leadership."""

    def keep(self, znode: Found) -> LockZnode:
        """Remember the data of a znode, in which recipes name their client."""
        if identity := identity_in(znode.data):
            self.identities[znode.path] = identity
        return LockZnode(znode.path.rpartition("/")[2], znode.stat.ephemeralOwner, znode.stat.ctime)


class _Tree:
    """The tree for the rules of leaders. It asks the server for what has not been read yet."""

    def __init__(self, client: Client, top: str | None = None) -> None:
        """The caller puts the children of all znodes below `top` into `listed`."""
        self._inside = None if top is None else f"{top.rstrip('/')}/"
        self.known: dict[str, tuple[LockZnode, bytes]] = {}
        self.listed: dict[str, list[LockZnode]] = {}
        self._client = client
        self._aside = Search()

    def read(self, paths: Sequence[str]) -> Mapping[str, tuple[LockZnode, bytes]]:
        unread = [path for path in paths if path not in self.known]
        for znode in read(self._client, unread, acl=False):
            if not isinstance(znode, ZkError):
                self.keep(znode)
            elif znode.code not in (Err.NO_AUTH, Err.NO_NODE):
                raise znode
        return {path: self.known[path] for path in paths if path in self.known}

    def children(self, path: str) -> Sequence[LockZnode]:
        if path in self.listed or (self._inside and path.startswith(self._inside)):
            return self.listed.get(path, ())
        with ignoring(Err.NO_AUTH):
            return _children(self._client, path, self._aside)
        self._aside.refused.append(path)
        return []

    def keep(self, znode: Found) -> None:
        self.known[znode.path] = self._aside.keep(znode), (znode.data or b"")[: DATA_MAX + 1]

    def leader(self, path: str, search: Search) -> Lock | None:
        """The leadership at `path`. What was read for it is added to `search`."""
        self._aside = Search()
        if lock := leader_at(path, self):
            search.identities |= self._aside.identities
            search.unseen += self._aside.refused
        return lock


def lock_at(client: Client, path: str) -> Search:
    """The lock at `path`, if one is held. Raises ZkError, also if there is no such znode."""
    search, tree = Search(), _Tree(client)
    top = Found(path, *client.get(path))
    znode = search.keep(top)
    tree.keep(top)
    children = tree.listed[path] = _children(client, path, search)
    others = related_paths(path, children)
    counters = _counters(client, [path, *others])
    related = {other: _children(client, other, search) for other in others if other in counters}
    znode = replace(znode, counter=counters.get(path, NUMBERS))
    if lock := tree.leader(path, search) or lock_of(path, znode, children, related):
        search.locks.append(lock)
    return search


def locks_below(client: Client, top: str) -> Search:
    """All locks at and below `top`, by path. Reads the whole subtree. Raises ZkError."""
    search, tree = Search(), _Tree(client, top)
    children = tree.listed
    for znode in subtree(client, top, search.refused, acl=False):
        if znode.path == top and znode.stat.ephemeralOwner:
            return lock_at(client, top)
        parent, _, name = znode.path.rpartition("/")
        if znode.path != top and (znode.stat.ephemeralOwner or _PART_NAME.fullmatch(name)):
            children.setdefault(parent or "/", []).append(search.keep(znode))
            if may_lead(znode.path):
                tree.keep(znode)
    leaders = {path: lock for path in list(tree.known) if (lock := tree.leader(path, search))}
    search.locks += leaders.values()
    parts = {related for path, below in children.items() for related in related_paths(path, below)}
    counters = _counters(client, list(children.keys() | parts))
    related = {part: children.get(part, []) for part in parts if part in counters}
    for sibling in related_paths(top, children.get(top, ())):
        # kazoo's waiters are beside `top`.
        if sibling in related and not sibling.startswith(f"{top}/"):
            related[sibling] = _children(client, sibling, search)
    for path, below in children.items():
        if path not in parts:
            parent_znode = LockZnode("", 0, 0, counters.get(path, NUMBERS))
            for held in _locks_in(path, parent_znode, below, related):
                if held.path not in leaders and (lock := beside(held, leaders)):
                    search.locks.append(
                        lock if lock.part_of else tree.leader(lock.path, search) or lock
                    )
    search.locks.sort(key=lambda lock: lock.path)
    return search


def _counters(client: Client, paths: Sequence[str]) -> dict[str, int]:
    """The next sequence number of each znode that exists; NUMBERS if an ACL hides it."""
    counters = {}
    for path, znode in zip(paths, read(client, paths, acl=False), strict=True):
        if not isinstance(znode, ZkError):
            counters[path] = counter_of(znode.stat)
        elif znode.code == Err.NO_AUTH:
            counters[path] = NUMBERS
        elif znode.code != Err.NO_NODE:
            raise znode
    return counters


def _locks_in(
    path: str, parent: LockZnode, below: list[LockZnode], related: Mapping[str, Sequence[LockZnode]]
) -> Iterable[Lock]:
    """The lock that the children of `path` make up, or else those children that are locks."""
    if lock := lock_of(path, parent, below, related):
        return [lock]
    single = {joined(path, child.name): child for child in below if child.owner}
    return filter(None, (lock_of(at, single[at], ()) for at in single if is_named_as_lock(at)))


def _children(client: Client, path: str, search: Search) -> list[LockZnode]:
    names: list[str] = []
    with ignoring(Err.NO_NODE):
        names, _ = client.children(path)
    children = []
    for znode in read(client, [joined(path, name) for name in names], acl=False):
        if isinstance(znode, ZkError):
            leave_out(znode, search.refused)
        else:
            children.append(search.keep(znode))
    return children
