"""Turns ClickHouse Keeper's writes into ordinary parts of a multi's transaction.

    checkNotExists      a check
    createIfNotExists   a create, or a check if the znode exists
    removeRecursive     a delete for each znode, children first, and then a check

A check changes nothing when it is replayed. These checks show which parts belong to which request.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from zkd.base.jute.codec import Reader, int_, int_at, string
from zkd.base.jute.protocol import CreateMode, Err, Op, Perm
from zkd.tree.effects import Effect
from zkd.tree.errors import ClientRefusal
from zkd.tree.multi import SEQUENTIAL_FLAGS
from zkd.tree.operations import Operations, Record, RequestContext, TooLarge
from zkd.tree.paths import SPECIAL, is_valid, parent_and_name
from zkd.tree.stat import num_children
from zkd.tree.state import TreeState

ANY_VERSION: Final = int_(-1)
PART_BYTES: Final = 12
"""The bytes of a delete in a multi's transaction, without its path."""
EXAMINED_MAX: Final = 100_000
"""The most names of children that the removals of one multi may examine. Until the next flush,
the names of deleted children count too."""

Part = tuple[int, Record]
"""An operation's opcode and record in a multi's transaction."""


class ClickHouseWrites:
    """Validates and applies Keeper's writes within a multi, by means of ordinary operations."""

    def __init__(
        self, state: TreeState, operations: Operations, on_growth: Callable[[int], None]
    ) -> None:
        """`on_growth` gets the number of znodes that a multi's removals are about to examine."""
        self._state = state
        self._operations = operations
        self._on_growth = on_growth
        self._examined = 0

    def begin_multi(self) -> None:
        self._examined = 0

    def perform(
        self, op: int, body: bytes, context: RequestContext, effects: list[Effect], room: int
    ) -> list[Part]:
        """Apply one write, and return its parts. The transaction has `room` bytes left. After
        ClientRefusal, the caller must roll the tree back."""
        reader = Reader(body)
        path = reader.string() or ""
        check: Part = (Op.CHECK, (body[: reader.pos], ANY_VERSION))
        if op == Op.CREATE_IF_NOT_EXISTS:
            return [self._create(body, context, effects) or check]
        if op == Op.CHECK_NOT_EXISTS:
            self._check_absent(body, context)
            return [check]
        self._operations.check_session(context)
        room -= PART_BYTES + len(body)
        paths = self._subtree(path, reader.int_() & 0xFFFFFFFF, room, context)
        requests = (string(doomed) + ANY_VERSION for doomed in reversed(paths))
        records = [self._operations.perform(Op.DELETE, one, context, effects) for one in requests]
        return [*((Op.DELETE, record) for record in records), check]

    def _check_absent(self, body: bytes, context: RequestContext) -> None:
        try:
            self._operations.perform(Op.CHECK, body, context, [])
        except ClientRefusal as refusal:
            if refusal.err not in (Err.NO_NODE, Err.BAD_VERSION):
                raise
        else:
            raise ClientRefusal(Err.NODE_EXISTS)

    def _create(self, body: bytes, context: RequestContext, effects: list[Effect]) -> Part | None:
        """Create a znode; return None if the znode exists."""
        flags = int_at(body, len(body) - 4)
        if flags in SEQUENTIAL_FLAGS:
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        op = Op.CREATE_CONTAINER if flags == CreateMode.CONTAINER else Op.CREATE
        try:
            return op, self._operations.perform(op, body, context, effects)
        except ClientRefusal as refusal:
            if refusal.err != Err.NODE_EXISTS:
                raise
        return None

    def _subtree(self, top: str, limit: int, room: int, context: RequestContext) -> list[str]:
        """Return the paths of a subtree that the client may delete, parents first. A subtree gets
        NOTEMPTY if it has more than `limit` znodes, or if it is too large for the transaction's
        `room` or for EXAMINED_MAX. ClickHouse then deletes the subtree in steps."""
        state, operations = self._state, self._operations
        if top in SPECIAL or not is_valid(top):
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        parent = state.get(parent_and_name(top)[0])
        if parent is None or state.get(top) is None:
            return []
        operations.permit(parent.acl, Perm.DELETE, context, top)
        paths = [top]
        for path in paths:
            node = state.get(path)
            assert node is not None
            operations.permit(node.acl, Perm.DELETE, context, path)
            count = num_children(node.stat)
            if len(paths) + count > limit:
                raise ClientRefusal(Err.NOT_EMPTY)
            size = PART_BYTES + len(path.encode())
            room -= size
            if count * size > room:  # each child needs more than its parent
                needed = operations.record_max - room + count * size
                refusal = TooLarge(context.session, Op.REMOVE_RECURSIVE, top, needed)
                operations.refusals.too_large.append(refusal)
                raise ClientRefusal(Err.NOT_EMPTY)
            if count:
                paths += self._children(path, count)
        return paths

    def _children(self, path: str, count: int) -> list[str]:
        """Return the sorted paths of a znode's `count` children. Raises ClientRefusal."""
        self._on_growth(self._examined + count)
        possible = self._state.nodes.possible_children(path, EXAMINED_MAX - self._examined)
        if possible is None:
            raise ClientRefusal(Err.NOT_EMPTY)
        self._examined += len(possible)
        self._on_growth(self._examined)
        if len(possible) == count:
            return sorted(possible)
        return sorted(child for child in possible if self._state.get(child) is not None)
