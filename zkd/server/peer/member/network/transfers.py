"""The transfers that synchronize a learner: a part of the log, or a snapshot.

While this server sends a transfer, the part of the log that the learner still needs is not purged.
While this server receives a snapshot, the Zab core gets no packet from that connection.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable
from typing import Final

import apsw

from zkd.base import budget
from zkd.base.attempts import Attempts
from zkd.base.errors import OperatorError
from zkd.base.jute.quorum import Kind, Packet
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.metrics import MemberMetrics
from zkd.server.peer.member.network.links import QuorumLinks
from zkd.server.peer.wire.history import (
    MEND_OUTRUN,
    OUTRUN_CHECK_S,
    PurgeHolds,
    TransferProgress,
    history,
    is_purged,
)
from zkd.server.peer.wire.link import Link
from zkd.server.peer.wire.link_writer import LinkWriter
from zkd.server.peer.wire.remote import Remote
from zkd.server.peer.wire.snapshots import (
    SnapshotSettings,
    generation_of,
    receive_snapshot,
    send_snapshot,
)
from zkd.server.peer.wire.sockets import Tasks, log
from zkd.storage.files import TREES, tree_path
from zkd.storage.space.survey import file_bytes
from zkd.storage.treefile.generation import remove_tree
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.peer import QuorumPeer

SENDER_BYTES: Final = 32 << 20
"""The memory of a process that sends a snapshot."""
WAL_SHARE: Final = 3
"""An observer's snapshot may pin a WAL of up to 1/WAL_SHARE of the free space."""


class SyncTransfers:
    """Sends parts of the log and snapshots to learners, and receives the leader's snapshot."""

    def __init__(
        self,
        settings: SnapshotSettings,
        driver: Driver,
        links: QuorumLinks,
        remote: Remote,
        holds: PurgeHolds,
        tasks: Tasks,
        metrics: MemberMetrics,
        send_failed: Callable[[Exception], None],
        refresh_tree: Callable[[], object],
        lacked_room: Callable[[], None],
    ) -> None:
        """Start without transfers. `send_failed` gets each error in synchronizing a learner.
        `refresh_tree` blocks until the tree file is recent. `lacked_room` is called when a snapshot
        does not fit on this server's disk."""
        self._lacked_room = lacked_room
        self._refresh_tree = refresh_tree
        self._settings = settings
        self._driver = driver
        self._links = links
        self._remote = remote
        self._holds = holds
        self._tasks = tasks
        self._metrics = metrics
        self._send_failed = send_failed
        senders = budget.SNAPSHOT_SENDERS.of(settings.memory_budget) // SENDER_BYTES
        self._senders = asyncio.Semaphore(max(1, senders))
        self.receipts = Attempts()
        """The snapshots in a row that this server could not store."""
        self._arriving: int | None = None
        """The generation number of the snapshot that is being received, or None."""
        self._received: int | None = None
        """The generation number of a received snapshot that is not installed yet, or None."""

    # -- sending -------------------------------------------------------------------------------

    def send_history(self, output: o.SendHistory) -> None:
        link = self._links.by_number.get(output.conn)
        if link is not None:
            link.produce(history(self._settings.log_dir, output.after, output.upto))
            self._track(link, output.conn, output.after)

    def send_snapshot(self, output: o.SendSnapshot) -> None:
        link = self._links.by_number.get(output.conn)
        if link is not None:
            self._metrics.snapshot(self._links.syncs_in_progress(Kind.SNAP))
            self._tasks.spawn(self._send_snapshot(link, output.conn))

    async def _send_snapshot(self, link: Link, conn: int) -> None:
        """Send a snapshot, once there is memory for the process that encodes it."""
        async with self._senders:
            await self._start_snapshot(link, conn)
            if link.snapshot_process is not None:
                await link.snapshot_process.wait()

    async def _start_snapshot(self, link: Link, conn: int) -> None:
        self._holds.hold(link, 0)  # the zxid of the snapshot is not known yet
        try:
            # The learner installs all transactions above the snapshot in one commit.
            await asyncio.to_thread(self._refresh_tree)
            if link.closed:
                return
            if link in self._remote.opening:
                zxid = await self._remote.send_snapshot(link)
            else:
                # A learner that gets damaged pages returns only to a leader. A relay or an
                # observer master must notice its damage at the first attempt, by reading znodes.
                if self._driver.leader() is None:
                    link.allows_pages = False
                zxid = await send_snapshot(link, self._settings)
        except (OSError, OperatorError, apsw.Error) as e:
            link.abort(f"the snapshot cannot be sent: {e}")
            self._send_failed(e)
        else:
            if self._links.by_number.get(conn) is link:
                self._watch(link, conn, zxid)
                self._driver.feed(i.SnapshotStarted(conn, zxid))
                self._track(link, conn, zxid)
        finally:
            self._holds.release(link)

    def _watch(self, link: Link, conn: int, zxid: int) -> None:
        """End the transfer of the snapshot at `zxid` as soon as the writes have outrun it."""
        is_sent = False

        async def sent(_: LinkWriter) -> None:
            nonlocal is_sent
            is_sent = True

        async def watch() -> None:
            while not (is_sent or link.closed):
                if is_purged(self._settings.log_dir, zxid) or self._slows_writes(link, conn):
                    reason = "the volume cannot hold the writes during the snapshot's transfer"
                    log.warning(
                        "history.not_sent", peer=link.where, reason=reason, mend=MEND_OUTRUN
                    )
                    link.reset(reason)
                await asyncio.sleep(OUTRUN_CHECK_S)

        link.produce(sent)
        self._tasks.spawn(watch())

    def _slows_writes(self, link: Link, conn: int) -> bool:
        """Return whether an observer's snapshot pins a WAL that takes much of the free space."""
        leader, process = self._driver.leader(), link.snapshot_process
        handler = None if leader is None else leader.handlers.get(conn)
        if process is None or process.returncode is not None or (handler and not handler.observer):
            return False
        folder = self._settings.data_dir
        wal_bytes = sum(map(file_bytes, folder.glob(f"{TREES}-wal")))
        return wal_bytes > 0 and WAL_SHARE * wal_bytes > shutil.disk_usage(folder).free

    def _track(self, link: Link, conn: int, after: int) -> None:
        """Prevent purging the log above zxid `after` until the transfer on `link` is written. Once
        it is sent, tell the Zab core, which then starts the deadline for the learner's ACK."""
        progress = TransferProgress(link)
        self._holds.hold(progress, after)

        def ended(_: object) -> None:
            self._holds.release(progress)
            if link.failure is not None:
                self._send_failed(link.failure)

        async def written(writer: LinkWriter) -> None:
            self._holds.release(progress)
            await writer.drained()
            progress.written()
            if self._links.by_number.get(conn) is link:
                self._driver.feed(i.AllSent(conn))

        link.ended.add_done_callback(ended)
        link.produce(written)

    # -- receiving -----------------------------------------------------------------------------

    def receive_snapshot(self, output: o.ReceiveSnapshot) -> None:
        link = self._links.by_number.get(output.conn)
        if link is None:
            self._driver.feed(i.SnapshotFailed("the connection has ended"))
        else:
            self._links.hold(output.conn)
            role, core = self._links.role_number, self._driver.core
            self._tasks.spawn(self._receive(link, output.conn, output.zxid, role, core))

    async def _receive(
        self, link: Link, conn: int, zxid: int, role: int, core: QuorumPeer | None
    ) -> None:
        outcome: i.SnapshotReceived | i.SnapshotFailed = i.SnapshotReceived(zxid)
        following: list[Packet] = []
        try:
            if link.closed:
                raise ConnectionError(link.reason)
            self._arriving = generation_of(self._settings.log_dir) + 1
            if link in self._remote.opening:
                following = await self._remote.receive_snapshot(link)
            else:
                self._remote.discard_received()
                self._received = (await receive_snapshot(link, zxid, self._settings)).generation
        except (OSError, OperatorError, apsw.Error) as e:
            outcome = i.SnapshotFailed(str(e))
            if isinstance(e, OperatorError):
                self.receipts.failed(e.what)
                if e.code == "disk_full":
                    self._lacked_room()
            else:  # the connection has failed, which the end of the role reports
                self.receipts.clear()
        else:
            self.receipts.clear()
        self._links.wants_pages = isinstance(outcome, i.SnapshotReceived)
        self._arriving = None
        held = [*self._links.release(conn), following]
        if role != self._links.role_number:
            self._remove_received()
        if self._driver.core is core:
            self._driver.feed(outcome, *[i.Received(conn, packets) for packets in held if packets])

    def stored_bytes(self) -> int | None:
        """Return the size of the snapshot that is being received; None without one. The protocol
        does not announce the final size."""
        if self._arriving is None:
            return None
        return file_bytes(tree_path(self._settings.data_dir, self._arriving))

    def installing(self) -> None:
        """Leave the received snapshot's file to storage, which is about to install it."""
        self._received = None
        self._remote.installing()

    def role_over(self) -> None:
        """Delete a received snapshot that is not installed. A partial download that can be resumed
        is kept, unless the Zab core has ended."""
        self._remove_received()
        if self._driver.core is None:  # storage opens again, and removes unfinished trees
            self._remote.clear()

    def _remove_received(self) -> None:
        if self._received is not None:
            remove_tree(tree_path(self._settings.data_dir, self._received))
            self._received = None
