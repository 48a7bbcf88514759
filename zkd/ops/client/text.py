"""Formats paths, ACLs, stats and error codes as text and as JSON. Does no I/O.

The formats follow Apache ZooKeeper's zkCli, so that scripts and habits carry over.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping, Sequence

from zkd.base.errors import NO_SPACE_MEND, OperatorError
from zkd.base.escape import printable
from zkd.base.jute.protocol import NO_SPACE, PERM_LETTERS
from zkd.base.jute.records import ACL, Id, Stat
from zkd.base.units import hexadecimal
from zkd.ops.client.session import NotLoggedIn, ZkError
from zkd.tree.paths import is_valid

_NAMED = 10
_OF_64_BITS = ("czxid", "mzxid", "pzxid", "ephemeralOwner")

_CODE_NAMES = {
    -1: "SystemError", -2: "RuntimeInconsistency", -3: "DataInconsistency",
    -4: "ConnectionLoss", -5: "MarshallingError", -6: "Unimplemented", -7: "OperationTimeout",
    -8: "BadArguments", -13: "NewConfigNoQuorum", -14: "ReconfigInProgress", -100: "APIError",
    -101: "NoNode", -102: "NoAuth", -103: "BadVersion", -108: "NoChildrenForEphemerals",
    -110: "NodeExists", -111: "Directory not empty", -112: "Session expired",
    -113: "Invalid callback", -114: "InvalidACL", -115: "AuthFailed", -118: "Session moved",
    -119: "Not a read-only call", -120: "Ephemeral node on local session",
    -121: "No such watcher", -123: "Reconfig is disabled",
    -124: "Session closed because client failed to authenticate", -125: "Quota has exceeded",
    -127: "Op throttled due to high load",
}  # fmt: skip
NOT_LOGGED_IN = (
    "Not logged in: the credentials have expired, or their key is not published. "
    "Log in with new credentials."
)
_PHRASES = {
    -101: "Node does not exist: {}",
    -108: "Ephemerals cannot have children: {}",
    -110: "Node already exists: {}",
    -111: "Node not empty: {}",
    -119: "Not a read-only call: {}",
    -114: "Acl is not valid : {}",
    -102: "Insufficient permission : {}",
    -8: "Arguments are not valid : {}",
    -103: "version No is not valid : {}",
    -14: "Another reconfiguration is in progress -- concurrent reconfigs not supported (yet)",
    -13: (
        "No quorum of new config is connected and up-to-date with the leader of last committed"
        " config - try invoking reconfiguration after new servers are connected and synced"
    ),
    -125: "Quota has exceeded : {}",
}


class NotSent(Exception):
    """A request that the client does not send. The message has zkCli's words where zkCli has the
    same check. `code` is like the code of an OperatorError."""

    def __init__(self, message: str, *, code: str = "") -> None:
        super().__init__(message)
        self.code = code


class Tolerated(NotSent):
    """A failure after which zkCli exits with 0."""


def explain(error: ZkError) -> str:
    """Return a server's refusal as zkCli words it."""
    if isinstance(error, NotLoggedIn):
        return NOT_LOGGED_IN
    path = "null" if error.path is None else printable(error.path)
    if error.code in _PHRASES:
        return _PHRASES[error.code].format(path)
    if error.code == NO_SPACE:
        return f"{code_message(error)}: the disk has no room for the tree to grow; {NO_SPACE_MEND}"
    return code_message(error)


def code_message(error: ZkError) -> str:
    """Return a server's refusal as Apache ZooKeeper's KeeperException words it."""
    where = f" for {printable(error.path)}" if error.path else ""
    return f"KeeperErrorCode = {code_name(error.code)}{where}"


def code_name(code: int) -> str:
    """The name of an error code, as Apache's KeeperException has it."""
    return _CODE_NAMES.get(code, f"Unknown error {code}")


# -- paths ---------------------------------------------------------------------------------------


def check_path(path: str) -> str:
    """Return the path if it is valid. Raises NotSent in the words of PathUtils.validatePath."""
    if not path:
        raise NotSent("Path length must be > 0", code="invalid_path")
    if path[0] != "/":
        raise NotSent("Path must start with / character", code="invalid_path")
    if is_valid(path):
        return path
    if path[-1] == "/":
        raise NotSent("Path must not end with / character", code="invalid_path")
    raise NotSent(f'Invalid path string "{path}" caused by {_fault(path)}', code="invalid_path")


def checked(path: str) -> str:
    """Return a path that an operator has given. Raises OperatorError if it is not valid."""
    try:
        return check_path(path)
    except NotSent as error:
        raise OperatorError(
            str(error), path, "specify a path such as /app", code="invalid_path"
        ) from None


def _fault(path: str) -> str:
    at = 1
    for name in path[1:].split("/"):
        if not name:
            return f"empty node name specified @{at}"
        if name in (".", ".."):
            return f"relative paths not allowed @{at + len(name) - 1}"
        for i, char in enumerate(name):
            if char == "\0":
                return f"null character not allowed @{at + i}"
            if not is_valid(f"/a{char}"):
                return f"invalid character @{at + i}"
        at += len(name) + 1
    return ""


# -- ACLs ----------------------------------------------------------------------------------------


def parse_acl(text: str) -> tuple[list[ACL], list[str]]:
    """Return the ACL in `scheme:id:perms,...`, and a complaint about each part that is left out."""
    acl, complaints = [], []
    for entry in text.split(","):
        scheme, colon, rest = entry.partition(":")
        ident, last_colon, letters = rest.rpartition(":")
        if not colon or not last_colon:
            complaints.append(f"{entry} does not have the form scheme:id:perm")
            continue
        perms = 0
        for letter in letters:
            if letter in PERM_LETTERS:
                perms |= PERM_LETTERS[letter]
            else:
                complaints.append(f"Unknown perm type: {letter}")
        acl.append(ACL(perms, Id(scheme, ident)))
    return acl, complaints


# -- output --------------------------------------------------------------------------------------


def some_of(paths: Sequence[str]) -> str:
    """Return the first paths for a message, and the number of the others."""
    more = f" and {len(paths) - _NAMED} more" if len(paths) > _NAMED else ""
    return ", ".join(map(printable, paths[:_NAMED])) + more


def json_line(fields: Mapping[str, object]) -> str:
    """Return JSON in which a terminal finds nothing to obey: what is not printable is escaped."""
    text = json.dumps(fields, ensure_ascii=False)
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in text)


def stat_object(stat: Stat) -> dict[str, int | str]:
    """A stat for JSON, with ZooKeeper's names; times in milliseconds since 1970.

    Zxids and the session are there as hexadecimal text, too: numbers of 64 bits are rounded by
    JavaScript and by jq."""
    values: dict[str, int | str] = dict(vars(stat))
    return values | {f"{name}_hex": hexadecimal(int(values[name])) for name in _OF_64_BITS}


def data_object(data: bytes | None) -> dict[str, str | None]:
    """Data for JSON: as text where it is UTF-8, else in base64 under another key."""
    if data is None:
        return {"data": None}
    try:
        return {"data": data.decode()}
    except UnicodeDecodeError:
        return {"data_base64": base64.b64encode(data).decode()}
