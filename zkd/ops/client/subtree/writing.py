"""Writes a subtree under a path: creates missing znodes and optionally overwrites the others.

A batch is compared with the server before it is written. If the response to a batch is lost, or
another client interferes, the batch is compared again and the remainder is written.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import Any

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.jute.protocol import CreateMode, Err
from zkd.base.jute.records import ACL, Id
from zkd.ops.client import requests as rq
from zkd.ops.client.session import Client, ZkError
from zkd.ops.client.subtree import portable
from zkd.ops.client.subtree.lines import CONTAINER, EPHEMERAL, TTL, SubtreeZnode
from zkd.ops.client.subtree.reading import LOST, TRIES, Found, read, subtree
from zkd.tree.acl import AclEntry
from zkd.tree.acl_change import admits_readers_of, between
from zkd.tree.paths import CONFIG, upwards
from zkd.tree.quota import is_usage

BATCH = 500
BATCH_BYTES = 256 * 1024
"""A longer request would keep the other clients waiting."""
OPERATION_BYTES = 9
"""The header of each part of a multi."""
MULTI_BYTES = rq.HEADER_BYTES + OPERATION_BYTES
"""The header and the end of a multi."""
_MODES = {CONTAINER: CreateMode.CONTAINER, TTL: CreateMode.PERSISTENT_WITH_TTL}
EXISTS = "exists"
UNREADABLE = "unreadable"
NOT_EMPTY = "not_empty"

Tell = Callable[[str, str], None]
"""A callback that gets each action ("create", "change the data of", ...) and its path."""


@dataclass(slots=True)
class WriteCounts:
    """The numbers of the changes that were made, or would be made."""

    created: int = 0
    changed: int = 0
    left_alone: int = 0
    deleted: int = 0
    ephemerals_skipped: int = 0
    counters_advanced: int = 0


def creation(path: str, znode: SubtreeZnode) -> rq.WireRequest:
    mode = _MODES.get(znode.kind, CreateMode.PERSISTENT)
    return rq.create(path, znode.data, znode.acl, mode, znode.ttl_ms)


def request_bytes(path: str, znode: SubtreeZnode) -> int:
    """Return the size of the longest request for a znode, which may get its data separately."""
    empty = creation(path, dataclasses.replace(znode, data=None))
    return max(empty.size, rq.set_data(path, znode.data, -1).size)


def entries_of(acl: Iterable[Any]) -> list[AclEntry]:
    """Return a client's ACL in the form of zkd.tree."""
    return [(entry.perms, entry.id.scheme, entry.id.id) for entry in acl]


@dataclass(eq=False)
class SubtreeWriter:
    """Writes znodes below `top`, and counts the changes.

    With `replace`, existing znodes that differ are changed too, except the ACLs and the data at
    the relative paths in `keep_acls` and `keep_data`. With `plan`, the changes are only reported
    and counted. With `ephemerals`, ephemeral znodes are written as persistent znodes instead of
    being skipped. `max_request` is the servers' jute.maxbuffer. With `in_multis`, even a single
    change is a multi, by which the history knows that the session's other writes belong to it.
    """

    client: Client
    top: str
    _: dataclasses.KW_ONLY
    replace: bool = False
    plan: bool = False
    ephemerals: bool = False
    tell: Tell = lambda what, path: None
    keep_acls: Container[str] = ()
    keep_data: Container[str] = ()
    max_request: int = rq.REQUEST_MAX
    in_multis: bool = False

    def __post_init__(self) -> None:
        self.counts = WriteCounts()
        self.counters_behind: list[ZkError] = []
        """The refusal for each sequence counter that an import or a copy could not advance."""
        self.counters_below_names: list[str] = []
        """The parents whose counters were not raised above the names of their children."""
        self.kept: dict[str, str] = {}
        """Why each znode that still differs from the source was left: EXISTS, UNREADABLE,
        EPHEMERAL or NOT_EMPTY."""
        self.skipped: list[str] = []
        """The ephemeral znodes of the source, which were not written."""
        self._empty: set[str] = set()
        """Znodes that this writer creates without their data, which do not fit the request."""
        self._closing: dict[str, list[ACL]] = {}
        """The ACL that a znode needs before it gets data that its present readers may not read."""

    def write(self, znodes: Iterable[SubtreeZnode], progress: Callable[[int], None]) -> None:
        """Write znodes, each of which comes after its parent. `progress` hears how many of them are
        done. Raises ZkError."""
        done = 0
        for batch in _groups(znodes, lambda znode: len(znode.data or b""), BATCH_BYTES, BATCH):
            wanted = [entry for entry in batch if self.ephemerals or entry.kind != EPHEMERAL]
            self.counts.ephemerals_skipped += len(batch) - len(wanted)
            if len(wanted) < len(batch):
                self.skipped += [one.below(self.top) for one in batch if one.kind == EPHEMERAL]
            if wanted := list(portable.for_destination(wanted, self.client.full(self.top))):
                self._write({znode.below(self.top): znode for znode in wanted})
            done += len(batch)
            progress(done)

    def _write(self, znodes: dict[str, SubtreeZnode]) -> None:
        there = self._compared(znodes)
        missing = [path for path in znodes if path not in there]
        differ = [path for path, (data, acl) in there.items() if data or acl]
        self.counts.created += len(missing)
        self.counts.changed += len(differ)
        self.counts.left_alone += len(there) - len(differ)
        for path in missing:
            self.tell("create", path)
        for path in differ:
            what = " and ".join(
                n for n, new in zip(("data", "ACL"), there[path], strict=True) if new
            )
            self.tell(f"change the {what} of", path)
        if self.plan:
            return
        for left in reversed(range(TRIES)):
            try:
                self._do(znodes, there)
                return
            except ZkError as error:
                if error.code == Err.UNIMPLEMENTED and any(z.kind == TTL for z in znodes.values()):
                    mend = "set extendedTypesEnabled=true on all servers, and run this again"
                    what = "the servers do not allow TTL znodes"
                    raise OperatorError(what, error.path or self.top, mend) from None
                lost = error.code in LOST
                if not left or not (lost or error.code in (Err.NODE_EXISTS, Err.NO_NODE)):
                    raise
                if lost and not self.client.wait_connected(self.client.timeout_s):
                    raise
            there = self._compared(znodes)
            there |= {path: (True, there[path][1]) for path in self._empty if path in there}

    def _compared(self, znodes: dict[str, SubtreeZnode]) -> dict[str, tuple[bool, bool]]:
        """The znodes that exist, and whether their data and their ACL have to be changed."""
        there: dict[str, tuple[bool, bool]] = {}
        for path, present in zip(znodes, read(self.client, list(znodes), acl=False), strict=True):
            if not isinstance(present, ZkError) or (
                present.code == Err.NO_AUTH and not self.replace
            ):
                there[path] = (False, False)
            elif present.code != Err.NO_NODE:
                raise present
        paths = [path for path in there if not self._is_servers(path)]
        for path, present in zip(paths, read(self.client, paths, acl=True), strict=True):
            if isinstance(present, Found):
                new = znodes[path]
                differences = (
                    present.data != new.data and new.path not in self.keep_data,
                    present.acl != new.acl and new.path not in self.keep_acls,
                )
                if self.replace:
                    there[path] = differences
                elif any(differences) and path not in self._empty:
                    self.kept[path] = EXISTS
                if all(there[path]):
                    self._note_closing(path, entries_of(present.acl), entries_of(new.acl))
            elif present.code == Err.NO_NODE:
                del there[path]
            elif present.code == Err.NO_AUTH and not self.replace:
                self.kept[path] = UNREADABLE
            else:
                raise present
        return there

    def _is_servers(self, path: str) -> bool:
        """Whether the servers maintain a znode: the membership, or the usage of a quota."""
        full = self.client.full(path)
        return full == CONFIG or is_usage(full)

    def _note_closing(self, path: str, old: list[AclEntry], new: list[AclEntry]) -> None:
        if not admits_readers_of(new, old):
            self._closing[path] = [ACL(perms, Id(*who)) for perms, *who in between(old, new)]

    def _creation(self, path: str, znode: SubtreeZnode) -> list[rq.WireRequest]:
        """Return the requests that create a znode: one create, or a create and a setData if the
        data fits only into a request of its own."""
        full = self.client.full(path)
        whole = creation(full, znode)
        if whole.size <= self.max_request or request_bytes(full, znode) > self.max_request:
            return [whole]
        self._empty.add(path)
        empty = creation(full, dataclasses.replace(znode, data=None))
        return [empty, rq.set_data(full, znode.data, -1)]

    def _do(self, znodes: dict[str, SubtreeZnode], there: dict[str, tuple[bool, bool]]) -> None:
        """Create what is missing and change what differs. Raises ZkError."""
        full = self.client.full
        closing, self._closing = self._closing, {}
        self._set_acls(closing)
        changes: list[tuple[str, rq.WireRequest]] = []
        for path, znode in znodes.items():
            if path not in there:
                changes += [(path, request) for request in self._creation(path, znode)]
            elif there[path][0]:
                changes.append((path, rq.set_data(full(path), znode.data, -1)))
        for some in multis(changes, self.max_request):
            fits = some[0][1].size + MULTI_BYTES <= min(BATCH_BYTES, self.max_request)
            if len(some) == 1 and not (self.in_multis and fits):
                self._call(*some[0])
                continue
            codes = self.client.call(rq.multi(change for _, change in some), some[0][0])
            for (path, _), code in zip(some, codes, strict=True):
                # The other parts of a multi that has failed have these two codes.
                if isinstance(code, int) and code not in (Err.OK, Err.RUNTIME_INCONSISTENCY):
                    raise ZkError(code, path)
        # A multi cannot set an ACL. The new one may forbid to set the data, so it comes last.
        self._set_acls({path: znodes[path].acl for path, (_, acl) in there.items() if acl})
        self._empty.clear()

    def _set_acls(self, acls: Mapping[str, Sequence[ACL]]) -> None:
        """Send all writes, and then wait for them. Raises ZkError."""
        answers = [
            (path, self.client.send(rq.set_acl(self.client.full(path), acl, -1)))
            for path, acl in acls.items()
        ]
        for path, answer in answers:
            self.client.receive(answer, path)

    def _call(self, path: str, request: rq.WireRequest) -> None:
        """Send one change. If a new znode cannot get its data, it is deleted, because a later
        import would leave it empty."""
        try:
            self.client.call(request, path)
        except ZkError as error:
            if path in self._empty and error.code not in (*LOST, Err.NODE_EXISTS):
                with suppress(ZkError):
                    self.client.call(rq.delete(self.client.full(path), 0), path)
            raise

    def delete_others(self, known: Callable[[str], bool]) -> None:
        """Delete all below `top` that is not `known` by its relative path, except ephemerals and
        what is above them: they belong to clients that are connected. Raises ZkError."""
        surplus: dict[str, None] = {}
        kept: set[str] = set()
        refused: list[str] = []
        full_top = self.client.full(self.top)
        try:
            for present in subtree(self.client, self.top, refused, acl=False):
                znode = present.relative_to(self.top)
                if znode.kind == EPHEMERAL:
                    kept.update(upwards(present.path)[1:])
                    if znode.path and not known(znode.path):
                        self.kept[present.path] = EPHEMERAL
                elif znode.path and not known(portable.listed_as(znode, full_top)):
                    surplus[present.path] = None
        except ZkError as error:
            if self.plan and error.code == Err.NO_NODE:
                return
            raise
        if refused:
            raise ZkError(Err.NO_AUTH, refused[0])
        paths = [path for path in reversed(surplus) if path not in kept]
        self.kept |= {path: NOT_EMPTY for path in surplus if path in kept}
        for path in paths:
            self.tell("delete", path)
        self.counts.deleted = len(paths)
        if not self.plan and not self.client.delete_many(paths, BATCH):
            raise OperatorError(
                "some znodes that are not in the file could not be deleted",
                printable(self.top),
                "another client is writing there, or this session has no DELETE permission; run "
                "the command again",
            )


def multis(
    changes: Iterable[tuple[str, rq.WireRequest]], max_request: int, most: float = inf
) -> Iterator[list[tuple[str, rq.WireRequest]]]:
    """Yield paths with their requests in groups that each fit into one multi."""
    room = min(BATCH_BYTES, max_request - MULTI_BYTES)
    return _groups(changes, lambda write: OPERATION_BYTES + len(write[1].record), room, most)


def _groups[Item](
    items: Iterable[Item], size_of: Callable[[Item], int], room: int, most: float = inf
) -> Iterator[list[Item]]:
    """Yield groups of at most `room` bytes and `most` items. A longer item is alone."""
    group: list[Item] = []
    size = 0
    for item in items:
        own = size_of(item)
        if group and (len(group) == most or size + own > room):
            yield group
            group, size = [], 0
        group.append(item)
        size += own
    if group:
        yield group
