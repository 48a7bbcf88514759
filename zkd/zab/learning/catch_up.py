"""A learner's synchronization: how the leader's history continues or replaces the local history.

After DIFF or TRUNC, rows go to the disk as they arrive, also before NEWLEADER. A server that
crashes meanwhile has a longer log under its old epoch. That is safe, because the log comes from a
leader whose history held every committed transaction.

After SNAP, rows are staged. At NEWLEADER they are installed with the snapshot and the epoch in one
step, because the snapshot may be older than transactions that this server has acknowledged.

Committed data is never discarded silently. If the leader lacks it, the server halts, and asks the
driver for a copy (`PutAside`) before a snapshot replaces the data.

Source: `Learner.syncWithLeader`; docs/development/quorum-protocol.md 7.
"""

from __future__ import annotations

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.config.servers import OBSERVER, Membership, parse_membership
from zkd.zab.electing.lists import Served, lists_in, share_a_server
from zkd.zab.faults import Diverged, PeerFault
from zkd.zab.identities import ADOPTED_ID, NO_SHARED_ZXID, read_identity
from zkd.zab.inputs import TXN_ZXID, Txn
from zkd.zab.outputs import PutAside, StageTxns, Warned
from zkd.zab.quorum import verifier_of
from zkd.zab.reconfiguration import is_participant, last_configuration, reconfigs_in, role_of
from zkd.zab.state import PeerState
from zkd.zab.zxid import epoch_of, is_new_epoch, text


class CatchUp:
    """One synchronization of a learner with its leader. Outputs go to `state.out`. A method raises
    PeerFault if the learner must leave, and Diverged if it must also halt."""

    def __init__(self, state: PeerState, leader: int, *, observer: bool) -> None:
        self._state = state
        self._leader = leader
        self._observer = observer
        self._had_committed = state.positions.committed
        self.wants_tree = not state.sound or leader == state.doubts
        """This server's log is good, but its tree is wrong, so it needs a snapshot."""
        self.snapshot: int | None = None
        """The zxid of a snapshot that is received and not yet handed to the disk."""
        self._held: list[Txn] = []
        """The last transactions that follow the received snapshot. The earlier ones are staged."""
        self._held_bytes = 0
        self._reconfigs: list[Txn] = []
        """The reconfigs that follow the received snapshot."""
        self._leaders_list: Membership | None = None
        """The member list that the leader uses for quorums, if NEWLEADER has named it."""
        self.identified = False
        """The leader has sent its ensemble identity."""
        self._leader_adopted_id = False
        """The leader took the ensemble ID from a learner, so its data may be another ensemble's."""
        self._postponed: EnsembleIdentity | None = None
        """The leader's identity, while this server still has foreign data. If it were stored now,
        a crash would leave the foreign data with the ensemble's ID."""
        self._shared = NO_SHARED_ZXID
        """The last zxid that the leader's log shares with this log; negative if it is unknown."""

    def received(self) -> int:
        """The last zxid of this server's history, including all that the leader has sent."""
        if self.snapshot is None:
            return self._state.positions.received
        return self._held[-1][TXN_ZXID] if self._held else self.snapshot

    def take(self, txns: list[Txn]) -> None:
        """Log the leader's transactions, or hold them until the received snapshot is installed."""
        if self.snapshot is None:
            self._state.append(txns)
            return
        if self._held_bytes > self._state.settings.staged_bytes:
            self._state.out.append(StageTxns(self._held))
            self._held, self._held_bytes = [], 0
        self._held += txns
        self._held_bytes += sum([len(body) for _, body in txns])
        if self._state.settings.reconfig_enabled:
            self._reconfigs += reconfigs_in(txns)

    def truncate(self, zxid: int, epoch: int) -> None:
        """Handle TRUNC from the leader of `epoch`: drop the transactions above `zxid`."""
        state, committed = self._state, self._state.positions.committed
        if zxid >= state.positions.received:
            return
        if zxid < committed:
            raise self._leader_is_behind(f"TRUNC to {text(zxid)}", epoch)
        if is_new_epoch(zxid) and state.history.has(zxid + 1):
            # A whole epoch is dropped. The rows below it came from the leader of that epoch.
            zxid = max(state.history.floor(zxid) or 0, committed)
        elif zxid != committed and not state.history.has(zxid):
            reason = f"TRUNC to {text(zxid)}, which is not in the log"
            self._put_aside(reason)
            raise Diverged(reason)
        state.truncate(zxid)

    def take_identity(self, shared: int, data: bytes | None) -> None:
        """Check and adopt the leader's ensemble identity. `shared`: the last zxid that the two logs
        share; negative if it is unknown."""
        self.identified = True
        self._shared = max(self._shared, shared)
        own, theirs = self._state.identity, read_identity(data)
        if own is not None and own.settled and own.id != theirs.id:
            raise PeerFault(
                f"the leader's data belongs to ensemble {theirs}, but this server's data belongs "
                f"to {own}"
            )
        if shared == ADOPTED_ID and own is not None and own.settled:
            self._leader_adopted_id = True
        if self._postponed is not None or self._is_foreign_to(theirs):
            self._postponed = theirs
        else:
            self._adopt(theirs)

    def _is_foreign_to(self, theirs: EnsembleIdentity) -> bool:
        """Whether a snapshot is to replace data that lacks the ID which all voters have stored."""
        own, has_data = self._state.identity, self._state.positions.received > 0
        lacks_id = own is not None and theirs.disowns(own)
        return lacks_id and has_data and self.snapshot is not None

    def _adopt(self, theirs: EnsembleIdentity) -> None:
        self._state.identify(theirs)
        self._state.set_unanimous(theirs.unanimous)

    def persisted(self) -> None:
        """Store a postponed identity, because the leader's history is durable here."""
        if self._postponed is not None:
            self._adopt(self._postponed)
            self._postponed = None

    def new_leader(self, epoch: int, committed: int, data: bytes | None) -> None:
        """Handle NEWLEADER: store the history and the epoch. `committed`: the last COMMIT."""
        state, snapshot = self._state, self.snapshot
        lists = self._take_configuration(data) if data else ()
        if not self.identified:
            state.set_unanimous(False)
        if self._postponed is not None:
            reason = f"the data lacks the ensemble ID {self._postponed}, which all voters have"
            state.out.append(PutAside(state.positions.received, reason))
        elif snapshot is not None and self._is_newcomer():
            self._put_aside(
                f"the data belongs to ensemble {state.identity}, but the leader does not support "
                "ensemble IDs"
            )
            state.forget_identity()
        elif committed < self._had_committed:
            fault = self._leader_is_behind(f"the leader's history ends at {text(committed)}", epoch)
            if state.trusted or not isinstance(fault, Diverged):
                raise fault
            # Otherwise this server has halted before, and has returned for the snapshot.
        elif snapshot is not None:
            self._check_snapshot()
        if self._leaders_list is not None:
            state.begin_by(self._leaders_list, epoch, lists)
        if snapshot is None:
            state.save_epochs(epoch, epoch)
        else:
            state.see_in(self._reconfigs)
            state.install(snapshot, self._held, committed, epoch)
            self.snapshot, self._held = None, []

    def up_to_date(self, epoch: int, committed: int) -> None:
        """Handle UPTODATE: commit the log up to `committed`, and activate its configuration."""
        state, seen = self._state, self._state.last_seen
        state.commit(committed)
        changes = state.settings.reconfig_enabled and seen.version > state.committed.version
        if self._leaders_list is not None and not changes:
            state.serve_by(self._leaders_list, epoch)
        # UPTODATE commits the configuration of a new epoch. A reconfiguration needs its COMMIT.
        if changes and (is_new_epoch(seen.version) or seen.version <= committed):
            state.activate()
            observer = role_of(state.sid, seen) == OBSERVER
            if observer != self._observer or not is_participant(self._leader, seen):
                raise PeerFault("the new configuration changes the leader or this server's role")

    # ---- the configuration in NEWLEADER

    def _take_configuration(self, data: bytes) -> tuple[Served, ...]:
        """Record the configuration in NEWLEADER, and return the earlier member lists in it."""
        try:
            config = parse_membership(data.decode())
            verifier_of(config)
            lists = lists_in(data.decode())
        except ValueError as fault:
            raise PeerFault(f"NEWLEADER with an invalid configuration: {fault}") from fault
        self._leaders_list = config
        if self._state.settings.reconfig_enabled:
            self._see(config)
        return lists

    def _see(self, config: Membership) -> None:
        """Record the configuration in NEWLEADER as last seen. If the transactions that are held
        back after a snapshot contain an earlier reconfig, record that reconfig first."""
        state = self._state
        if self.snapshot is not None:
            before = last_configuration(
                [t for t in self._reconfigs if t[TXN_ZXID] < config.version]
            )
            if before is None or before.version <= state.committed.version:
                state.see(config)
                return
            state.see(before)
        state.see_next(config)

    # ---- committed data that the leader lacks

    def _leader_is_behind(self, evidence: str, epoch: int) -> PeerFault:
        """The exception to raise if the leader lacks transactions committed here: Diverged, or a
        plain PeerFault for an observer that is merely ahead within the leader's `epoch`."""
        committed = self._had_committed
        if self._observer and epoch_of(committed) == epoch:
            return PeerFault(f"{evidence}, which is behind {text(committed)} here")
        reason = f"{evidence}, but {text(committed)} is committed here"
        if not self._state.trusted:
            self._state.out.append(Warned(f"{reason}: discarded"))
        self._put_aside(reason)
        return Diverged(reason)

    def _check_snapshot(self) -> None:
        """Request a backup of the local data if the leader's snapshot may lack committed data."""
        state, committed = self._state, self._had_committed
        if 0 <= self._shared < committed and not is_new_epoch(committed):
            gap = f"the leader's history has no transactions between {text(self._shared)}"
            self._put_aside(f"{gap} and {text(committed)}, which is committed here")
        elif state.abstention.holds(state.now_ms) and self._shared < 0:
            self._put_aside("the data was ahead of a leader that had a quorum")
        elif self._leader_adopted_id and self._shared < 0:
            self._put_aside(
                "the leader's data had no ensemble ID and shares no known transaction with this "
                "server's data"
            )

    def _is_newcomer(self) -> bool:
        """Whether this server's data may be another ensemble's, although the leader sends no ID to
        show it: the data has a final ID, but was never used with any other present member."""
        state = self._state
        if self.identified or state.identity is None or not state.identity.settled:
            return False
        lists = [served.membership for served in state.lists]
        return not any(share_a_server(state.sid, members, state.committed) for members in lists)

    def _put_aside(self, reason: str) -> None:
        if self._had_committed and self._state.identity is not None:
            self._state.out.append(PutAside(self._had_committed, reason))
