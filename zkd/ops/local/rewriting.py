"""Sends the writes of a live restore (zkd/ops/restore/live.py) as REWRITE requests, through a
front-end of the server on this machine."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from zkd.base import budget
from zkd.base.errors import NO_SPACE_MEND, OperatorError
from zkd.base.jute.messages import join_multi
from zkd.base.jute.protocol import NO_SPACE, Err, Op
from zkd.ops.local.trusted import HEADER_BYTES, TrustedSession
from zkd.tree import rewrite

BATCH_PARTS: Final = 100
BATCH_BYTES: Final = 128 << 10
IN_FLIGHT_PARTS: Final = 200
"""The limit of unanswered parts. A leader prepares a batch in 2 to 4 ms, and its clients wait for
at most two batches."""
PART_BYTES: Final = budget.ADMIN_BATCH.of(budget.SMALL_BUDGET) // IN_FLIGHT_PARTS
"""A request counts as at least one part for this many bytes."""
SESSION_MS: Final = 40_000
ANSWER_WITHIN_S: Final = 60.0
AGAIN: Final = "run the command again, or send the snapshot again; the completed part is kept"


def fitted(part: bytes, frame_max: int) -> list[bytes]:
    """Return `part`, or shorter parts with the same effect if it exceeds `frame_max`. Raises
    OperatorError if these are still too large for a request."""
    room = frame_max - HEADER_BYTES
    parts = [part] if len(part) <= room else rewrite.shortened(part)
    if (size := max(map(len, parts))) > room:
        raise OperatorError(
            f"the data of {rewrite.path_of(part)} exceeds this server's maximum request size",
            "jute.maxbuffer",
            f"set it to more than {size + HEADER_BYTES} on all servers, then {AGAIN}",
            code="too_large",
        )
    return parts


def write(session: RestoreSession, parts: Iterable[bytes], frame_max: int) -> None:
    """Send the parts of a `Difference` in batches, and wait until the server has applied them
    all."""
    batch: list[bytes] = []
    size = 0
    room = min(BATCH_BYTES, frame_max - HEADER_BYTES)
    for part in (short for whole in parts for short in fitted(whole, frame_max)):
        alone = part[:1] in (rewrite.SET_ACL, rewrite.SET_FULL)
        if batch and (alone or len(batch) == BATCH_PARTS or size + len(part) > room):
            session.send(Op.REWRITE, b"".join(batch), len(batch))
            batch, size = [], 0
        if alone:
            session.send(Op.REWRITE, part)
        else:
            batch.append(part)
            size += len(part)
    if batch:
        session.send(Op.REWRITE, b"".join(batch), len(batch))
    session.settle()


class RestoreSession(TrustedSession):
    """The session of a restore. It limits the number of parts that are in progress.

    Raises OperatorError for every failure, after which it cannot be used. The constructor fails if
    the leader does not know REWRITE. `again` is the last step of the remedies for such failures.
    """

    def __init__(self, runtime_dir: Path, again: str = AGAIN) -> None:
        super().__init__(runtime_dir, SESSION_MS, ANSWER_WITHIN_S, again)
        self._parts: deque[int] = deque()
        """The number of parts in each request that is not answered."""
        self.keep_alive()  # comparing two large trees may take longer than the session timeout
        try:
            self._prove(again)
        except OperatorError:
            self.close()
            raise

    def _prove(self, again: str) -> None:
        """Check that the leader knows REWRITE. Apache ZooKeeper does not answer an unknown request,
        so a write follows that every leader accepts and that changes nothing: an empty multi."""
        self.request(Op.REWRITE, b"")
        self.request(Op.MULTI, join_multi([]))
        (first, _), _ = self.reply(), self.reply()
        if first:
            mend = "give the leader this version (`zkd migrate`), or stop it if a quorum remains"
            raise OperatorError(
                "the leader is not running this version of zkd, so it cannot restore a live "
                "ensemble",
                "the ensemble",
                f"{mend}; then {again}" if again else mend,
                code="unsupported",
            )

    def send(self, op: int, body: bytes, parts: int = 1) -> None:
        """Send a request, once there is room for it."""
        parts = max(parts, len(body) // PART_BYTES)
        while self._parts and sum(self._parts) + parts > IN_FLIGHT_PARTS:
            self._take()
        self._parts.append(parts)
        self.request(op, body)

    def settle(self) -> None:
        """Wait until every request is answered."""
        while self._parts:
            self._take()

    def _take(self) -> None:
        err, _ = self.reply()
        self._parts.popleft()
        if err == NO_SPACE:
            mend = f"{NO_SPACE_MEND}; then {AGAIN}"
            raise OperatorError(
                "the disk has no room for the tree to grow", "the ensemble", mend, code="tree_full"
            )
        if err not in (Err.OK, Err.NO_NODE):  # a client has deleted it: the next round sees it
            raise OperatorError(f"a write was refused: error {err}", "the ensemble", AGAIN)
