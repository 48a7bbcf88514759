"""Makes a tree match the file of `zkd apply`. It deletes no znode.

Applications can keep running: a znode that disappears meanwhile is skipped. To an explicit open
ACL, the entry `world:anyone:r` is added so that no default ACL replaces it, unless the server's
configuration shows that there are none. A plan groups the znodes of a `subtree_acl` by their old
ACL. After 20 such ACLs, one change without `old` counts the rest.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from itertools import groupby
from operator import itemgetter
from uuid import uuid4

from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import Err, Perm
from zkd.base.jute.records import ACL, WORLD_ALL, Id
from zkd.config.declaration import LIMITS
from zkd.ops.client.session import ZkError
from zkd.ops.client.subtree.drift import Drift
from zkd.ops.client.subtree.importing import require_size
from zkd.ops.client.subtree.lines import SubtreeZnode
from zkd.ops.client.subtree.reading import Progress, patient
from zkd.ops.client.subtree.writing import SubtreeWriter
from zkd.tree import acl as acls
from zkd.tree import quota
from zkd.tree.dry_run import BUILT_IN
from zkd.tree.paths import ROOT, upwards


class Applier:
    """Removes a drift. Raises OperatorError if a znode does not fit into `max_request` bytes."""

    def __init__(self, drift: Drift, max_request: int) -> None:
        self._drift, self._client, self._file = drift, drift.client, drift.file
        self._max_request = max_request
        self._first_session, self._first_zxid = drift.client.session_id, drift.client.last_zxid + 1
        for path, declared in drift.file.znodes.items():
            require_size(self._znode(path), ROOT, max_request, declared.where)

    def try_acls(self, *, only_unusual: bool) -> None:
        """Raise OperatorError if the server rejects an ACL of the file. Each attempt uses a zxid,
        so a plan tries `only_unusual` schemes. Raises ZkError."""
        znodes = self._file.znodes.values()
        lines = {acl: one.where for one in znodes for acl in (one.acl, one.subtree_acl) if acl}
        for acl, where in lines.items():
            schemes = {scheme or "" for _, scheme, _ in acls.parse(acl)}
            if only_unusual and schemes <= {"world", *BUILT_IN}:
                continue
            if patient(self._client, partial(self._is_rejected, acl)):
                what = f"the server rejects this ACL, with the schemes {', '.join(sorted(schemes))}"
                mend = "correct the ACL, or enable its schemes on the servers; nothing was changed"
                raise OperatorError(what, where, mend, code="invalid_acl")
        self._first_zxid = self._client.last_zxid + 1

    def _is_rejected(self, acl: bytes) -> bool:
        """A server validates an ACL before it looks for the znode, so this changes nothing."""
        try:
            self._client.set_acl(f"/zkd-apply-{uuid4()}", self._acl(acls.parse(acl)))
        except ZkError as error:
            if error.code not in (Err.NO_NODE, Err.INVALID_ACL):
                raise
            return error.code == Err.INVALID_ACL
        return False

    def write(self, progress: Progress) -> None:
        """A new ACL may take the session's permissions, so the named znodes get theirs last. A
        changed quota comes first and a new one last, so that neither stops a create. Raises
        ZkError."""
        drift, file = self._drift, self._file
        if drift.paths("subtree_acl"):
            again = Drift(self._client, file, None).unnamed
            patient(self._client, lambda: self._set_acls(map(itemgetter(0, 2), again(progress))))
        changed = {change.path for change in drift.changes if change.kind == "quota" and change.old}
        self._set_quotas(changed)
        written, with_acl = drift.paths("create", "data"), drift.paths("acl")
        keep_data = {path for path in written if file.znodes[path].data is None}
        self._write([self._znode(path) for path in written], written - with_acl, keep_data)
        self._set_quotas(drift.paths("quota") - changed)
        rest = [(path, acls.parse(file.acl_for(path))) for path in sorted(with_acl - written)]
        patient(self._client, lambda: self._set_acls(rest))

    def undo_commands(self) -> list[str]:
        """Return the command that reverts the writes so far; two if the session has expired."""
        first, last = self._first_zxid, self._client.last_zxid
        ids = dict.fromkeys(one % 2**64 for one in (self._client.session_id, self._first_session))
        return [
            f"zkd undo / --action {id_:#x}@{first:#x}..{last:#x}" for id_ in ids if last >= first
        ]

    def _acl(self, entries: Sequence[acls.AclEntry]) -> tuple[ACL, ...]:
        """A second entry keeps `acl.default` from replacing the open ACL. A client cannot learn the
        default, so it could never tell whether a replaced ACL matches the file."""
        acl, config = tuple(ACL(perms, Id(*who)) for perms, *who in entries), self._drift.config
        may_be_replaced = acl == WORLD_ALL and (config is None or config.default_acls)
        return (*acl, ACL(Perm.READ, acl[0].id)) if may_be_replaced else acl

    def _znode(self, path: str) -> SubtreeZnode:
        data, acl = self._file.znodes[path].data or b"", self._file.acl_for(path)
        return SubtreeZnode(path[1:], data, self._acl(acls.parse(acl)) if acl else WORLD_ALL)

    def _write(self, znodes: list[SubtreeZnode], keep_acls: set[str], keep_data: set[str]) -> None:
        writer = SubtreeWriter(self._client, ROOT, replace=True, max_request=self._max_request)
        writer.keep_acls, writer.in_multis = {path[1:] for path in keep_acls}, True
        writer.keep_data = {path[1:] for path in keep_data}
        writer.write(sorted(znodes, key=lambda znode: znode.path), lambda done: None)

    def _set_acls(self, wanted: Iterable[tuple[str, Sequence[acls.AclEntry]]]) -> None:
        for acl, group in groupby(wanted, itemgetter(1)):
            for error in self._client.set_acl_of_many(map(itemgetter(0), group), self._acl(acl)):
                if error.code != Err.NO_NODE:  # its application has deleted it meanwhile
                    raise error

    def _set_quotas(self, paths: set[str]) -> None:
        values: dict[str, bytes | None] = {}
        for path in paths:
            node, *parents = upwards(quota.limits_path(path))[:-3]  # below /zookeeper/quota
            limits = (self._file.znodes[path].quota or {}).items()
            values |= dict.fromkeys(parents)
            values[node] = quota.render({LIMITS[key]: limit for key, limit in limits})
        znodes = [SubtreeZnode(node[1:], data, WORLD_ALL) for node, data in values.items()]
        self._write(znodes, set(values), {node for node, data in values.items() if not data})
