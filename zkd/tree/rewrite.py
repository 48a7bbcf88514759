"""REWRITE, zkd's internal request with which a restore turns the live tree into a snapshot's tree.

The body is a sequence of steps: a type byte, a path, and arguments. Unlike a client's write, a step
can set a znode's version and its "counter" (the stored cversion, which counts created children).
The leader turns the request into one ordinary multi or setACL, which Apache ZooKeeper's followers
can apply too. A step that conflicts with a client's change is skipped; the restore finds the
difference when it compares the trees again. The rules:

    a counter never goes back, because the names of sequential nodes come from it
    a create advances the parent's counter, because clients see cversion = 2 * counter - children
    versions never go back: a write with a version that a client read earlier has to fail
    an ephemeral is never changed, and deleted only by DELETE_EPHEMERAL: it may be a held lock
    pzxid >= the zxid of every change of the children, because setWatches depends on that

If the restore has created a parent with its final counter, creating the children (KEEP_COUNTER)
changes neither that counter nor pzxid (`DataTree.createNode`). To advance only pzxid or the
counter, a temporary child is created and deleted in the same transaction.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

from zkd.base.jute.codec import INT, Malformed, Reader, buffer, string, wrap_int
from zkd.base.jute.protocol import Err, Op
from zkd.tree import acl as acls
from zkd.tree.effects import Effect
from zkd.tree.ephemeral import CONTAINER, NORMAL, TTL, kind, ttl_ms, ttl_owner
from zkd.tree.errors import ClientRefusal
from zkd.tree.operations import RequestContext
from zkd.tree.paths import CONFIG, ROOT, SPECIAL
from zkd.tree.stat import next_version
from zkd.tree.state import TreeState

DELETE: Final = b"d"
DELETE_EPHEMERAL: Final = b"e"
CREATE: Final = b"c"
SET_DATA: Final = b"s"
SET_FULL: Final = b"f"
"""A restore's step that sets data like SET_DATA, but omits the data's length to fit a request."""
SET_COUNTER: Final = b"n"
SET_ACL: Final = b"a"

PASSING: Final = "zkd-restore"
"""The name of the temporary child with which a restore advances a parent's cversion or pzxid."""
KEEP_COUNTER: Final = 0

_numbers: Final = Struct(">qiii")
_fields: Final = Struct(">36xi4xq8xq").unpack  # cversion, ephemeralOwner, pzxid
_versions: Final = Struct(">32xi4xi24x").unpack  # version, aversion
_part: Final = Struct(">ii").pack
_tail: Final = Struct(">?i").pack
_ttl_tail: Final = Struct(">iq").pack


# ---- the parts of a request


def delete(path: str, *, ephemeral: bool = False) -> bytes:
    """Encode a restore's step that deletes a childless node; an ephemeral only with `ephemeral`."""
    return (DELETE_EPHEMERAL if ephemeral else DELETE) + string(path)


def create(
    path: str,
    data: bytes | None,
    acl: bytes | None,
    *,
    raw_owner: int = 0,
    version: int = 0,
    counter: int = 0,
    parents_counter: int = KEEP_COUNTER,
) -> bytes:
    """Encode a restore's step that creates a non-ephemeral node with the stored cversion `counter`.
    The parent's cversion rises to `parents_counter`, by at least 1, unless that is KEEP_COUNTER."""
    numbers = _numbers.pack(raw_owner, version, counter, parents_counter)
    return CREATE + string(path) + buffer(data) + buffer(acl) + numbers


def set_data(path: str, data: bytes | None, version: int) -> bytes:
    """Encode a restore's step that sets a node's data and version; the version always advances."""
    return SET_DATA + string(path) + buffer(data) + INT.pack(version)


def set_counter(path: str, counter: int) -> bytes:
    """Encode a restore's step that advances a node's stored cversion to `counter`."""
    return SET_COUNTER + string(path) + INT.pack(counter)


def set_acl(path: str, acl: bytes | None, aversion: int) -> bytes:
    """Encode a restore's step that sets an ACL and aversion; it must be alone in its request."""
    return SET_ACL + string(path) + buffer(acl) + INT.pack(aversion)


def shortened(part: bytes) -> list[bytes]:
    """Replace a restore's create or setData step that is too large for a request with smaller
    steps. The last step carries the data without a length, so it must end its request."""
    reader = Reader(part, 1)
    path = reader.string() or ""
    if part[:1] not in (CREATE, SET_DATA) or not (data := reader.buffer()):
        return [part]
    if part[:1] == SET_DATA:
        return [SET_FULL + string(path) + part[-4:] + data]
    acl = reader.buffer()
    raw_owner, version, counter, parents_counter = _numbers.unpack(reader.raw(_numbers.size))
    numbers = _numbers.pack(raw_owner, 0, counter, parents_counter)
    empty = CREATE + string(path) + buffer(None) + buffer(acl) + numbers
    return [empty, SET_FULL + string(path) + INT.pack(version) + data]


def is_ahead(number: int, other: int) -> bool:
    """Whether a version or counter is later than another one; both wrap around at 32 bits."""
    return 0 < (number - other & 0xFFFFFFFF) < 0x80000000


def later(wanted: int, present: int) -> int:
    """Return the version `wanted` if it is later than `present`, else the one after `present`."""
    return wanted if is_ahead(wanted, present) else next_version(present)


def path_of(part: bytes) -> str:
    """Return the path that an encoded step of a restore changes."""
    return Reader(part, 1).string() or ""


# ---- the transaction


def prepare(
    state: TreeState, body: bytes, context: RequestContext, effects: list[Effect]
) -> tuple[int, list[bytes]]:
    """Apply a REWRITE request to the tree. Return the transaction's type and the byte strings that
    form its record. After Malformed or ClientRefusal, the caller must roll the tree back."""
    reader = Reader(body)
    if body[:1] == SET_ACL:
        return Op.SET_ACL, [_set_acl(state, reader, context, effects)]
    work = _Rewrite(state, context, effects)
    while reader.remaining():
        what, path = reader.raw(1), reader.string()
        if path is None or path[:1] != ROOT or path == CONFIG:
            raise Malformed("a path that cannot be rewritten")
        if what == CREATE:
            work.create(path, reader)
        elif what in (DELETE, DELETE_EPHEMERAL):
            if what == DELETE_EPHEMERAL or not _is_ephemeral(state, path):
                work.delete(path)
        elif what == SET_DATA:
            work.change(path, reader.buffer(), reader.int_())
        elif what == SET_FULL:
            version = reader.int_()
            work.change(path, reader.raw(reader.remaining()), version)
        elif what == SET_COUNTER:
            work.raise_counter(path, reader.int_())
        else:
            raise Malformed(f"{what!r} is not allowed in a rewrite")
    work.settle()
    return Op.MULTI, [INT.pack(len(work.parts)), *work.parts]


def _set_acl(
    state: TreeState, reader: Reader, context: RequestContext, effects: list[Effect]
) -> bytes:
    """Apply a restore's step that sets an ACL, and return the record of the setACL transaction."""
    reader.raw(1)
    path, acl, aversion = reader.string(), reader.buffer(), reader.int_()
    if path is None or path == CONFIG or reader.remaining():
        raise Malformed("a setACL that is not a rewrite")
    node = state.get(path)
    if node is None or _is_ephemeral(state, path):
        raise ClientRefusal(Err.NO_NODE)
    aversion = later(aversion, _versions(node.stat)[1])
    state.set_acl(path, node, acl, aversion, context.zxid, effects)
    return string(path) + acls.expand(acl) + INT.pack(aversion)


def _is_ephemeral(state: TreeState, path: str) -> bool:
    node = state.get(path)
    return node is not None and kind(_fields(node.stat)[1], state.settings) == NORMAL


class _Rewrite:
    """Applies the steps of one restore request, and collects the operations of its multi."""

    def __init__(self, state: TreeState, context: RequestContext, effects: list[Effect]) -> None:
        self.state = state
        self.context = context
        self.effects = effects
        self.parts: list[bytes] = []
        self._parents: dict[str, None] = {}
        """The paths of the nodes to which this request has added a child."""
        self._deleted: dict[str, int] = {}
        """The versions of the nodes deleted so far; a recreated node must get a later version."""

    def create(self, path: str, reader: Reader) -> None:
        data, acl = reader.buffer(), reader.buffer()
        raw_owner, version, counter, parents_counter = _numbers.unpack(reader.raw(_numbers.size))
        parent = path[: path.rfind("/")] or ROOT
        if path in self._deleted:
            version = later(version, self._deleted[path])
        first = None if version else data  # it comes once, with the version
        present = self._counter(parent)
        if parents_counter == KEEP_COUNTER:
            parents_counter = present
        elif not is_ahead(parents_counter, present):
            parents_counter = wrap_int(present + 1)
        if not self._create(path, parent, first, acl, raw_owner, parents_counter):
            return
        self._parents[parent] = None
        if version:
            self.set_data(path, data, version)
        if counter:
            self.pass_through(path, counter)

    def _create(
        self,
        path: str,
        parent_path: str,
        data: bytes | None,
        acl: bytes | None,
        raw_owner: int,
        counter: int,
    ) -> bool:
        state, context, settings = self.state, self.context, self.state.settings
        parent = state.get(parent_path)
        if parent is None or state.get(path) is not None:
            return False
        parents_owner = _fields(parent.stat)[1]
        if parents_owner in state.sessions or kind(parents_owner, settings) == NORMAL:
            return False
        if counter == -1 and _fields(parent.stat)[0] != -2:  # a follower reads -1 as "one more"
            counter = -2
        what = kind(raw_owner, settings)
        if what == NORMAL:
            raise Malformed("an ephemeral in a rewrite")
        if what == TTL:
            op, life_ms = Op.CREATE_TTL, ttl_ms(raw_owner)
            raw_owner, tail = ttl_owner(life_ms), _ttl_tail(counter, life_ms)
        elif what == CONTAINER:
            op, tail = Op.CREATE_CONTAINER, INT.pack(counter)
        else:
            op, tail = Op.CREATE, _tail(False, counter)
        rest = (raw_owner, counter, context.zxid, context.time_ms, self.effects)
        state.create(path, parent_path, parent, data, acl, *rest)
        self._add(op, string(path) + buffer(data) + acls.expand(acl) + tail)
        return True

    def change(self, path: str, data: bytes | None, version: int) -> None:
        node = self.state.get(path)
        if node is not None and not _is_ephemeral(self.state, path):
            self.set_data(path, data, later(version, _versions(node.stat)[0]))

    def set_data(self, path: str, data: bytes | None, version: int) -> None:
        node = self.state.get(path)
        if node is not None:
            rest = (self.context.zxid, self.context.time_ms, self.effects)
            self.state.set_data(path, node, data, version, *rest)
            self._add(Op.SET_DATA, string(path) + buffer(data) + INT.pack(version))

    def delete(self, path: str) -> None:
        parent_path = path[: path.rfind("/")] or ROOT
        node, parent = self.state.get(path), self.state.get(parent_path)
        if node is None or parent is None or path in SPECIAL or node.stat[56:60] != b"\0\0\0\0":
            return
        self._deleted[path] = _versions(node.stat)[0]
        self.state.delete(path, node, parent_path, parent, self.context.zxid, self.effects)
        self._add(Op.DELETE, string(path))

    def raise_counter(self, path: str, counter: int) -> None:
        if is_ahead(counter, self._counter(path)):
            self.pass_through(path, counter)

    def _counter(self, path: str) -> int:
        node = self.state.get(path)
        return 0 if node is None else int(_fields(node.stat)[0])

    def pass_through(self, path: str, counter: int) -> None:
        """Create and delete a child, to advance the node's pzxid, and its cversion to `counter`."""
        child = f"{path.rstrip(ROOT)}/{PASSING}"
        while self.state.get(child) is not None:
            child += "-"
        if self._create(child, path, None, None, 0, counter):
            self.delete(child)

    def settle(self) -> None:
        """Ensure that each node that got a child has this transaction's zxid as its pzxid."""
        for path in self._parents:
            node = self.state.get(path)
            if node is not None and _fields(node.stat)[2] < self.context.zxid:
                self.pass_through(path, _fields(node.stat)[0])

    def _add(self, op: int, record: bytes) -> None:
        self.parts.append(_part(op, len(record)) + record)
