"""Finds the holders and waiters of locks from the names and owners of znodes.

| recipe | contenders |
|---|---|
| Curator's mutex and leader selector | `_c_UUID-lock-N` |
| Curator's read-write lock | `_c_UUID-__READ__N`, `_c_UUID-__WRIT__N` |
| Curator's leader latch | `_c_UUID-latch-N` |
| Curator's semaphore | `leases/_c_UUID-lease-N`, and a mutex in `locks` for those that wait |
| kazoo's Lock, WriteLock, Election; ReadLock | `HEX__lock__N`; `HEX__rlock__N` |
| kazoo's Semaphore | `HEX`, and a lock at `PATH-__lock__` for those that wait |
| Hive's lock manager | `LOCK-SHARED-N`, `LOCK-SEMI_SHARED-N`, `LOCK-EXCLUSIVE-N` |
| the recipes of ZooKeeper's manual | any ephemeral `NAME-N`; `read-N` and `write-N` |
| one ephemeral znode | the znode itself |

N is the sequence number that the server appends. Nothing here reads from a server. The leaders of
applications are in leaders.py. `may_contend` and `is_named_as_lock` decide for `zkd locks -R` and
for the console which ephemeral znodes of a tree belong to locks.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

SINGLE: Final = "ephemeral znode"
QUEUE: Final = "lock or election"
_SEQUENCE: Final = re.compile(r"(.*)([0-9]{10})", re.DOTALL)
"""A name that may have a sequence number."""
NUMBERS: Final = 10**10
"""No sequence number reaches this one."""
PERSISTENT_CONTENDER: Final = re.compile(
    r"(?:.*lock__|LOCK-(?:SHARED|SEMI_SHARED|EXCLUSIVE)-)[0-9]{10}"
)
"""The contenders that need not be ephemeral: kazoo's locks and Hive's LOCK TABLE."""
IDENTITY_MAX: Final = 200
"""Bytes that are shown of a contender's data."""
_LOCK_NAME: Final = re.compile(
    r"(?<!(?<![a-z])[bc])lock|leader|master|controller|(?<!(?<![a-z])in)active|primary|owner",
    re.IGNORECASE,
)
"""Block, clock and inactive only contain such a word."""
_REGISTRATION: Final = re.compile(
    r"%3A%2F%2F(?!.*[-_]lock[-_]+[0-9]{10}\Z)|^serverUri=|^[^,]+,[0-9]+,[0-9]{13}\Z"
    r"|^[\w-]+\.[\w.-]+(?<!\.lock)(?<!\.leader):[0-9]{4,5}(_solr)?\Z"
)
"""A name that is a server's address, and may contain any word: Dubbo's encoded URLs, HiveServer2's
sequential `serverUri=...`, HBase's `HOST,PORT,START_TIME`, and `HOST.DOMAIN:PORT` as in Solr."""
_NO_LOCK: Final = re.compile(r"/block_numbers/[^/]+/block-[0-9]{10}\Z|/replicas/[^/]+/is_active\Z")
"""ClickHouse reserves a block number for each running insert, and marks each running replica. No
client waits for these znodes. (`EphemeralLockInZooKeeper.cpp`, `activateReplica`)"""
_KAZOO_LEASE: Final = re.compile(r"[0-9a-f]{32}")
_KAZOO_QUEUE: Final = "-__lock__"
_HIVE: Final = "Hive read-write lock"
_ENDINGS: Final = tuple(
    (re.compile(f"{ending}\\Z"), recipe, mode)
    for ending, recipe, mode in (
        ("__rlock__", "kazoo read-write lock", "read"),
        ("__READ__", "Curator read-write lock", "read"),
        ("__WRIT__", "Curator read-write lock", "write"),
        ("^LOCK-(?:SEMI_)?SHARED-", _HIVE, "read"),
        ("^LOCK-EXCLUSIVE-", _HIVE, "write"),
        ("(?<![Tt]h)read-", "read-write lock", "read"),
        ("write-", "read-write lock", "write"),
        ("__lock__", "kazoo lock or election", "exclusive"),
        ("-latch-", "Curator leader latch", "exclusive"),
        ("-lease-", "Curator semaphore", "lease"),
        ("^_c_.*-lock-", "Curator mutex", "exclusive"),
    )
)
"""How a name ends before its number, with recipe and mode. The first that occurs names the lock."""


@dataclass(frozen=True, slots=True)
class LockZnode:
    """What a lock needs to know of one znode."""

    name: str
    owner: int
    """The session that owns an ephemeral znode; 0 for every other znode, also a container."""
    created_ms: int
    """Its ctime."""
    counter: int = NUMBERS
    """Its next sequence number, as read after the list of its children."""


@dataclass(frozen=True, slots=True)
class Contender:
    """A client that holds a lock or waits for it."""

    path: str
    """The whole path of its znode."""
    session: int
    """0 if its znode is not ephemeral."""
    since_ms: int
    """Unix time at which it asked for the lock. The server does not know when it got it."""
    mode: str
    """exclusive, read, write or lease."""
    member: str = ""
    """The name by which its application knows it, such as "broker 2"; empty if that is unknown."""


@dataclass(frozen=True, slots=True)
class Lock:
    """A lock with its holders, and its waiters in the order in which they will get it."""

    path: str
    recipe: str
    holders: tuple[Contender, ...]
    waiters: tuple[Contender, ...]
    role: str = ""
    """What the holder is to its application, such as "Kafka controller"; empty for other locks."""
    ordered: bool = True
    """False if the waiters race for the lock, so that their order means nothing."""
    part_of: str = ""
    """For a queue of candidates, the path of their leader if that is listed, too."""


def may_contend(path: str) -> bool:
    """False for the ephemeral znodes of an application that only look like parts of a lock."""
    return not (_NO_LOCK.search(path) or _REGISTRATION.search(path.rpartition("/")[2]))


def is_named_as_lock(path: str) -> bool:
    """Whether a search lists a single ephemeral znode as a lock. Most are registrations."""
    return bool(_LOCK_NAME.search(path.rpartition("/")[2])) and may_contend(path)


def identity_in(data: bytes | None) -> str | None:
    """The beginning of a contender's data, in which recipes name their host; None if empty."""
    return data[:IDENTITY_MAX].decode("utf-8", "replace") if data else None


def related_paths(path: str, children: Sequence[LockZnode]) -> list[str]:
    """The other znodes whose children `lock_of` needs for a semaphore; empty for other recipes."""
    if {child.name for child in children} in ({"leases"}, {"leases", "locks"}):
        return [_join(path, "leases"), _join(path, "locks")]
    if children and all(child.owner and _KAZOO_LEASE.fullmatch(child.name) for child in children):
        return [path + _KAZOO_QUEUE]
    return []


def lock_of(
    path: str,
    znode: LockZnode,
    children: Sequence[LockZnode],
    related: Mapping[str, Sequence[LockZnode]] | None = None,
) -> Lock | None:
    """The lock at `path`, or None if no client holds one there.

    `znode` is the znode at `path`. `related` has the children of each of `related_paths` that
    exists; without it a semaphore shows no waiters, and Curator's is found only at its `leases`.
    """
    if znode.owner:
        holder = Contender(path, znode.owner, znode.created_ms, "exclusive")
        return Lock(path, SINGLE, (holder,), ())
    others = related_paths(path, children)
    if not others:
        return _queue(path, (child for child in children if _may_be_sequential(child, znode)))
    if len(others) == 1 and related is not None and others[0] not in related:
        return None  # kazoo's DoubleBarrier has such children, too
    queue = _queue(others[-1], (related or {}).get(others[-1], ()))
    waiting = (*queue.holders, *queue.waiters) if queue else ()
    waiters = tuple(replace(waiter, mode="lease") for waiter in waiting)
    if len(others) == 1:
        oldest_first = sorted(children, key=lambda child: child.created_ms)
        return Lock(path, "kazoo semaphore", _leases(path, oldest_first), waiters)
    leases = _leases(others[0], in_order((related or {}).get(others[0], ())))
    if not leases:
        return None
    if waiters and leases[-1].session == waiters[0].session:
        # The first waiter holds the mutex, and has made its lease before it may use it.
        is_early = leases[-1].since_ms >= waiters[0].since_ms
        leases = leases[:-1] if is_early else leases
    return Lock(path, "Curator semaphore", leases, waiters)


def _may_be_sequential(child: LockZnode, parent: LockZnode) -> bool:
    """False if the digits at the end of a name are a time or a hash: the parent has not given out
    that number. The name of a recipe needs no such proof, so a counter may overflow."""
    match = _SEQUENCE.fullmatch(child.name)
    if match is None:
        return False
    return int(match[2]) < parent.counter or any(end.search(match[1]) for end, _, _ in _ENDINGS)


def _queue(path: str, children: Iterable[LockZnode]) -> Lock | None:
    """The lock that is made of the sequential children of a znode."""
    queue = [child for child in in_order(children) if may_contend(_join(path, child.name))]
    if not queue:
        return None
    stems = [child.name[:-10] for child in queue]
    recipe = next((name for ending, name, _ in _ENDINGS if any(map(ending.search, stems))), QUEUE)
    exclusive = "write" if "read-write" in recipe else "exclusive"
    contenders = [
        Contender(_join(path, child.name), child.owner, child.created_ms, _mode(stem) or exclusive)
        for child, stem in zip(queue, stems, strict=True)
    ]
    # No client waits for Hive's SEMI_SHARED. (`ZooKeeperHiveLockManager.lockPrimitive`)
    start = next((n for n, stem in enumerate(stems) if stem != "LOCK-SEMI_SHARED-"), 0)
    first = contenders[start]
    held = start + 1
    if first.mode in ("read", "lease"):
        while held < len(contenders) and contenders[held].mode == first.mode:
            held += 1
    holders, waiters = contenders[:held], contenders[held:]
    if recipe == "Curator read-write lock" and first.mode == "write":
        # A writer that also takes the read lock gives that znode the number of its write lock.
        own = [waiter for waiter in waiters if waiter.path[-10:] == first.path[-10:]]
        holders, waiters = holders + own, [waiter for waiter in waiters if waiter not in own]
    return Lock(path, recipe, tuple(holders), tuple(waiters))


def in_order(children: Iterable[LockZnode]) -> list[LockZnode]:
    """The contenders among the children, by their sequence numbers.

    A persistent znode counts only with the name of a lock.
    """
    numbered = [
        (int(match[2]), _mode(match[1]) == "read", child.name, child)
        for child in children
        if (match := _SEQUENCE.fullmatch(child.name))
        and (child.owner or PERSISTENT_CONTENDER.fullmatch(child.name))
    ]
    return [entry[-1] for entry in sorted(numbered, key=lambda entry: entry[:-1])]


def _mode(stem: str) -> str:
    """read, write or lease by the name before the number; empty for an exclusive contender."""
    mode = next((mode for ending, _, mode in _ENDINGS if ending.search(stem)), "")
    return "" if mode == "exclusive" else mode


def _leases(path: str, leases: Iterable[LockZnode]) -> tuple[Contender, ...]:
    return tuple(
        Contender(_join(path, child.name), child.owner, child.created_ms, "lease")
        for child in leases
    )


def _join(path: str, name: str) -> str:
    return f"{path.rstrip('/')}/{name}"
