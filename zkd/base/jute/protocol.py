"""The constants of ZooKeeper's client protocol.

Plain ints in namespaces (an `IntEnum` member costs several times as much to compare). Names are
Apache ZooKeeper's, in upper case. Source: `ZooDefs.java`, `KeeperException.java`,
`CreateMode.java`, `Watcher.java` of Apache ZooKeeper 3.9.5.
"""

from __future__ import annotations

from typing import Final

WHY: Final = b"zkd.why"
"""Marks the question for a dry run, which follows the path of a sync (zkd/tree/dry_run.py)."""


class Op:
    """Operation codes, of requests and of transactions. Each has a row in names.py."""

    NOTIFICATION: Final = 0
    CREATE: Final = 1
    DELETE: Final = 2
    EXISTS: Final = 3
    GET_DATA: Final = 4
    SET_DATA: Final = 5
    GET_ACL: Final = 6
    SET_ACL: Final = 7
    GET_CHILDREN: Final = 8
    SYNC: Final = 9
    PING: Final = 11
    GET_CHILDREN2: Final = 12
    CHECK: Final = 13
    MULTI: Final = 14
    CREATE2: Final = 15
    RECONFIG: Final = 16
    CHECK_WATCHES: Final = 17
    REMOVE_WATCHES: Final = 18
    CREATE_CONTAINER: Final = 19
    DELETE_CONTAINER: Final = 20
    CREATE_TTL: Final = 21
    MULTI_READ: Final = 22
    AUTH: Final = 100
    SET_WATCHES: Final = 101
    SASL: Final = 102
    GET_EPHEMERALS: Final = 103
    GET_ALL_CHILDREN_NUMBER: Final = 104
    SET_WATCHES2: Final = 105
    ADD_WATCH: Final = 106
    WHO_AM_I: Final = 107
    FILTERED_LIST: Final = 500
    """This opcode and the next three are ClickHouse Keeper's (`clickhouse.extensions`)."""
    CHECK_NOT_EXISTS: Final = 501
    CREATE_IF_NOT_EXISTS: Final = 502
    REMOVE_RECURSIVE: Final = 503
    ERROR: Final = -1
    GET_CHILDREN_PAGE: Final = 0x7A6B0001
    """An extension of zkd that lists children in pages (docs/clients.md)."""
    REWRITE: Final = 0x7A6B0002
    """An opcode of zkd for restores, used only between its processes and servers."""
    CREATE_SESSION: Final = -10
    CLOSE_SESSION: Final = -11


class Err:
    """Error codes of replies and of error transactions."""

    OK: Final = 0
    SYSTEM_ERROR: Final = -1
    RUNTIME_INCONSISTENCY: Final = -2
    DATA_INCONSISTENCY: Final = -3
    CONNECTION_LOSS: Final = -4
    MARSHALLING_ERROR: Final = -5
    UNIMPLEMENTED: Final = -6
    OPERATION_TIMEOUT: Final = -7
    BAD_ARGUMENTS: Final = -8
    UNKNOWN_SESSION: Final = -12
    NEW_CONFIG_NO_QUORUM: Final = -13
    RECONFIG_IN_PROGRESS: Final = -14
    API_ERROR: Final = -100
    NO_NODE: Final = -101
    NO_AUTH: Final = -102
    BAD_VERSION: Final = -103
    NO_CHILDREN_FOR_EPHEMERALS: Final = -108
    NODE_EXISTS: Final = -110
    NOT_EMPTY: Final = -111
    SESSION_EXPIRED: Final = -112
    INVALID_CALLBACK: Final = -113
    INVALID_ACL: Final = -114
    AUTH_FAILED: Final = -115
    SESSION_MOVED: Final = -118
    NOT_READONLY: Final = -119
    EPHEMERAL_ON_LOCAL_SESSION: Final = -120
    NO_WATCHER: Final = -121
    REQUEST_TIMEOUT: Final = -122
    RECONFIG_DISABLED: Final = -123
    SESSION_CLOSED_REQUIRE_SASL_AUTH: Final = -124
    QUOTA_EXCEEDED: Final = -125
    THROTTLED_OP: Final = -127


NO_SPACE: Final = Err.SYSTEM_ERROR
"""The error of a write that would grow a tree that fills its volume. Only ClickHouse gets this code
for other reasons too. Every client knows the code, keeps its session, and does not retry."""


class Perm:
    """Permission bits of an ACL entry."""

    READ: Final = 1
    WRITE: Final = 2
    CREATE: Final = 4
    DELETE: Final = 8
    ADMIN: Final = 16
    ALL: Final = 31


PERM_LETTERS: Final = {
    "c": Perm.CREATE, "d": Perm.DELETE, "r": Perm.READ, "w": Perm.WRITE, "a": Perm.ADMIN,
}  # fmt: skip


def letters(perms: int) -> str:
    """Permission bits as letters of `cdrwa`."""
    return "".join(letter for letter, bit in PERM_LETTERS.items() if perms & bit)


class CreateMode:
    """Flags of a create request."""

    PERSISTENT: Final = 0
    EPHEMERAL: Final = 1
    PERSISTENT_SEQUENTIAL: Final = 2
    EPHEMERAL_SEQUENTIAL: Final = 3
    CONTAINER: Final = 4
    PERSISTENT_WITH_TTL: Final = 5
    PERSISTENT_SEQUENTIAL_WITH_TTL: Final = 6


class WatcherType:
    """Type codes of checkWatches and removeWatches."""

    CHILDREN: Final = 1
    DATA: Final = 2
    ANY: Final = 3
    PERSISTENT: Final = 4
    PERSISTENT_RECURSIVE: Final = 5
