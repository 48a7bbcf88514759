"""The table of operations, from which all other tables of their names and kinds are derived.

Each opcode of `Op` has one row. The variants of an operation, such as create2 and createTTL, share
a name and a metric.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from zkd.base.jute.protocol import Op

UNKNOWN_NAME: Final = "unknown"
UNKNOWN_LABEL: Final = "NA"

PATH: Final = 1
"""The trait of an operation whose request begins with a path."""
LOCAL: Final = 2
"""The trait of an operation that a front-end answers by itself, with a handler in reads.py."""
PEER: Final = 4
"""The trait of an operation that a front-end forwards to the peer for any client."""
WRITES: Final = 8
"""The trait of an operation that results in a transaction."""
ZNODE: Final = 16
"""The trait of an operation that reads or changes one znode. Such operations can be audited."""
PART: Final = 32
"""The trait of an operation that a multi may hold; a multiRead, if the operation is LOCAL."""
KEEPER: Final = 64
"""The trait of a write of ClickHouse Keeper, which a front-end forwards as a multi."""

READ: Final = PATH | LOCAL | ZNODE
WRITE: Final = PATH | PEER | WRITES | ZNODE


class Operation(NamedTuple):
    """The description of one opcode."""

    op: int
    name: str
    """The name in text for people, as Apache ZooKeeper's audit log and zkCli spell it."""
    label: str
    """The short name in log events, `cons`, and the JSON field `op`; "" for UNKNOWN_LABEL."""
    metric: str
    """The name in `op_count_*`, `zkd_request_seconds` and traces; "" if it is not counted."""
    traits: int


OPERATIONS: Final = (
    Operation(Op.CREATE, "create", "CREA", "create", WRITE | PART),
    Operation(Op.CREATE2, "create", "CRE2", "create", WRITE | PART),
    Operation(Op.CREATE_CONTAINER, "create", "CREC", "create", WRITE | PART),
    Operation(Op.CREATE_TTL, "create", "CRET", "create", WRITE | PART),
    Operation(Op.DELETE, "delete", "DELE", "delete", WRITE | PART),
    Operation(Op.DELETE_CONTAINER, "delete", "DELC", "", PATH | WRITES | ZNODE),
    Operation(Op.SET_DATA, "setData", "SETD", "set_data", WRITE | PART),
    Operation(Op.SET_ACL, "setAcl", "SETA", "set_acl", WRITE),
    Operation(Op.RECONFIG, "reconfig", "RECO", "reconfig", PEER | WRITES | ZNODE),
    Operation(Op.CHECK, "check", "CHEC", "check", PATH | PART),
    Operation(Op.MULTI, "multi", "MULT", "multi", PEER | WRITES),
    Operation(Op.CHECK_NOT_EXISTS, "check", "CHNE", "multi", PATH | WRITES | KEEPER),
    Operation(Op.CREATE_IF_NOT_EXISTS, "create", "CRNE", "multi", PATH | WRITES | KEEPER),
    Operation(Op.REMOVE_RECURSIVE, "delete", "DELR", "multi", PATH | WRITES | KEEPER),
    Operation(Op.REWRITE, "rewrite", "", "", WRITES),
    Operation(Op.CREATE_SESSION, "createSession", "SESS", "create_session", PEER | WRITES),
    Operation(Op.CLOSE_SESSION, "closeSession", "CLOS", "close_session", PEER | WRITES),
    Operation(Op.SYNC, "sync", "SYNC", "sync", PATH | PEER),
    Operation(Op.EXISTS, "exists", "EXIS", "exists", READ),
    Operation(Op.GET_DATA, "getData", "GETD", "get_data", READ | PART),
    Operation(Op.GET_ACL, "getAcl", "GETA", "get_acl", READ),
    Operation(Op.GET_CHILDREN, "getChildren", "GETC", "get_children", READ | PART),
    Operation(Op.GET_CHILDREN2, "getChildren", "GETC", "get_children", READ),
    Operation(Op.FILTERED_LIST, "getChildren", "GETC", "get_children", READ),
    Operation(Op.GET_CHILDREN_PAGE, "getChildren", "GETP", "get_children", READ),
    Operation(
        Op.GET_ALL_CHILDREN_NUMBER, "getAllChildrenNumber", "GETACN", "get_all_children_number",
        READ,
    ),
    Operation(Op.GET_EPHEMERALS, "getEphemerals", "GETE", "get_ephemerals", PATH | LOCAL),
    Operation(Op.MULTI_READ, "multiRead", "MLTR", "multi_read", LOCAL),
    Operation(Op.ADD_WATCH, "addWatch", "ADDW", "add_watch", PATH | LOCAL),
    Operation(Op.CHECK_WATCHES, "checkWatches", "CHKW", "check_watches", PATH | LOCAL),
    Operation(Op.REMOVE_WATCHES, "removeWatches", "REMW", "remove_watches", PATH | LOCAL),
    Operation(Op.SET_WATCHES, "setWatches", "SETW", "set_watches", LOCAL),
    Operation(Op.SET_WATCHES2, "setWatches", "STW2", "set_watches", LOCAL),
    Operation(Op.PING, "ping", "PING", "ping", LOCAL),
    Operation(Op.WHO_AM_I, "whoAmI", "HOMI", "who_am_i", LOCAL),
    Operation(Op.AUTH, "auth", "", "", LOCAL),
    Operation(Op.SASL, "sasl", "", "", LOCAL),
    Operation(Op.NOTIFICATION, "notification", "NOTI", "", 0),
    Operation(Op.ERROR, "error", "ERRO", "", 0),
)  # fmt: skip


def ops_with(traits: int, name: str = "") -> tuple[int, ...]:
    """Return the opcodes that have all of `traits`, and that have the name if one is given."""
    return tuple(
        row.op for row in OPERATIONS if row.traits & traits == traits and name in ("", row.name)
    )


OP_NAMES: Final[dict[int, str]] = {row.op: row.name for row in OPERATIONS}
OP_LABELS: Final[dict[int, str]] = {row.op: row.label for row in OPERATIONS if row.label}
OP_METRICS: Final[dict[int, str]] = {row.op: row.metric for row in OPERATIONS if row.metric}
WITH_PATH: Final = frozenset(ops_with(PATH))
LOCAL_OPS: Final = frozenset(ops_with(LOCAL))
FORWARDED_OPS: Final = frozenset(ops_with(PEER))
WRITE_OPS: Final = frozenset(ops_with(WRITES))
ZNODE_READS: Final = frozenset(ops_with(LOCAL | ZNODE))
ZNODE_WRITES: Final = frozenset(ops_with(WRITES | ZNODE))
MULTI_READ_OPS: Final = frozenset(ops_with(LOCAL | PART))
MULTI_OPS: Final = frozenset(ops_with(PART)) - MULTI_READ_OPS
CLICKHOUSE_WRITES: Final = ops_with(KEEPER)
CREATES: Final = ops_with(ZNODE, "create")
LISTINGS: Final = ops_with(ZNODE, "getChildren")

_SPELLINGS: Final = {
    spelling.replace("_", "").lower(): OP_NAMES[op]
    for spelling, op in (
        *((label, op) for op, label in OP_LABELS.items()),
        *((constant, op) for constant, op in vars(Op).items() if constant.isupper()),
    )
    if op in OP_NAMES
}


def op_name(spelling: str) -> str:
    """Map an operation's label or opcode name, in any case, to OP_NAMES; else UNKNOWN_NAME."""
    return _SPELLINGS.get(spelling.replace("_", "").lower(), UNKNOWN_NAME)
