"""A subtree from a snapshot or from a server's files, which show the true kind of each znode."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from zkd.base.errors import OperatorError
from zkd.client.access import Access

if TYPE_CHECKING:
    from zkd.client.subtree.lines import Znode
    from zkd.plugins.api import SnapshotNode

OFFLINE = click.option(
    "--from", "files", type=click.Path(path_type=Path, exists=True),
    metavar="SNAPSHOT|DATADIR|CONFIG", help="Read these files in place of asking a server.",
)  # fmt: skip
_HEAD_BYTES = 4096


def files_named(files: Path | None, access: Access) -> Path | None:
    """The files to read: those of --from, or a folder or snapshot in the place of the servers.

    None if a server is to be asked.
    """
    named = access.given
    if files is not None and named is not None:
        raise click.UsageError("give --from or servers, not both")
    if named is None:
        return files
    path = Path(named)
    if path.is_file():
        with path.open("rb") as file:
            head = file.read(_HEAD_BYTES)
        return path if b"\0" in head and not head.startswith((b"\xff\xfe", b"\xfe\xff")) else None
    return path if path.is_dir() and (path.name != named or any(path.glob("*.db"))) else None


@contextmanager
def stored_subtree(files: Path, top: str) -> Iterator[tuple[int, Iterator[SnapshotNode]]]:
    """The zxid of the files, and the znodes at and below `top`, sorted by parent and name.

    `/zookeeper` is no part of `/`. Raises OperatorError, also if `top` does not exist.
    """
    from zkd.cli.terminal import tell
    from zkd.client.target import Target
    from zkd.client.trees import opened_tree
    from zkd.tree.paths import is_below

    with opened_tree(Target(given=str(files)), tell) as tree:

        def nodes() -> Iterator[SnapshotNode]:
            found = False
            for node in tree.nodes():
                if is_below(node.path, top) and not (
                    top == "/" and is_below(node.path, "/zookeeper")
                ):
                    found = True
                    yield node
            if not found:
                raise OperatorError("there is no such znode", top, f"it is not in {files}")

        yield tree.zxid, nodes()


def znode_of(node: SnapshotNode, top: str) -> Znode:
    """A stored znode as one of the subtree at `top`."""
    from kazoo.security import ACL, Id

    from zkd.client.subtree import lines
    from zkd.tree import acl, ephemeral, stat
    from zkd.tree.settings import TreeSettings

    owner = stat.owner(node.stat)
    kind = {
        ephemeral.VOID: lines.PERSISTENT,
        ephemeral.NORMAL: lines.EPHEMERAL,
        ephemeral.CONTAINER: lines.CONTAINER,
        ephemeral.TTL: lines.TTL,
    }[ephemeral.kind(owner, TreeSettings())]
    if owner & ~ephemeral.MAX_TTL_MS == ephemeral.CONTAINER_OWNER and kind == lines.EPHEMERAL:
        kind = lines.TTL  # as Apache ZooKeeper 3.5.3 wrote it
    entries = tuple(ACL(perms, Id(scheme, ident)) for perms, scheme, ident in acl.parse(node.acl))
    ttl_ms = ephemeral.ttl_ms(owner) if kind == lines.TTL else 0
    return lines.Znode(node.path[len(top) :].lstrip("/"), node.data, entries, kind, ttl_ms)
