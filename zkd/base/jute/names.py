"""The names of operations.

Text for people uses OP_NAMES, as Apache ZooKeeper's audit log and zkCli spell them. The variants of
an operation, such as create2 and createTTL, have one name. Log events, metrics and the JSON field
`op` of `zkd log` and `zkd requests` use the short OP_LABELS, which tell the variants apart.
"""

from __future__ import annotations

from typing import Final

from zkd.base.jute.protocol import Op

UNKNOWN_NAME: Final = "unknown"
UNKNOWN_LABEL: Final = "NA"
_TABLE: Final = (
    (Op.CREATE, "create", "CREA"),
    (Op.CREATE2, "create", "CRE2"),
    (Op.CREATE_CONTAINER, "create", "CREC"),
    (Op.CREATE_TTL, "create", "CRET"),
    (Op.DELETE, "delete", "DELE"),
    (Op.DELETE_CONTAINER, "delete", "DELC"),
    (Op.SET_DATA, "setData", "SETD"),
    (Op.SET_ACL, "setAcl", "SETA"),
    (Op.RECONFIG, "reconfig", "RECO"),
    (Op.CHECK, "check", "CHEC"),
    (Op.MULTI, "multi", "MULT"),
    (Op.CHECK_NOT_EXISTS, "check", "CHNE"),
    (Op.CREATE_IF_NOT_EXISTS, "create", "CRNE"),
    (Op.REMOVE_RECURSIVE, "delete", "DELR"),
    (Op.ERROR, "error", "ERRO"),
    (Op.CREATE_SESSION, "createSession", "SESS"),
    (Op.CLOSE_SESSION, "closeSession", "CLOS"),
    (Op.EXISTS, "exists", "EXIS"),
    (Op.GET_DATA, "getData", "GETD"),
    (Op.GET_ACL, "getAcl", "GETA"),
    (Op.GET_CHILDREN, "getChildren", "GETC"),
    (Op.GET_CHILDREN2, "getChildren", "GETC"),
    (Op.GET_CHILDREN_PAGE, "getChildren", None),
    (Op.FILTERED_LIST, "getChildren", "GETC"),
    (Op.GET_ALL_CHILDREN_NUMBER, "getAllChildrenNumber", "GETACN"),
    (Op.GET_EPHEMERALS, "getEphemerals", "GETE"),
    (Op.MULTI_READ, "multiRead", "MLTR"),
    (Op.SYNC, "sync", "SYNC"),
    (Op.PING, "ping", "PING"),
    (Op.WHO_AM_I, "whoAmI", "HOMI"),
    (Op.NOTIFICATION, "notification", "NOTI"),
    (Op.ADD_WATCH, "addWatch", "ADDW"),
    (Op.CHECK_WATCHES, "checkWatches", "CHKW"),
    (Op.REMOVE_WATCHES, "removeWatches", "REMW"),
    (Op.SET_WATCHES, "setWatches", "SETW"),
    (Op.SET_WATCHES2, "setWatches", "STW2"),
)
OP_NAMES: Final[dict[int, str]] = {op: name for op, name, _ in _TABLE}
OP_LABELS: Final[dict[int, str]] = {op: label for op, _, label in _TABLE if label}
CREATES: Final[tuple[int, ...]] = (Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL)
ZNODE_WRITES: Final = frozenset(
    {*CREATES, Op.DELETE, Op.DELETE_CONTAINER, Op.SET_DATA, Op.SET_ACL, Op.RECONFIG}
)
"""The operations that change one znode."""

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
