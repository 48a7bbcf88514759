"""The state that all roles of a server share: epochs, log, configurations and outputs.

Every disk write goes through `PeerState`, so that a server can wait for all of them: a vote must
name durable data. The durable epochs never decrease, and currentEpoch <= acceptedEpoch.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.session_key import SessionKey
from zkd.config.servers import Membership
from zkd.zab import outputs
from zkd.zab.electing.lists import Served, are_same, begun, established, others, text_with
from zkd.zab.faults import DriverFault
from zkd.zab.history import LoggedHistory, Positions
from zkd.zab.identities import Abstention, LowEpoch
from zkd.zab.inputs import TXN_ZXID, Txn
from zkd.zab.learning.freshness import Freshness
from zkd.zab.progress import DiskMarks, owner_of
from zkd.zab.quorum import Verifier, counts_alike, tracked, verifier_of
from zkd.zab.reconfiguration import last_configuration
from zkd.zab.settings import StoredState, ZabSettings
from zkd.zab.zxid import epoch_of, is_new_epoch


class PeerState:
    """The state that outlasts a server's roles: epochs, log positions and configurations."""

    def __init__(
        self,
        stored: StoredState,
        settings: ZabSettings,
        history: LoggedHistory,
        committed: Membership,
        last_seen: Membership | None,
        served: Sequence[Served] = (),
    ) -> None:
        if stored.current_epoch > stored.accepted_epoch:
            raise DriverFault("the current epoch is above the accepted one")
        self.sid = stored.sid
        self.settings = settings
        self.history = history
        self.positions = Positions(stored.logged, stored.committed)
        self.accepted = stored.accepted_epoch
        self.current = stored.current_epoch
        self.wanted = (self.accepted, self.current)
        self._saving = False
        """The epochs are being written. Even unchanged epochs are written, because the completion
        shows that the transactions appended before are durable."""
        self.trusted = stored.trusted
        self.sound = stored.sound
        self.doubts = stored.doubts
        self.identity = stored.identity
        self.new_id = stored.new_id
        self.session_key = stored.session_key
        self.new_secret = stored.new_secret
        self.progress = stored.progress
        if self.progress is not None and self.progress.ensemble != self._owner():
            self.progress = DiskMarks()
        self.abstention = Abstention(settings.init_ms, settings.sync_ms)
        self.below_accepted = LowEpoch(settings.init_ms, settings.sync_ms)
        """The leader whose epoch is below the accepted epoch, since this server last served."""
        self.freshness = Freshness()
        self.now_ms = 0
        self.side_stalls = 0
        """How many roles in a row have ended because the second (side) connection was silent."""
        self.disloyal = 0
        """How often this server has stopped leading because a voter sought another leader."""
        self.oracle: str | None = None
        """The last content of the oracle's file; None if `oraclePath` is not set."""
        self.out: list[outputs.Output] = []
        """The outputs for the input that is being processed."""
        self.installing: int | None = None
        """The zxid of the snapshot that is being installed, if any."""
        self.receiving: int | None = None
        """The zxid of the snapshot that is being received, if any."""
        self._installed_upto = 0
        self.truncating: int | None = None
        self.lists = tuple(served)
        """The member lists that recent leaders used for quorums. Each still needs its majority."""
        self.configured = 0
        """A counter of configuration changes, by which callers notice a change."""
        self.configure(committed, last_seen if self._counts(committed, last_seen) else None)

    def _counts(self, committed: Membership, last_seen: Membership | None) -> bool:
        """Whether the uncommitted configuration `last_seen` is still valid after a restart. If it
        came from a reconfig, the log must have that transaction. If it came from NEWLEADER, no
        operator may have edited the member list since."""
        if last_seen is None or not is_new_epoch(last_seen.version):
            return last_seen is not None and self.history.has(last_seen.version)
        first = self.lists[0].membership if self.lists else committed
        return counts_alike(verifier_of(first), verifier_of(committed))

    def configure(self, committed: Membership, last_seen: Membership | None) -> None:
        """Use these configurations from now on. `last_seen` counts only if it is newer."""
        if last_seen is None or last_seen.version <= committed.version:
            last_seen = committed
        self.configured += 1
        self.committed = committed
        self.last_seen = last_seen
        self.committed_verifier: Verifier = verifier_of(committed)
        both = tracked(self.committed_verifier, verifier_of(self.last_seen))
        self.verifiers: tuple[Verifier, ...] = (*both, *others(both, self.lists))
        """The verifiers that each need a quorum: committed, last seen, and earlier lists."""
        self.edited = any(kept.version == committed.version for kept in self.verifiers[len(both) :])
        """An operator has edited the member list, and no leader has served with the new list."""

    def see(self, membership: Membership) -> None:
        """Make `membership` the last seen configuration, and store it."""
        if membership.version != self.last_seen.version:
            dropped = self._is_reconfiguring() and membership.version <= self.committed.version
            self.configure(self.committed, membership)
            if not dropped:  # the stored configuration counts if a crash leaves it in the log
                self.out.append(outputs.ConfigurationSeen(membership))

    def see_next(self, membership: Membership) -> None:
        """Record a reconfig's `membership` as last seen. This also commits any pending earlier
        reconfig, because a leader proposes only one at a time."""
        later = membership.version > self.last_seen.version and not is_new_epoch(membership.version)
        if later and self._is_reconfiguring():
            self.activate()
        self.see(membership)

    def _is_reconfiguring(self) -> bool:
        seen = self.last_seen.version
        return seen > self.committed.version and not is_new_epoch(seen)

    def forget_unreceived(self) -> None:
        """Drop a last seen configuration whose transaction never reached the log, as a restart
        would. NEWLEADER may have named such a configuration. Call this when a role ends."""
        seen = self.last_seen.version
        if seen > max(self.positions.received, self.committed.version) and not is_new_epoch(seen):
            self.configure(self.committed, None)

    def activate(self) -> None:
        """Make `last_seen` the committed configuration."""
        self.serve_by(self.last_seen, self.current)
        self.configure(self.last_seen, self.last_seen)
        self.out.append(outputs.ConfigurationActivated(self.committed))

    # ---- the identity

    def identify(self, identity: EnsembleIdentity) -> None:
        """Adopt and store an ensemble identity, unless this server's identity is final."""
        own = self.identity
        if own is not None and not own.settled and identity != own:
            self.identity = identity
            self.out.append(outputs.SaveIdentity(identity))

    def set_unanimous(self, unanimous: bool) -> None:
        """Store whether every voter has this server's final ensemble ID."""
        own = self.identity
        if own is not None and own.settled and own.unanimous != unanimous:
            self.identity = replace(own, unanimous=unanimous)
            self.out.append(outputs.SaveIdentity(self.identity))

    def forget_identity(self) -> None:
        """Drop the ensemble identity, because another ensemble's data will replace this data."""
        self.identity = EnsembleIdentity()
        self.out.append(outputs.SaveIdentity(self.identity))
        self.keep_progress({}, rolled_back=False)

    def _owner(self) -> str:
        return "" if self.identity is None else owner_of(self.identity)

    @property
    def highest_epoch(self) -> int:
        """The highest epoch that may have been used. A new leader must choose a higher one."""
        return self.accepted if self.identity is None else max(self.accepted, self.identity.floor)

    # ---- the session key (`sessions/keys.py`)

    def keep_session_key(self, key: SessionKey) -> None:
        if self.session_key is not None and key != self.session_key:
            self.session_key = key
            self.out.append(outputs.SaveSessionKey(key))

    # ---- the marks of the voters' disks (`progress.py`)

    @property
    def marks(self) -> Mapping[int, int]:
        return {} if self.progress is None else self.progress.marks

    @property
    def rolled_back(self) -> bool:
        """Whether this server's disk is known to be old, and has not been synchronized since."""
        return self.progress is not None and self.progress.rolled_back

    def keep_progress(self, marks: Mapping[int, int], *, rolled_back: bool) -> None:
        """Store the voters' marks, and whether this server's disk is old."""
        before, progress = self.progress, DiskMarks(self._owner(), marks, rolled_back)
        if before is not None and progress != before:
            self.progress = progress
            self.out.append(outputs.SaveProgress(progress, rolled_back != before.rolled_back))

    # ---- the kept lists (`electing/lists.py`)

    def begin_by(self, membership: Membership, epoch: int, lists: Sequence[Served]) -> None:
        """Store the member list of the leader of `epoch` after `lists`, those of earlier leaders.
        Until the epoch is established, a leader needs a majority of each stored list. Call this
        before saving `epoch`, so that a crash cannot leave the epoch without its list."""
        self.keep(begun(lists, self._as_here(membership), epoch))

    def serve_by(self, membership: Membership, epoch: int) -> None:
        """Store `membership` and drop earlier leaders' member lists, which no longer need a
        majority once `epoch` is established."""
        self.keep(established(self.lists, self._as_here(membership), epoch))

    def take_over(self, membership: Membership, lists: Sequence[Served]) -> None:
        """Adopt another server's newer committed configuration, and keep these member `lists`."""
        epoch = epoch_of(membership.version)
        self.keep(tuple(lists) or (Served(membership, epoch),))
        self.configure(membership, self.last_seen)

    def _as_here(self, membership: Membership) -> Membership:
        """Return this server's own member list if it has the same quorums as `membership`, and
        otherwise `membership`. The own list has the addresses that work from this server."""
        own = self.last_seen
        return own if counts_alike(verifier_of(own), verifier_of(membership)) else membership

    def keep(self, lists: tuple[Served, ...]) -> None:
        """Store the member lists of recent leaders. A new leader needs a majority of each."""
        if not are_same(lists, self.lists):
            self.lists = lists
            self.out.append(outputs.SaveLists(lists))
            self.configure(self.committed, self.last_seen)

    def list_to_send(self) -> str:
        """The configuration text for NEWLEADER: the leader's member list and the earlier ones."""
        seen = self.last_seen
        if self.lists and self.lists[-1].membership.version == seen.version:
            seen = self.lists[-1].membership
        verifier = verifier_of(seen)
        before = [
            kept for kept in self.lists if not counts_alike(verifier, verifier_of(kept.membership))
        ]
        return text_with(seen, before)

    # ---- the disk

    @property
    def settled(self) -> bool:
        """Whether all disk operations of this server have completed."""
        positions = self.positions
        return (
            positions.logged == positions.received
            and not self._saving
            and self.receiving is None
            and self.installing is None
            and self.truncating is None
        )

    @property
    def last_zxid(self) -> int:
        """The last zxid for votes and ACKEPOCH; -1 if the log cannot be trusted."""
        return self.positions.received if self.trusted else -1

    def append(self, txns: list[Txn]) -> None:
        if self.settings.reconfig_enabled:
            self.see_in(txns)
        self.positions.receive(txns[-1][TXN_ZXID])
        self.out.append(outputs.Append(txns))

    def see_in(self, txns: Sequence[Txn]) -> None:
        """Record the configurations that reconfigs in `txns` set. Call this before logging them."""
        membership = last_configuration(txns)
        if membership is not None and membership.version > self.last_seen.version:
            before = last_configuration([txn for txn in txns if txn[TXN_ZXID] < membership.version])
            if before is not None and before.version > self.last_seen.version:
                self.see_next(before)
            self.see_next(membership)

    def save_epochs(self, accepted: int, current: int) -> None:
        assert accepted >= self.wanted[0], "the accepted epoch never goes back"
        assert current >= self.wanted[1], "the current epoch never goes back"
        self.wanted = (accepted, current)
        self._saving = True
        self.out.append(outputs.SaveEpochs(accepted, current))

    def epochs_saved(self, accepted: int, current: int) -> None:
        below = accepted < self.accepted or current < self.current
        if below or accepted > self.wanted[0] or current > self.wanted[1]:
            raise DriverFault("epochs were saved that nobody asked to save")
        self.accepted, self.current = accepted, current
        self._saving = self.wanted != (accepted, current)

    def truncate(self, zxid: int) -> None:
        self.positions.truncate(zxid)
        self.truncating = zxid
        self.out.append(outputs.Truncate(zxid))
        seen = self.last_seen.version
        if seen > max(zxid, self.committed.version) and not is_new_epoch(seen):
            self.configure(self.committed, None)  # the leader may propose it again

    def truncated(self, zxid: int) -> None:
        if zxid != self.truncating:
            raise DriverFault("a truncation that nobody asked for")
        self.truncating = None

    def receive_snapshot(self, conn: int, zxid: int) -> None:
        self.receiving = zxid
        self.out.append(outputs.ReceiveSnapshot(conn, zxid))

    def snapshot_received(self, zxid: int | None) -> None:
        """Record the end of a snapshot's transfer. `zxid` is None if the transfer has failed."""
        if self.receiving is None or zxid not in (None, self.receiving):
            raise DriverFault("a snapshot that nobody asked for")
        self.receiving = None

    def install(self, zxid: int, txns: list[Txn], fuzzy_upto: int, epoch: int) -> None:
        """Replace the tree with the received snapshot at `zxid`, the log with `txns`, and both
        epochs with `epoch`. The snapshot may already include changes up to `fuzzy_upto`."""
        self.wanted = (epoch, epoch)
        self.installing = zxid
        self.positions.reset(zxid)
        if txns:
            self.positions.receive(txns[-1][TXN_ZXID])
        self._installed_upto = self.positions.received
        self.out.append(outputs.InstallSnapshot(zxid, txns, fuzzy_upto, epoch, epoch))

    def installed(self, zxid: int) -> None:
        if zxid != self.installing:
            raise DriverFault("a snapshot that nobody asked to install")
        self.installing = None
        self.trusted = self.sound = True
        self.doubts = None
        self.positions.log(self._installed_upto)
        self.epochs_saved(*self.wanted)

    # ---- commits

    def commit(self, upto: int) -> None:
        """Commit and deliver the log up to `upto`, which a quorum has logged."""
        self.positions.commit(upto)
        self.deliver(upto)

    def mark(self, zxid: int, at_ms: int) -> None:
        """Record that `zxid` was the leader's last commit at `at_ms`, to track the data's age."""
        self.freshness.mark(0 if is_new_epoch(zxid) else zxid, at_ms, self.positions.delivered)

    def deliver(self, proven: int = 0) -> None:
        """Emit `Committed` for what clients may see now. A quorum has logged up to `proven`."""
        if self.positions.deliver(proven if self.settings.delivers_ahead else 0):
            self.out.append(outputs.Committed(self.positions.delivered))
