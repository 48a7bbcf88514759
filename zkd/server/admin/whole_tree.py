"""The check of requests that bypass the ACLs of single znodes, such as a snapshot or a restore.

A caller without a role must have the permissions on every znode. The functions block, and raise
Denied.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from zkd.base.jute.protocol import Perm
from zkd.config import Config
from zkd.ops.local.processes import refresh_tree_file
from zkd.server.admin.console import scans
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.gate import BY_LINK, ROLES, Denied, Need, Requester
from zkd.storage.apache.snapshot_file import SnapshotReader
from zkd.tree import acl as acls

NEEDS: Final = (Need.SNAPSHOT, Need.CLOSE, Need.ALL)
_ACLS: Final = (
    "SELECT DISTINCT acl FROM node WHERE acl IS NOT NULL "
    "AND (parent, name) NOT IN (VALUES ('/zookeeper', 'config'), ('/zookeeper', 'observers')) "
    "AND parent || '/' NOT GLOB '/zookeeper/observers/*'"
)
"""The membership and the observers' positions are read-only, and no live restore changes them."""
_UNREAD: Final = "The ACLs of the tree cannot be read now. Try again."


def demand_tree(config: Config, need: Need, caller: Requester) -> None:
    """Raise Denied unless the caller has the role of a need, or the right on every znode."""
    if caller.acts_as(ROLES[need]):
        return
    if not refresh_tree_file(config, age_s=0):
        raise Denied("unavailable", _UNREAD)
    try:
        with scans.tree_file(config) as reader:
            rows: Any = reader.db.execute(_ACLS)
            for (acl,) in rows:
                _demand(need, caller, acl)
    except ApiError:
        raise Denied("unavailable", _UNREAD) from None


def demand_snapshot(path: Path, caller: Requester) -> None:
    """Raise Denied unless the caller may read all of a snapshot in Apache ZooKeeper's format. A
    protected znode may have been created since `demand_tree`."""
    if not caller.acts_as(ROLES[Need.SNAPSHOT]):
        with path.open("rb") as file:
            for acl in SnapshotReader(file, str(path)).acls.values():
                _demand(Need.SNAPSHOT, caller, acl)


def _demand(need: Need, caller: Requester, acl: bytes | None) -> None:
    """The refusal names no znode, because its path may be hidden."""
    perms, right = Perm.ALL, "all permissions on"
    if need is Need.SNAPSHOT:  # getACL shows the hashes of passwords only with ADMIN
        has_hashes = any(scheme == "digest" for _, scheme, _ in acls.parse(acl))
        perms, right = Perm.READ | Perm.ADMIN if has_hashes else Perm.READ, "the right to read"
    if not caller.may(acl, perms, acls.NO_PATH):
        hint = f"This requires role.{ROLES[need]}, the superuser, or {right} every znode. {BY_LINK}"
        raise Denied("no_auth", "An ACL protects a part of the tree.", hint)
