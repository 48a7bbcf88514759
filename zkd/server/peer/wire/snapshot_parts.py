"""Receiving a snapshot from another region in parts, over one connection or several.

One child (snapshot_child.py) writes the next generation of the tree from the parts. It outlives a
connection, and waits for the next part. So a resumed snapshot needs no further disk space, and no
work is repeated.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from dataclasses import asdict
from pathlib import Path
from typing import Any

import apsw

from zkd.base.errors import OperatorError
from zkd.server.peer.wire.remote_packets import Position
from zkd.server.peer.wire.snapshots import Child, Received, generation_of
from zkd.server.peer.wire.sockets import log
from zkd.storage.files import tree_path
from zkd.storage.treefile.generation import remove_tree
from zkd.tree.settings import TreeSettings


class Assembly:
    """A snapshot that is being received, or is complete and not installed yet."""

    def __init__(
        self,
        snapshot_id: bytes,
        zxid: int,
        directories: tuple[Path, Path],
        settings: TreeSettings,
        limit: int,
    ) -> None:
        """`directories`: dataDir and dataLogDir. `limit`: the longest value."""
        self.position = Position(snapshot_id, 0)
        """The end of the parts that it has taken."""
        self.zxid = zxid
        self._data_dir, self._log_dir = directories
        self._generation = generation_of(self._log_dir) + 1
        self._child: Child | None = None
        self._loop = asyncio.get_running_loop()
        self.began = self._loop.time()
        self._pipe: asyncio.Future[asyncio.StreamWriter] = self._loop.create_future()
        job = {"zxid": zxid, "limit": limit, "settings": asdict(settings), "framed": True}
        self.outcome = self._loop.create_task(self._run(job))
        """The tree, or the reason for the failure."""

    async def _run(self, job: dict[str, Any]) -> Received | OperatorError:
        mine, its = socket.socketpair()
        pipe: asyncio.StreamWriter | None = None
        try:
            with its:
                # The child has no time limit: the connection and the owner have their own.
                self._child = await Child.start(
                    self._loop, False, self._data_dir, self._log_dir, None, **job
                )
                self._child.hand_over(its.fileno(), rest=0)
            _, pipe = await asyncio.open_unix_connection(sock=mine)
            self._pipe.set_result(pipe)
            result = await self._child.hear()
        except OperatorError as e:
            return e
        except OSError as e:
            return OperatorError(f"the snapshot process cannot run: {e}")
        finally:
            if pipe is not None:
                pipe.transport.abort()
            else:
                mine.close()
            if self._child is not None:
                await self._child.stop()
        sizes = result["nodes"], self.position.offset, result["peak"]
        return Received(self.zxid, self._generation, result["digest"], *sizes)

    @property
    def failed(self) -> bool:
        return self.outcome.done() and (
            self.outcome.cancelled() or isinstance(self.outcome.result(), OperatorError)
        )

    async def add(self, part: bytes | None) -> None:
        """Take the next part; None is the end. If this is cancelled, `position` says whether the
        part was taken. If the child has failed, `outcome` will say so."""
        pipe = await asyncio.shield(self._pipe)
        self.position = self.position._replace(offset=self.position.offset + len(part or b""))
        if pipe.is_closing():
            return
        with contextlib.suppress(OSError, RuntimeError):  # RuntimeError: a part after the end
            if part is None:
                pipe.write_eof()
            elif part:
                pipe.write(part)
                await pipe.drain()

    def discard(self) -> None:
        """End the child and remove its file, unless storage has made that generation its own."""
        if self._child is not None:
            self._child.kill()
        self.outcome.cancel()
        path = tree_path(self._data_dir, self._generation)
        try:
            if generation_of(self._log_dir) < self._generation:
                remove_tree(path)
        except (OSError, OperatorError, apsw.Error) as e:
            log.error("snapshot.not_removed", path=str(path), reason=str(e))
