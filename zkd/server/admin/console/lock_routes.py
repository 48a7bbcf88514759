"""The route that shows who holds locks and who waits for them, with the clients of all members."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from zkd.base.jute.codec import int_at, long_at
from zkd.base.units import hexadecimal
from zkd.ops.local import views
from zkd.server.admin.console import scans
from zkd.server.admin.console.call import Call, all_members, member_fields, this_member
from zkd.server.admin.console.session_routes import last_client
from zkd.server.admin.console.values import Json
from zkd.storage.treefile.named import node_at
from zkd.storage.treefile.reader import TreeReader
from zkd.telemetry.status.leaders import DATA_MAX, beside, leader_at, may_lead
from zkd.telemetry.status.locks import (
    IDENTITY_MAX,
    Contender,
    Lock,
    LockZnode,
    identity_in,
    is_named_as_lock,
    lock_of,
    may_contend,
    related_paths,
)
from zkd.tree import stat as stats
from zkd.tree.paths import ROOT, parent_and_name

LOCKS_MAX: Final = 200
SHOWN_MAX: Final = 100
EPHEMERALS_MAX: Final = 100_000
CHILDREN_MAX: Final = 20_000
WITHIN_S: Final = 1.0
CLIENT_FIELDS: Final = ("address", "user")
_CONTENDER: Final = re.compile(r"(.*)/(?:[^/]*[0-9]{10}|[0-9a-f]{32})")
"""The path of a sequential znode, or of a lease of kazoo's semaphore."""
_SEMAPHORE_PART: Final = re.compile(r"(.+)(?:/leases|/locks|-__lock__)")


def locks(call: Call) -> Json:
    """One lock, or all locks whose znodes the caller may read."""
    path = call.path() if call.text("path") else None
    if path is not None:
        call.znode(path)
    with scans.tree_file(call.config) as reader:
        finder = _Finder(call, reader)
        if path is None:
            all_locks = finder.all()
        else:
            all_locks = [lock] if (lock := finder.leader(path) or finder.lock(path)) else []
    lists = (part for lock in all_locks for part in (lock.holders, lock.waiters))
    shown = [contender for part in lists for contender in part[:SHOWN_MAX]]
    nodes = call.console.frontends.znodes((contender.path for contender in shown), IDENTITY_MAX)
    readable = {
        at: node.data for at, node in nodes.items() if call.caller.may_read(node.acl, path=at)
    }
    sessions = {contender.session for contender in shown if contender.path in readable} - {0}
    clients = _clients(call, sessions if sessions and call.caller.sees_clients() else set())
    return {
        "truncated": finder.is_cut,
        "locks": [_lock(lock, clients, readable) for lock in all_locks],
        **member_fields(call, clients.replies),
    }


def _clients(call: Call, sessions: set[int]) -> views.Connections:
    """The connections of sessions. The other members are asked only if this server lacks one."""
    own = views.connections(this_member(call), sessions, CLIENT_FIELDS)
    if not (missing := sessions - own.by_session.keys()):
        return own
    others = views.connections(all_members(call), missing, CLIENT_FIELDS, departed=True)
    return views.Connections(own.by_session | others.by_session, others.replies, others.departed)


def _lock(lock: Lock, clients: views.Connections, readable: Mapping[str, bytes | None]) -> Json:
    """The fields of a lock. `readable` has the data of the contenders that the caller may read. Of
    the other contenders, only the name is known."""

    def described(contender: Contender) -> Json:
        session = contender.session if contender.path in readable else 0
        client = clients.by_session.get(session, {})
        return {
            "name": contender.path.rpartition("/")[2],
            "kind": contender.mode,
            "member": contender.member or None,
            "identity": identity_in(readable.get(contender.path)),
            "session": hexadecimal(session) if session else None,
            **{name: client.get(name) for name in (*CLIENT_FIELDS, "server")},
            "last_client": last_client(clients, session),
            "since_ms": contender.since_ms if contender.path in readable else None,
        }

    return {
        "path": lock.path,
        "recipe": lock.recipe,
        "role": lock.role or None,
        "ordered": lock.ordered,
        "part_of": lock.part_of or None,
        "waiting": len(lock.waiters),
        "holders": [described(holder) for holder in lock.holders[:SHOWN_MAX]],
        "waiters": [described(waiter) for waiter in lock.waiters[:SHOWN_MAX]],
    }


class _Finder:
    """Finds locks in the tree's file. `is_cut` says whether a limit has hidden something."""

    def __init__(self, call: Call, reader: TreeReader) -> None:
        self.is_cut = False
        self._call = call
        self._reader = reader

    def all(self) -> list[Lock]:
        """The visible locks and leaders, found by the names of ephemeral znodes. Each kind has
        limits of its own. A cluster's leader is looked at before the leaders of its many shards."""
        paths = scans.ephemeral_paths(self._reader, EPHEMERALS_MAX)
        self.is_cut = len(paths) == EPHEMERALS_MAX
        leaders = self._search(sorted(filter(may_lead, paths), key=_shallow_first), self.leader)
        queues: dict[str, Lock | None] = {}

        def queue(path: str) -> Lock | None:
            lock = queues[path] = self.lock(path)
            lock = lock and beside(lock, leaders)
            return lock if lock is None or lock.part_of else self.leader(path) or lock

        def single(path: str) -> Lock | None:
            lock = self.lock(path)
            return lock and beside(lock, leaders)

        def is_alone(path: str) -> bool:
            parent = parent_and_name(path)[0]
            return parent not in parents or queues.get(parent, True) is None

        contenders = map(_CONTENDER.fullmatch, filter(may_contend, paths))
        parents = {match[1] or ROOT for match in contenders if match}
        tops = {self._semaphore_of(parent) or parent for parent in parents}
        locks = self._search(sorted(tops), queue)
        named = (path for path in paths if is_named_as_lock(path) and path not in leaders)
        singles = self._search(sorted(filter(is_alone, named), key=_shallow_first), single)
        locks |= {path: singles[path] for path in self._call.visible(singles, readable=True)}
        return sorted((leaders | locks).values(), key=lambda lock: lock.path)

    def _search(self, paths: Iterable[str], find: Callable[[str], Lock | None]) -> dict[str, Lock]:
        """The visible locks that `find` returns within the limits of number and time."""
        deadline = time.monotonic() + WITHIN_S
        locks: dict[str, Lock] = {}
        for path in paths:
            if len(locks) == LOCKS_MAX or time.monotonic() > deadline:
                self.is_cut = True
                break
            if lock := find(path):
                locks[path] = lock
        return {path: locks[path] for path in self._call.visible(locks)}

    def _semaphore_of(self, path: str) -> str | None:
        """The path of the semaphore of which a znode is a part, if there is one."""
        match = _SEMAPHORE_PART.fullmatch(path)
        if match and path in related_paths(match[1], self.children(match[1], most=3)):
            return match[1]
        return None

    def leader(self, path: str) -> Lock | None:
        """The leadership at a path. The file only rules it out quickly: the data that is shown
        comes from a front-end, which has the present ACLs."""
        return leader_at(path, self) and leader_at(path, _Present(self._call, self))

    def read(self, paths: Sequence[str]) -> Mapping[str, tuple[LockZnode, bytes]]:
        return {
            path: (_znode(self._call, path, node.stat), (node.data or b"")[: DATA_MAX + 1])
            for path in paths
            if (node := node_at(self._reader, path))
            and self._call.caller.may_read(node.acl, path=path)
        }

    def lock(self, path: str) -> Lock | None:
        """The lock at a path; None if there is none that the caller may read."""
        children = self.children(path)
        if (znode := self.read([path]).get(path)) is None:  # its counter covers all `children`
            return None
        others = filter(self._reader.node, related_paths(path, children))
        related = {other: self.children(other) for other in others}
        return lock_of(path, znode[0], children, related)

    def children(self, path: str, most: int = CHILDREN_MAX) -> list[LockZnode]:
        if not self.read([path]):
            return []
        rows = scans.child_stats(self._reader, path, most)
        self.is_cut |= len(rows) == CHILDREN_MAX
        return [_znode(self._call, name, stat) for name, stat in rows]


class _Present:
    """The tree with the present data and ACLs. Only lists of children come from the file."""

    def __init__(self, call: Call, finder: _Finder) -> None:
        self._call = call
        self._finder = finder

    def read(self, paths: Sequence[str]) -> Mapping[str, tuple[LockZnode, bytes]]:
        return {
            path: (_znode(self._call, path, node.stat), node.data or b"")
            for path, node in self._call.console.frontends.znodes(paths, DATA_MAX + 1).items()
            if self._call.caller.may_read(node.acl, path=path)
        }

    def children(self, path: str) -> Sequence[LockZnode]:
        return self._finder.children(path) if self.read([path]) else []


def _shallow_first(path: str) -> tuple[int, str]:
    return path.count("/"), path


def _znode(call: Call, path: str, stat: bytes) -> LockZnode:
    owner = stats.owner(stats.client_stat(stat, call.console.settings))
    created_ms, counter = long_at(stat, stats.CTIME), int_at(stat, stats.CVERSION)
    return LockZnode(path.rpartition("/")[2], owner, created_ms, counter)
