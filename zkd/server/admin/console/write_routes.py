"""The routes that change znodes.

Each sends an ordinary request in a short session of its own, with the identities and the address of
the caller. So the leader checks the ACL, and the audit log and the history name the caller.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Reader, buffer, int_, long_at, string
from zkd.base.jute.protocol import NO_SPACE, Err, Op, Perm
from zkd.base.jute.records import Create2Response, Stat
from zkd.ops.client import requests as rq
from zkd.ops.local.trusted import HEADER_BYTES, TrustedSession
from zkd.server.admin.console import values
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.values import Json
from zkd.server.admin.gate import LATE
from zkd.tree import acl as acls
from zkd.tree.screen import SCREENED
from zkd.tree.stat import CZXID

SESSION_MS: Final = 20_000
ANSWER_WITHIN_S: Final = 15.0
VERSION_MIN: Final = -(1 << 31)
VERSION_MAX: Final = (1 << 31) - 1
ANY_VERSION: Final = -1
NO_WRITES: Final = "The server is not accepting writes."
REFUSALS: Final[dict[int, tuple[str, str]]] = {
    Err.NO_NODE: ("no_node", "The znode has been deleted in the meantime."),
    Err.NO_AUTH: ("no_auth", "An ACL or your tenant's paths do not allow this change."),
    Err.BAD_VERSION: ("bad_version", "The znode has been changed since this version was read."),
    Err.NODE_EXISTS: ("node_exists", "This znode already exists."),
    Err.NOT_EMPTY: ("not_empty", "This znode has children. Delete them first."),
    Err.NO_CHILDREN_FOR_EPHEMERALS: ("refused", "An ephemeral znode cannot have children."),
    Err.INVALID_ACL: ("refused", "The leader does not accept this ACL."),
    Err.UNIMPLEMENTED: ("refused", "TTL znodes require extendedTypesEnabled=true."),
    Err.QUOTA_EXCEEDED: ("refused", "This change would exceed a quota or a tenant's limit."),
    NO_SPACE: ("refused", "The tree has no room to grow. Delete znodes, or add disk space."),
    Err.BAD_ARGUMENTS: ("refused", "The server does not allow this change to this znode."),
    Err.OPERATION_TIMEOUT: ("unavailable", LATE),
    Err.NOT_READONLY: ("unavailable", "The server has no leader and serves only reads."),
}


def set_data(call: Call) -> Json:
    """Set the data of a znode that has the given version."""
    path, data, version = call.path(), call.data(), version_of(call.body.get("version"))
    call.znode(path, Perm.WRITE)
    require_czxid(call, path)
    stat = Stat.decode(write(call, Op.SET_DATA, string(path) + buffer(data) + version))
    return {"path": path, "stat": values.stat_fields(stat)}


def create(call: Call) -> Json:
    """Create a persistent znode with the ACL of its parent."""
    path, data = call.path(), call.data()
    parent = call.parent(path, Perm.CREATE)
    request = string(path) + buffer(data) + acls.expand(parent.acl) + int_(0)
    stat = Create2Response.decode(write(call, Op.CREATE2, request)).stat
    return {"path": path, "stat": values.stat_fields(stat)}


def delete(call: Call) -> Json:
    """Delete a znode that has the given version."""
    path, version = call.path(), version_of(call.number("version", None, VERSION_MIN, VERSION_MAX))
    call.parent(path, Perm.DELETE)
    require_czxid(call, path)
    write(call, Op.DELETE, string(path) + version)
    return {"path": path}


def version_of(value: object, name: str = "version") -> bytes:
    """The encoded version that a request names. The wildcard of the client protocol is refused."""
    if type(value) is not int or value == ANY_VERSION or not VERSION_MIN <= value <= VERSION_MAX:
        raise ApiError("bad_request", f"`{name}` must be the current {name} of the znode.")
    return int_(value)


def require_czxid(call: Call, path: str) -> None:
    """Raise ApiError if the argument `czxid` is given and the znode has another one. A znode that
    was deleted and created again can have the same version."""
    if call.text("czxid"):
        wanted = call.hexadecimal("czxid")
        if long_at(call.console.frontends.znode(path).stat, CZXID) != wanted:
            text = "The znode has been deleted and created again since it was read."
            raise ApiError("bad_version", text)


def refusal(err: int) -> ApiError:
    """The error for a code of the client protocol."""
    return ApiError(*REFUSALS.get(err, ("refused", f"The server returned error {err}.")))


def write(call: Call, op: int, body: bytes) -> Reader:
    """Send one request as the caller, and return a reader of its reply. Raises ApiError."""
    with CallerSession(call) as session:
        return session.write(op, body)


class CallerSession(ExitStack):
    """A session that acts for the caller. It begins with its first request."""

    def __init__(self, call: Call) -> None:
        super().__init__()
        self._call = call
        self._trusted: TrustedSession | None = None

    def write(self, op: int, body: bytes) -> Reader:
        """Send a request, and return a reader of its reply. Raises ApiError."""
        ((err, reply),) = self._exchange([(op, body)])
        if err:
            raise self.refusal(err, op, body)
        return reply

    def decision(self, path: str, perm: int) -> tuple[int, str] | None:
        """The leader's decision on the write that needs `perm`; None if it gives none."""
        with suppress(ApiError):
            ((err, reply),) = self._exchange([rq.dry_run(path, perm)])
            return None if err else rq.response(Op.SYNC, reply)
        return None

    def refusal(self, err: int, op: int, body: bytes) -> ApiError:
        """The error for a refused request. It names the limit, if a dry run meets one too."""
        error = refusal(err)
        if err in (Err.NO_AUTH, Err.QUOTA_EXCEEDED) and op in SCREENED:
            code, reason = self.decision(Reader(body).string() or "", SCREENED[op]) or (0, "")
            if code == err and reason:
                return ApiError(error.code, f"This change is refused: {reason}.")
        return error

    def write_each(self, requests: Sequence[tuple[int, bytes]]) -> list[int]:
        """Send independent requests without waiting, and return their error codes. Raises
        ApiError."""
        return [err for err, _ in self._exchange(requests)]

    def _exchange(self, requests: Sequence[tuple[int, bytes]]) -> list[tuple[int, Reader]]:
        limit = self._call.config.jute_maxbuffer
        if any(HEADER_BYTES + len(body) > limit for _, body in requests):
            text = f"The request is larger than jute.maxbuffer ({limit} bytes)."
            raise ApiError("too_large", text)
        session = self.begin()
        try:
            for op, body in requests:
                session.request(op, body)
            return [session.reply() for _ in requests]
        except (OSError, OperatorError) as error:
            outcome = "The change may have been applied. Read the znode again to find out."
            raise ApiError("unavailable", f"{NO_WRITES} {outcome}") from error

    def begin(self) -> TrustedSession:
        """Open the session unless it is open. Raises ApiError."""
        if self._trusted is None:
            call, folder = self._call, self._call.console.site.runtime_dir
            try:
                session = TrustedSession(folder(), SESSION_MS, ANSWER_WITHIN_S)
                self.callback(session.close)
                session.act_for(call.origin.address or "0.0.0.0", call.port, call.caller.identities)
            except (OSError, OperatorError) as error:
                raise ApiError("unavailable", f"{NO_WRITES} Nothing was changed.") from error
            self._trusted = session
        return self._trusted
