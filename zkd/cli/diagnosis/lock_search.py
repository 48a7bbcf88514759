"""Reads from a server the znodes that make up locks, at one path or at all paths below it."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from zkd.cli.subtree.reading import Found, read, subtree
from zkd.cli.zkclient import NO_AUTH, NO_NODE, Client, ZkError
from zkd.status.locks import Lock, Znode, lock_of, related_paths

IDENTITY_MAX: Final = 200
"""Bytes that are kept of a contender's data."""
_LOCK_NAME: Final = re.compile(r"lock|leader|master|controller|active|primary|owner", re.IGNORECASE)
"""Below a path, a single ephemeral znode is a lock only by its name: most are registrations."""
_PART_NAME: Final = re.compile(r"leases|locks|.*lock__[0-9]{10}")
"""Persistent znodes that can be parts of a lock."""


@dataclass(slots=True)
class Search:
    """The locks that were found, the data of their znodes, and the paths that an ACL hides."""

    locks: list[Lock] = field(default_factory=list)
    identities: dict[str, str] = field(default_factory=dict)
    refused: list[str] = field(default_factory=list)

    def keep(self, found: Found) -> Znode:
        """Remember the data of a znode, in which recipes name their client."""
        if found.data:
            self.identities[found.path] = found.data[:IDENTITY_MAX].decode("utf-8", "replace")
        return Znode(found.path.rpartition("/")[2], found.stat.ephemeralOwner, found.stat.ctime)


def lock_at(client: Client, path: str) -> Search:
    """The lock at `path`, if one is held. Raises ZkError, also if there is no such znode."""
    search = Search()
    znode = search.keep(Found(path, *client.get(path)))
    children = _children(client, path, search)
    related = {one: _children(client, one, search) for one in related_paths(path, children)}
    if lock := lock_of(path, znode, children, related):
        search.locks.append(lock)
    return search


def locks_below(client: Client, top: str) -> Search:
    """All locks at and below `top`, by path. Reads the whole subtree. Raises ZkError."""
    search = Search()
    children: dict[str, list[Znode]] = {}
    for found in subtree(client, top, search.refused, acl=False):
        if found.path == top and found.stat.ephemeralOwner:
            return lock_at(client, top)
        parent, _, name = found.path.rpartition("/")
        if found.path != top and (found.stat.ephemeralOwner or _PART_NAME.fullmatch(name)):
            children.setdefault(parent or "/", []).append(search.keep(found))
    parts = {one for path, below in children.items() for one in related_paths(path, below)}
    for path, below in children.items():
        if path not in parts:
            search.locks += _locks_in(path, below, children)
    search.locks.sort(key=lambda lock: lock.path)
    return search


def _locks_in(path: str, below: list[Znode], children: dict[str, list[Znode]]) -> Iterable[Lock]:
    """The lock that the children of `path` make up, or else those children that are locks."""
    if lock := lock_of(path, Znode("", 0, 0), below, children):
        return [lock]
    single = (one for one in below if one.owner and _LOCK_NAME.search(one.name))
    return filter(None, (lock_of(f"{path.rstrip('/')}/{one.name}", one, ()) for one in single))


def _children(client: Client, path: str, search: Search) -> list[Znode]:
    try:
        names, _ = client.children(path)
    except ZkError as error:
        if error.code != NO_NODE:
            raise
        return []
    children = []
    for found in read(client, [f"{path.rstrip('/')}/{name}" for name in names], acl=False):
        if not isinstance(found, ZkError):
            children.append(search.keep(found))
        elif found.code == NO_AUTH and found.path is not None:
            search.refused.append(found.path)
        elif found.code != NO_NODE:
            raise found
    return children
