"""Carries out a confirmed plan as the caller: the deletion, the copy or the restore of a subtree.

Before each batch, the caller's login must still hold, and each znode that the batch overwrites or
deletes must be as the plan has seen it. The leader compares only versions, and a znode that was
deleted and created again can have the same version.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from itertools import groupby
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import long_at
from zkd.base.jute.protocol import Err, Op
from zkd.ops.client import requests as rq
from zkd.ops.client.subtree import writing
from zkd.ops.local import rewriting
from zkd.ops.restore.marks import UndoMark
from zkd.server.admin.console import write_routes
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.gate import Denied
from zkd.tree import rewrite
from zkd.tree.paths import parent_and_name
from zkd.tree.stat import CZXID, MZXID

TRIES: Final = 3
"""How often a batch is sent while its znodes vanish, as ephemeral znodes and containers do."""

Write = tuple[str, rq.WireRequest]
"""A request with its path."""


def outdated(path: str, verb: str) -> ApiError:
    """The error for a znode that was "created" or "changed" after its plan."""
    return ApiError("bad_version", f"{path} was {verb} after the plan was made.")


@dataclass
class BatchWriter:
    """Sends writes in their order. `seen`: the raw stat, at the time of the plan, of each existing
    znode that is written. The data of those in `busy` may have changed since then. The methods
    raise ApiError and Denied."""

    call: Call
    session: write_routes.CallerSession
    writes: Sequence[Write]
    seen: Mapping[str, bytes]
    busy: Container[str] = ()
    done: int = 0
    """The number of finished writes."""
    vanished: int = 0
    """The number of deletes in `done` whose znodes were already gone."""
    written: set[str] = field(default_factory=set)
    """The paths of the writes that the server has accepted."""

    def batches(self, most: int) -> Iterator[list[Write]]:
        """Groups of at most `most` writes for `send`. No multi can contain a setACL."""
        limit = self.call.config.jute_maxbuffer
        for is_alone, writes in groupby(self.writes, lambda write: write[1].type == Op.SET_ACL):
            yield from writing.multis(writes, limit, 1 if is_alone else most)

    def send(self, batch: list[Write]) -> None:
        """Write all of a batch or nothing."""
        self.call.confirm_login()
        self.session.begin()
        for tries_left in reversed(range(TRIES)):
            remaining = self._remaining(batch)
            try:
                self._transact(remaining)
                break
            except ApiError as error:
                if error.code != "no_node" or not tries_left:
                    raise
        self.written.update(path for path, _ in remaining)
        self.done += len(batch)
        self.vanished += len(batch) - len(remaining)

    def _remaining(self, batch: list[Write]) -> list[Write]:
        """The batch without the deletes of znodes that are gone. Refuses an outdated batch."""
        present = self.call.console.frontends.znodes(path for path, _ in batch if path in self.seen)
        for path, node in present.items():
            seen = self.seen[path]
            if long_at(node.stat, CZXID) != long_at(seen, CZXID):
                raise outdated(path, "created")
            is_compared = path not in self.written and path not in self.busy
            if is_compared and long_at(node.stat, MZXID) != long_at(seen, MZXID):
                raise outdated(path, "changed")
        return [write for write in batch if write[0] in present or write[1].type != Op.DELETE]

    def _transact(self, batch: list[Write]) -> None:
        """Send a batch as one request. Raises ApiError, whose text begins with the path that the
        server has refused."""
        if not batch:
            return
        path = batch[0][0]
        try:
            if len(batch) == 1:
                self.session.write(*batch[0][1])
                return
            reply = self.session.write(*rq.multi(request for _, request in batch))
            for (path, part), code in zip(batch, rq.response(Op.MULTI, reply), strict=True):  # noqa: B007
                # The other parts of a multi that has failed have these two codes.
                if isinstance(code, int) and code not in (Err.OK, Err.RUNTIME_INCONSISTENCY):
                    raise self.session.refusal(code, *part)
        except ApiError as error:
            raise ApiError(error.code, f"{path}: {error}") from error


@contextmanager
def writer(
    call: Call,
    noun: str,
    writes: Sequence[Write],
    seen: Mapping[str, bytes],
    counters: Sequence[bytes] = (),
    *,
    busy: Container[str] = (),
    mark: UndoMark | None = None,
) -> Iterator[BatchWriter]:
    """A writer with its session. An error says how far the work, which `noun` names, has come.
    `counters`: parts (zkd/tree/rewrite.py) that set sequence counters after the writes. `mark`:
    that of an undo, as it is to be if all writes succeed."""
    with write_routes.CallerSession(call) as session, ExitStack() as stack:
        own = BatchWriter(call, session, writes, seen, busy)
        if mark is not None:
            stack.enter_context(_marking(call, own, mark))
        if counters:
            stack.enter_context(_setting_counters(call, own, counters))
        try:
            yield own
        except (ApiError, Denied) as error:
            if not own.done:
                raise
            text = f"The {noun} stopped after {own.done:,} of {len(writes):,} writes, which remain."
            raise type(error)(error.code, f"{text} {error}") from error


@contextmanager
def _marking(call: Call, own: BatchWriter, mark: UndoMark) -> Iterator[None]:
    """Leave a mark before the writes, and one after them. No client request can do that, so there
    are no marks while Apache ZooKeeper leads."""
    mark = replace(mark, session=own.session.begin().id)

    def leave(mark: UndoMark, outcome: str) -> None:
        try:
            with closing(rewriting.RestoreSession(call.console.site.runtime_dir())) as trusted:
                rewriting.write(trusted, mark.parts(), call.config.jute_maxbuffer)
        except OperatorError as error:
            if error.code != "unsupported":
                raise ApiError("unavailable", f"{write_routes.NO_WRITES} {outcome}") from error

    if own.writes:
        leave(replace(mark, is_finished=False), "Nothing was changed.")
    yield
    leave(mark, "The znodes are restored, but the undo may be shown as unfinished.")


@contextmanager
def _setting_counters(call: Call, own: BatchWriter, counters: Sequence[bytes]) -> Iterator[None]:
    """Set counters at the end, also after a refusal, but only where the leader has accepted a write
    of the caller. No client request can do that. A leader that cannot is noticed first."""

    def write() -> None:
        paths = own.written | {parent_and_name(path)[0] for path in own.written}
        parts = (part for part in counters if rewrite.path_of(part) in paths)
        rewriting.write(trusted, parts, call.config.jute_maxbuffer)

    try:
        with closing(rewriting.RestoreSession(call.console.site.runtime_dir())) as trusted:
            try:
                yield
            except ApiError, Denied:
                with suppress(OperatorError):
                    write()
                raise
            write()
    except OperatorError as error:
        raise ApiError("unavailable", _no_counters(error)) from error


def counter_refusals(call: Call) -> list[str]:
    """Why the leader would not set sequence counters; empty if it would."""
    try:
        rewriting.RestoreSession(call.console.site.runtime_dir()).close()
    except OperatorError as error:
        return [_no_counters(error)]
    return []


def _no_counters(error: OperatorError) -> str:
    text = f"The counters of sequential znodes cannot be set: {error.what}."
    return f"{text} To continue, {error.mend}." if error.code == "unsupported" else text
