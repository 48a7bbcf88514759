"""Turns ClickHouse Keeper's writes into ordinary parts of a multi's transaction.

    checkNotExists      a check
    createIfNotExists   a create, or a check if the znode exists
    removeRecursive     a delete for each znode, children first, and then a check

A check changes nothing when it is replayed. These checks show which parts belong to which request.
"""

from __future__ import annotations

from collections import deque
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

Part = tuple[int, Record]
"""An operation's opcode and record in a multi's transaction."""


class ClickHouseWrites:
    """Validates and applies Keeper's writes within a multi, by means of ordinary operations."""

    def __init__(
        self, state: TreeState, operations: Operations, on_growth: Callable[[int], None]
    ) -> None:
        """`on_growth` gets the number of changes that a multi is about to reach."""
        self._state = state
        self._operations = operations
        self._on_growth = on_growth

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
        paths = self._subtree(path, reader.int_() & 0xFFFFFFFF, room, context, len(effects) // 2)
        requests = (string(doomed) + ANY_VERSION for doomed in reversed(paths))
        records = [self._operations.perform(Op.DELETE, one, context, effects) for one in requests]
        return [*((Op.DELETE, record) for record in records), check]

    def _check_absent(self, body: bytes, context: RequestContext) -> None:
        try:
            self._operations.perform(Op.CHECK, body, context, [])
        except ClientRefusal as refusal:
            if refusal.code not in (Err.NO_NODE, Err.BAD_VERSION):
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
            if refusal.code != Err.NODE_EXISTS:
                raise
        return None

    def _subtree(
        self, top: str, limit: int, room: int, context: RequestContext, changes: int
    ) -> list[str]:
        """Return the paths of a subtree that the client may delete, parents first. `changes` is the
        number of earlier changes in the multi. A subtree gets NOTEMPTY if it has more than `limit`
        znodes or needs more than `room` bytes; ClickHouse then deletes the subtree in steps."""
        state, operations = self._state, self._operations
        if top in SPECIAL or not is_valid(top):
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        parent = state.get(parent_and_name(top)[0])
        if parent is None or state.get(top) is None:
            return []
        operations.permit(parent.acl, Perm.DELETE, context, top)
        paths = [top]
        paid = deque([0])  # the bytes already deducted for each path that is not examined yet
        for path in paths:
            node = state.get(path)
            assert node is not None
            operations.permit(node.acl, Perm.DELETE, context, path)
            count = num_children(node.stat)
            if len(paths) + count > limit:
                raise ClientRefusal(Err.NOT_EMPTY)
            size = PART_BYTES + len(path.encode())
            room -= size - paid.popleft()
            room -= count * size  # each child needs at least as much
            if room < 0:
                size = operations.record_max - room
                refusal = TooLarge(context.session, Op.REMOVE_RECURSIVE, top, size)
                operations.refusals.too_large.append(refusal)
                raise ClientRefusal(Err.NOT_EMPTY)
            if count:
                self._on_growth(changes + len(paths) + count)
                paths += state.nodes.children(path, count)
                paid += [size] * count
        return paths
