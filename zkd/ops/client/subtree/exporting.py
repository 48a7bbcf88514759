"""Writes a subtree to a file in the format of `lines`."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sized
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO

from zkd.base.errors import OperatorError
from zkd.base.system import rights
from zkd.base.system.files import replacing
from zkd.ops.client.session import Client, ZkError
from zkd.ops.client.subtree import lines
from zkd.ops.client.subtree.counters import Tally
from zkd.ops.client.subtree.reading import TOLD_EVERY, Progress, subtree


@contextmanager
def new_file(path: Path) -> Iterator[IO[bytes]]:
    """Yield a private file that gets its name when it is complete. Raises OperatorError."""
    if path.exists():
        raise OperatorError("the file already exists", str(path), "choose another name")
    if not path.parent.is_dir():
        raise OperatorError("there is no such directory", str(path.parent), "create it first")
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
        total = client.descendants_count(top) + 1 if with_total else 0
    refused: list[str] = []
    znodes = (found.relative_to(top) for found in subtree(client, top, refused))
    finish = partial(Tally.read_again, client=client, top=top)
    return export(znodes, top, zxid, file, progress, total, refused, finish), refused


def export(
    znodes: Iterable[lines.Znode],
    top: str,
    zxid: int,
    file: IO[bytes],
    progress: Progress,
    total: int = 0,
    refused: Sized = (),
    finish: Callable[[Tally], None] = lambda tally: None,
) -> int:
    """Write the file, and return the number of znodes. Nothing is written before the first one.
    `finish` may update the counters after the last one."""
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    count, tally = 0, Tally()
    for count, znode in enumerate(map(tally.note, znodes), 1):
        if count == 1:
            file.write(f"{lines.first_line(top, now, zxid)}\n".encode())
        file.write(f"{lines.line_of(znode)}\n".encode())
        if not count % TOLD_EVERY:
            progress("znodes", count, total)
    finish(tally)
    file.write(f"{lines.last_line(count, len(refused), tally.needed())}\n".encode())
    file.flush()
    return count
