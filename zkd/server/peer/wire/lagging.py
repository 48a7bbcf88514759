"""Sends a slow learner its proposals from the log, so that they need not wait in memory."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from pathlib import Path

import apsw

from zkd.base.errors import OperatorError
from zkd.base.jute.quorum import encode_proposals
from zkd.base.pieces import joined
from zkd.server.peer.wire.history import PurgeHolds
from zkd.server.peer.wire.link import Link
from zkd.server.peer.wire.link_writer import DeferredPackets
from zkd.server.peer.wire.sockets import log
from zkd.storage.files import LOG_NAME
from zkd.storage.txnlog.log import LogReader
from zkd.zab.inputs import TXN_ZXID, Txn


class _Batch(DeferredPackets):
    """One batch of PROPOSALs or INFORMs in a link's queue."""

    def __init__(
        self, link: Link, reader: LogReader, kind: int, txns: Sequence[Txn], data: bytes
    ) -> None:
        super().__init__(len(data))
        self.link = link
        self.after, self.upto = txns[0][TXN_ZXID] - 1, txns[-1][TXN_ZXID]
        self.data = data
        """The encoded packets; empty once the log has their transactions."""
        self.is_taken = False
        self._reader = reader
        self._kind = kind

    def take(self) -> bytes:
        self.is_taken = True
        if self.data:
            return self.data
        try:
            txns = list(self._reader.read(self.after, self.upto))
            data = joined(encode_proposals(txns, self._kind))
        except (OSError, OperatorError, apsw.Error) as e:
            log.warning("history.not_sent", peer=self.link.where, reason=str(e))
            data = b""
        if len(data) == self.size:
            return data
        self.link.reset_as_too_slow()
        return b""


class LaggingLearners:
    """The batches that wait for the slow learners of one role."""

    def __init__(self, log_dir: Path, holds: PurgeHolds) -> None:
        self._path = log_dir / LOG_NAME
        self._holds = holds
        self._reader: LogReader | None = None
        self._unlogged: deque[_Batch] = deque()
        self._unsent: dict[Link, deque[_Batch]] = {}

    def send(self, link: Link, kind: int, txns: Sequence[Txn], data: bytes) -> None:
        """Queue `data`, the packets of this `kind` for `txns`, behind the link's backlog."""
        if self._reader is None:
            self._reader = LogReader(self._path)
        batch = _Batch(link, self._reader, kind, txns, data)
        link.writer.defer(batch)
        link.traffic.sent += len(txns)
        self._unlogged.append(batch)
        if link not in self._unsent:
            self._unsent[link] = deque()
            self._holds.hold((self, link), batch.after)
        self._unsent[link].append(batch)

    def tick(self, logged: int) -> None:
        """Free the packets up to the zxid `logged`, and allow the purge of those that are sent."""
        while self._unlogged and self._unlogged[0].upto <= logged:
            self._unlogged.popleft().data = b""
        for link, batches in list(self._unsent.items()):
            while batches and batches[0].is_taken:
                batches.popleft()
            if batches and not link.closed:
                self._holds.hold((self, link), batches[0].after)
            else:
                self._holds.release((self, link))
                del self._unsent[link]

    def clear(self) -> None:
        """Forget the batches of a role whose links have ended."""
        self._unlogged.clear()
        self._unsent.clear()
        if self._reader is not None:
            self._reader.close()
            self._reader = None
