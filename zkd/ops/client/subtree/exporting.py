"""Writes a subtree of a server or of its files to a file in the format of `lines`."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Iterator, Sized
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.jute.codec import int_at
from zkd.base.jute.records import ACL, Id
from zkd.base.system import rights
from zkd.base.system.files import replacing
from zkd.ops.client.session import Client, ZkError
from zkd.ops.client.subtree import lines, portable
from zkd.ops.client.subtree.counters import CounterTally
from zkd.ops.client.subtree.reading import TOLD_EVERY, Progress, is_keeper, subtree, total_of
from zkd.ops.client.target import Target
from zkd.ops.client.trees import opened_tree
from zkd.ops.local.server_files import is_configuration
from zkd.plugins import loader
from zkd.plugins.api import SnapshotNode
from zkd.tree import acl, ephemeral, stat
from zkd.tree.paths import SYSTEM, is_below
from zkd.tree.settings import TreeSettings


@contextmanager
def new_file(path: Path) -> Iterator[IO[bytes]]:
    """Yield a private file that gets its name when it is complete. Raises OperatorError."""
    if on_disk.exists(path):
        raise OperatorError(
            "the file already exists", str(path), "choose another name", code="file_exists"
        )
    if not on_disk.is_dir(path.parent):
        raise OperatorError(
            "there is no such directory", str(path.parent), "create it first", code="not_found"
        )
    draft = path.with_name(f"{path.name}.part")
    with rights.private(), replacing(path, sync="content", draft=draft) as file:
        yield file


def export_served(
    client: Client, top: str, file: IO[bytes], progress: Progress, *, with_total: bool
) -> tuple[int, list[str]]:
    """Export from a server. Return the number of znodes, and the paths that an ACL hides.

    `with_total`: ask the server for the number of znodes, for `progress`. Raises ZkError.
    """
    client.sync(top)
    zxid, total = client.last_zxid, 0
    with suppress(ZkError):
        total = total_of(client, top) if with_total else 0
    refused: list[str] = []
    of_keeper = is_keeper(client)
    znodes = (znode.relative_to(top, of_keeper) for znode in subtree(client, top, refused))
    finish = partial(CounterTally.read_again, client=client, top=top, of_keeper=of_keeper)
    return export(znodes, top, zxid, file, progress, total, refused, finish), refused


def export(
    znodes: Iterable[lines.SubtreeZnode],
    top: str,
    zxid: int,
    file: IO[bytes],
    progress: Progress,
    total: int = 0,
    refused: Sized = (),
    finish: Callable[[CounterTally], None] = lambda tally: None,
) -> int:
    """Write the file, and return the number of znodes. Nothing is written before the first one.
    `finish` may update the counters after the last one. Raises OperatorError."""
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    count, tally = 0, CounterTally()
    for count, znode in enumerate(portable.from_source(map(tally.note, znodes), top), 1):
        if count == 1:
            file.write(f"{lines.first_line(top, now, zxid)}\n".encode())
        file.write(f"{lines.line_of(znode)}\n".encode())
        if not count % TOLD_EVERY:
            progress("znodes", count, total)
    finish(tally)
    file.write(f"{lines.last_line(count, len(refused), tally.needed())}\n".encode())
    file.flush()
    return count


# -- a subtree in a snapshot or in the files of a server -------------------------------------------
# Unlike a server, these files show the real type of each znode.


def names_files(target: Target) -> bool:
    """Return whether a target is a snapshot or a data directory. A directory without a tree whose
    name may be a host's is not: `zkd ensemble create` names its directories after hosts."""
    if (path := target.path) is None:
        return False
    if on_disk.is_dir(path):
        return path.name != target.given or any(path.glob("*.db"))
    if target.data is not None or target.stored is not None:
        return True
    # A plugin's format can be text.
    is_text = os.access(path, os.R_OK) and on_disk.is_file(path) and not is_configuration(path)
    return is_text and bool(target.format_file or loader.third_party({}, "snapshot"))


@contextmanager
def stored_subtree(
    files: Target, top: str, warn: Callable[[str], None]
) -> Iterator[tuple[int, Iterator[SnapshotNode]]]:
    """Yield the zxid of the files, and the znodes at and below `top`, sorted by parent and name.

    `/zookeeper` is no part of `/`. Raises OperatorError, also if `top` does not exist.
    """
    with opened_tree(files, warn) as tree:

        def nodes() -> Iterator[SnapshotNode]:
            exists = False
            for node in tree.nodes():
                if is_below(node.path, top) and not (top == "/" and is_below(node.path, SYSTEM)):
                    exists = True
                    yield node
            if not exists:
                raise OperatorError(
                    "there is no such znode", top, f"it is not in {files.path}", code="no_node"
                )

        yield tree.zxid, nodes()


def znode_of(node: SnapshotNode, top: str) -> lines.SubtreeZnode:
    """Return a stored znode as a znode of the subtree at `top`."""
    owner = stat.owner(node.stat)
    kind = ephemeral.KIND_NAMES[ephemeral.kind(owner, TreeSettings())]
    if owner & ~ephemeral.MAX_TTL_MS == ephemeral.CONTAINER_OWNER and kind == lines.EPHEMERAL:
        kind = lines.TTL  # as Apache ZooKeeper 3.5.3 wrote it
    entries = tuple(ACL(perms, Id(scheme, ident)) for perms, scheme, ident in acl.parse(node.acl))
    ttl_ms = ephemeral.ttl_ms(owner) if kind == lines.TTL else 0
    counter = int_at(node.stat, stat.CVERSION) & lines.COUNTER_MAX
    return lines.SubtreeZnode(
        node.path[len(top) :].lstrip("/"), node.data, entries, kind, ttl_ms, counter
    )
