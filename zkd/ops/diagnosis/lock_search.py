"""Reads the znodes that make up locks from a server, at one path or in a whole subtree."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from zkd.base.jute.protocol import Err
from zkd.ops.client.session import Client, ZkError
from zkd.ops.client.subtree.reading import Found, counter_of, leave_out, read, subtree
from zkd.telemetry.status.leaders import DATA_MAX, beside, leader_at, may_lead
from zkd.telemetry.status.locks import (
    NUMBERS,
    PERSISTENT_CONTENDER,
    Lock,
    Znode,
    identity_in,
    is_named_as_lock,
    lock_of,
    related_paths,
)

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

    def keep(self, found: Found) -> Znode:
        """Remember the data of a znode, in which recipes name their client."""
        if identity := identity_in(found.data):
            self.identities[found.path] = identity
        return Znode(found.path.rpartition("/")[2], found.stat.ephemeralOwner, found.stat.ctime)


class _Tree:
    """The tree for the rules of leaders. It asks the server for what has not been read yet."""

    def __init__(self, client: Client, top: str | None = None) -> None:
        """The caller puts the children of all znodes below `top` into `listed`."""
        self._inside = None if top is None else f"{top.rstrip('/')}/"
        self.known: dict[str, tuple[Znode, bytes]] = {}
        self.listed: dict[str, list[Znode]] = {}
        self._client = client
        self._aside = Search()

    def read(self, paths: Sequence[str]) -> Mapping[str, tuple[Znode, bytes]]:
        for found in read(self._client, [one for one in paths if one not in self.known], acl=False):
            if not isinstance(found, ZkError):
                self.keep(found)
            elif found.code not in (Err.NO_AUTH, Err.NO_NODE):
                raise found
        return {path: self.known[path] for path in paths if path in self.known}

    def children(self, path: str) -> Sequence[Znode]:
        if path in self.listed or (self._inside and path.startswith(self._inside)):
            return self.listed.get(path, ())
        try:
            return _children(self._client, path, self._aside)
        except ZkError as error:
            if error.code != Err.NO_AUTH:
                raise
            self._aside.refused.append(path)
            return []

    def keep(self, found: Found) -> None:
        self.known[found.path] = self._aside.keep(found), (found.data or b"")[: DATA_MAX + 1]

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
    found = Found(path, *client.get(path))
    znode = search.keep(found)
    tree.keep(found)
    children = tree.listed[path] = _children(client, path, search)
    others = related_paths(path, children)
    counters = _counters(client, [path, *others])
    related = {one: _children(client, one, search) for one in others if one in counters}
    znode = replace(znode, counter=counters.get(path, NUMBERS))
    if lock := tree.leader(path, search) or lock_of(path, znode, children, related):
        search.locks.append(lock)
    return search


def locks_below(client: Client, top: str) -> Search:
    """All locks at and below `top`, by path. Reads the whole subtree. Raises ZkError."""
    search, tree = Search(), _Tree(client, top)
    children = tree.listed
    for found in subtree(client, top, search.refused, acl=False):
        if found.path == top and found.stat.ephemeralOwner:
            return lock_at(client, top)
        parent, _, name = found.path.rpartition("/")
        if found.path != top and (found.stat.ephemeralOwner or _PART_NAME.fullmatch(name)):
            children.setdefault(parent or "/", []).append(search.keep(found))
            if may_lead(found.path):
                tree.keep(found)
    leaders = {path: lock for path in list(tree.known) if (lock := tree.leader(path, search))}
    search.locks += leaders.values()
    parts = {one for path, below in children.items() for one in related_paths(path, below)}
    counters = _counters(client, list(children.keys() | parts))
    related = {one: children.get(one, []) for one in parts if one in counters}
    for one in related_paths(top, children.get(top, ())):
        if one in related and not one.startswith(f"{top}/"):  # kazoo's waiters are beside `top`
            related[one] = _children(client, one, search)
    for path, below in children.items():
        if path not in parts:
            znode = Znode("", 0, 0, counters.get(path, NUMBERS))
            for held in _locks_in(path, znode, below, related):
                if held.path not in leaders and (lock := beside(held, leaders)):
                    search.locks.append(
                        lock if lock.part_of else tree.leader(lock.path, search) or lock
                    )
    search.locks.sort(key=lambda lock: lock.path)
    return search


def _counters(client: Client, paths: Sequence[str]) -> dict[str, int]:
    """The next sequence number of each znode that exists; NUMBERS if an ACL hides it."""
    counters = {}
    for path, found in zip(paths, read(client, paths, acl=False), strict=True):
        if not isinstance(found, ZkError):
            counters[path] = counter_of(found.stat)
        elif found.code == Err.NO_AUTH:
            counters[path] = NUMBERS
        elif found.code != Err.NO_NODE:
            raise found
    return counters


def _locks_in(
    path: str, parent: Znode, below: list[Znode], related: Mapping[str, Sequence[Znode]]
) -> Iterable[Lock]:
    """The lock that the children of `path` make up, or else those children that are locks."""
    if lock := lock_of(path, parent, below, related):
        return [lock]
    single = {f"{path.rstrip('/')}/{one.name}": one for one in below if one.owner}
    return filter(None, (lock_of(at, single[at], ()) for at in single if is_named_as_lock(at)))


def _children(client: Client, path: str, search: Search) -> list[Znode]:
    try:
        names, _ = client.children(path)
    except ZkError as error:
        leave_out(error, None)
        return []
    children = []
    for found in read(client, [f"{path.rstrip('/')}/{name}" for name in names], acl=False):
        if isinstance(found, ZkError):
            leave_out(found, search.refused)
        else:
            children.append(search.keep(found))
    return children
