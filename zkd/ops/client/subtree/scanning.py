"""Counts the usage of a subtree from a tree file, which is much quicker than asking a server."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import groupby
from operator import attrgetter
from typing import Final

from zkd.base import budget
from zkd.base.errors import OperatorError
from zkd.ops.client import addresses
from zkd.ops.client.session import Client, ZkError
from zkd.ops.client.subtree.reading import OWN, TOLD_EVERY, Progress, leave_out, read, total_of
from zkd.ops.client.subtree.usage import NAME_BYTES, Usages
from zkd.ops.client.target import Target
from zkd.ops.client.trees import opened_tree
from zkd.ops.local.acknowledged import flush_if_far_behind
from zkd.plugins.trees import CurrentTree, TreeSource
from zkd.storage.treefile.reader import Node
from zkd.storage.treefile.siblings import SiblingScan
from zkd.tree import acl as acls
from zkd.tree.paths import ROOT, SYSTEM, ancestors
from zkd.tree.stat import data_length

FEW_ZNODES: Final = 1000
"""Asking a server for this many znodes is as quick as finding and opening its files."""
_SAME_FOR_ALL_PATHS: Final = frozenset({"world", "digest", "ip", "sasl", "x509"})
"""The schemes that are known to ignore the path. A plugin's scheme may not."""
Member = tuple[str, int, bytes | None]


class _Rights:
    """What a session may read, by the answers of its server. Without a session, that is all."""

    def __init__(self, client: Client | None) -> None:
        self._client = client
        self._granting: set[bytes | None] = {None}
        self._room = budget.ADMIN_BATCH.of(budget.SMALL_BUDGET)
        self.refused: list[str] = []
        self._hidden: set[str] = set()
        self._hidden_lengths: set[int] = set()

    def hide(self, path: str) -> None:
        """Count nothing below a path."""
        self._hidden.add(path)
        self._hidden_lengths.add(len(path))

    def hides_children(self, parent: str) -> bool:
        return not self._hidden.isdisjoint([parent, *ancestors(parent, self._hidden_lengths)])

    def grants(self, acl: bytes | None) -> bool:
        """Whether an ACL is known to let the session read at every path."""
        return self._client is None or acl in self._granting

    def readable(self, members: Iterable[Member]) -> Iterator[tuple[str, int]]:
        """Yield the path and the size of each znode that the session may read. The verdict on the
        first unknown ACL is kept. Raises ZkError."""
        doubtful: dict[str, tuple[int, bytes | None]] = {}
        for path, size, acl in members:
            if self.grants(acl):
                yield path, size
            else:
                doubtful[path] = size, self._kept(acl) if not doubtful else None
        answers = read(self._client, list(doubtful), acl=False) if self._client else ()
        for (path, (size, acl)), answer in zip(doubtful.items(), answers, strict=True):
            if isinstance(answer, ZkError):
                leave_out(answer, self.refused)
                self.hide(path)
            else:
                self._granting.add(acl)
                self._room -= len(acl or b"")
                yield path, size

    def _kept(self, acl: bytes | None) -> bytes | None:
        """Return an ACL if its verdict can be kept for other znodes; otherwise None."""
        schemes = {scheme for _, scheme, _ in acls.parse(acl)}
        return acl if self._room > 0 and schemes <= _SAME_FOR_ALL_PATHS else None


def count_files(
    usages: Usages,
    files: Target,
    warn: Callable[[str], None],
    progress: Progress,
    client: Client | None = None,
) -> list[str]:
    """Count a subtree in a snapshot or in a server's files. Return the paths that an ACL hides from
    `client`. Raises OperatorError and ZkError."""
    top, rights = usages.top, _Rights(client)
    with opened_tree(files, warn) as tree:
        assert isinstance(tree, CurrentTree | TreeSource)
        changed: Mapping[str, Node | None] = tree.changed if isinstance(tree, CurrentTree) else {}
        node = changed[top] if top in changed else tree.reader.node(top)
        if node is None:
            mend = f"it is not in {files.path}"
            raise OperatorError("there is no such znode", top, mend, code="no_node")
        usages.add(top, data_length(node[1]))
        total = tree.reader.node_count if top == ROOT else 0
        scan = SiblingScan(tree.reader, top, changed)
        _count(usages, scan, rights, lambda done: progress("znodes", done, total))
    return rights.refused


def _count(usages: Usages, scan: SiblingScan, rights: _Rights, tell: Callable[[int], None]) -> None:
    done = reported = 0
    if usages.top == ROOT:
        rights.hide(SYSTEM)
    for parent, sums in groupby(scan, attrgetter("parent")):
        if rights.hides_children(parent):
            continue
        is_summed = parent and not usages.shows_children(parent)
        znodes = size = 0
        names = 0 if parent else -NAME_BYTES - len(OWN)
        for some in sums:
            names += NAME_BYTES * some.znodes + some.name_bytes
            if is_summed and some.has_one_acl and rights.grants(some.acl):
                znodes, size = znodes + some.znodes, size + some.data_bytes
            else:
                members = (member for member in scan.members(some) if member[0] != SYSTEM)
                for path, own in rights.readable(members):
                    if is_summed:
                        znodes, size = znodes + 1, size + own
                    else:
                        usages.add(path, own)
            if (done := done + some.znodes) >= reported + TOLD_EVERY:
                tell(reported := done)
        usages.add_children(parent or ROOT, names, znodes, size)


def count_for(usages: Usages, client: Client, hosts: str, progress: Progress) -> list[str]:
    """Count a subtree with the rights of a session, and return the paths that an ACL hides. If one
    of `hosts` runs here and its files are readable and current, they are scanned.
    Raises ZkError."""
    servers, chroot = addresses.split(hosts)
    total = client.get(usages.top)[1].numChildren and total_of(client, usages.top)
    for server in servers if total > FEW_ZNODES and not chroot else ():
        with suppress(OperatorError, OSError):
            files = Target(given=server)
            flush_if_far_behind(files.files)
            return count_files(usages, files, _refuse, progress, client)
        usages.rows.clear()
    return usages.count_served(client, total, progress)


def _refuse(warning: str) -> None:
    raise OperatorError(warning)
