"""The state that all roles of a server share: epochs, log, configurations and outputs.

    current <= accepted; neither ever goes back
    `accepted`, `current`: durable; `wanted`: the pair handed to the disk last

A role writes through here, so that what is under way at the disk is known: a server looks for a
leader again only when everything it handed to the disk has been answered (`settled`), because its
vote must name what it really holds.
"""

from __future__ import annotations

from collections.abc import Sequence

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.config.servers import Membership
from zkd.zab.electing.lists import Served, begun, established, others, text_with
from zkd.zab.faults import DriverFault
from zkd.zab.history import LoggedHistory, Positions
from zkd.zab.identities import Abstention
from zkd.zab.inputs import Txn
from zkd.zab.learning.freshness import Freshness
from zkd.zab.outputs import (
    Append,
    Committed,
    ConfigurationActivated,
    ConfigurationSeen,
    InstallSnapshot,
    Output,
    ReceiveSnapshot,
    SaveEpochs,
    SaveIdentity,
    SaveLists,
    Truncate,
)
from zkd.zab.quorum import Verifier, counts_alike, tracked, verifier_of
from zkd.zab.reconfiguration import last_configuration
from zkd.zab.settings import StoredState, ZabSettings
from zkd.zab.zxid import epoch_of, is_new_epoch


class PeerState:
    def __init__(
        self,
        standing: StoredState,
        settings: ZabSettings,
        history: LoggedHistory,
        committed: Membership,
        last_seen: Membership | None,
        served: Sequence[Served] = (),
    ) -> None:
        if standing.current_epoch > standing.accepted_epoch:
            raise DriverFault("the current epoch is above the accepted one")
        self.sid = standing.sid
        self.settings = settings
        self.history = history
        self.positions = Positions(standing.logged, standing.committed)
        self.accepted = standing.accepted_epoch
        self.current = standing.current_epoch
        self.wanted = (self.accepted, self.current)
        self._saving = False
        """`wanted` is on its way to the disk, also if nothing changes by it: its answer says that
        what was appended before is durable."""
        self.trusted = standing.trusted
        self.sound = standing.sound
        self.doubts = standing.doubts
        self.identity = standing.identity
        self.new_id = standing.new_id
        self.abstention = Abstention(settings.init_ms, settings.sync_ms)
        self.freshness = Freshness()
        self.now_ms = 0
        self.side_stalls = 0
        """How many roles in a row have ended with a silent side connection."""
        self.disloyal = 0
        """How often leading was given up because a voter looked elsewhere."""
        self.oracle: str | None = None
        """What the oracle's file said last; None: there is none."""
        self.out: list[Output] = []
        self.installing: int | None = None
        """The zxid of a snapshot that takes the place of log and tree."""
        self.receiving: int | None = None
        """The zxid of a snapshot that is being read."""
        self._installed_upto = 0
        self.truncating: int | None = None
        self.lists = tuple(served)
        """By which majorities were counted last (`lists.py`)."""
        self.configured = 0
        """How often the configurations have been set."""
        self.configure(committed, last_seen if self._counts(committed, last_seen) else None)

    def _counts(self, committed: Membership, last_seen: Membership | None) -> bool:
        """Does the configuration seen last count after a restart? It was kept before its
        transaction went to the log, which a crash may have prevented. One without a transaction
        gives way to what an operator has written since; its quorum is among the lists kept."""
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
        self.edited = any(one.version == committed.version for one in self.verifiers[len(both) :])
        """An operator's list has not served yet."""

    def see(self, membership: Membership) -> None:
        """A configuration is proposed, or is the last one that the leader has seen."""
        if membership.version != self.last_seen.version:
            dropped = self._is_reconfiguring() and membership.version <= self.committed.version
            self.configure(self.committed, membership)
            if not dropped:  # the stored one counts after a crash that leaves it in the log
                self.out.append(ConfigurationSeen(membership))

    def see_next(self, membership: Membership) -> None:
        """The same, from a history that continues this server's log. A leader proposes one
        reconfiguration at a time, so a later one proves that the one before it is committed."""
        later = membership.version > self.last_seen.version and not is_new_epoch(membership.version)
        if later and self._is_reconfiguring():
            self.activate()
        self.see(membership)

    def _is_reconfiguring(self) -> bool:
        seen = self.last_seen.version
        return seen > self.committed.version and not is_new_epoch(seen)

    def forget_unreceived(self) -> None:
        """A role has ended. NEWLEADER may have named a proposed configuration whose transaction has
        not come; as after a restart, that configuration does not count."""
        seen = self.last_seen.version
        if seen > max(self.positions.received, self.committed.version) and not is_new_epoch(seen):
            self.configure(self.committed, None)

    def activate(self) -> None:
        """The last configuration that was seen is committed."""
        self.serve_by(self.last_seen, self.current)
        self.configure(self.last_seen, self.last_seen)
        self.out.append(ConfigurationActivated(self.committed))

    # ---- the identity

    def identify(self, identity: EnsembleIdentity) -> None:
        """Take over an identity. A settled identity never changes."""
        own = self.identity
        if own is not None and not own.settled and identity != own:
            self.identity = identity
            self.out.append(SaveIdentity(identity))

    def forget_identity(self) -> None:
        """The data that the identity names are about to be replaced by another ensemble's."""
        self.identity = EnsembleIdentity()
        self.out.append(SaveIdentity(self.identity))

    @property
    def highest_epoch(self) -> int:
        """A new leader needs an epoch above this one."""
        return self.accepted if self.identity is None else max(self.accepted, self.identity.floor)

    # ---- the lists that count

    def begin_by(self, membership: Membership, epoch: int, lists: Sequence[Served]) -> None:
        """An epoch begins by a list, after `lists`. To be called before the epoch is saved."""
        self.keep(begun(lists, self._as_here(membership), epoch))

    def serve_by(self, membership: Membership, epoch: int) -> None:
        """An epoch is established by a list."""
        self.keep(established(self.lists, self._as_here(membership), epoch))

    def take_over(self, membership: Membership, lists: Sequence[Served]) -> None:
        """Another server has sent its committed configuration, which is newer, and its lists."""
        epoch = epoch_of(membership.version)
        self.keep(tuple(lists) or (Served(membership, epoch),))
        self.configure(membership, self.last_seen)

    def _as_here(self, membership: Membership) -> Membership:
        """With the addresses that this server knows, if its own list counts alike."""
        own = self.last_seen
        return own if counts_alike(verifier_of(own), verifier_of(membership)) else membership

    def keep(self, lists: tuple[Served, ...]) -> None:
        """Count by these lists, besides the configurations, until another leader serves."""
        if [one.membership.text() for one in lists] != [s.membership.text() for s in self.lists]:
            self.lists = lists
            self.out.append(SaveLists(lists))
            self.configure(self.committed, self.last_seen)

    def list_to_send(self) -> str:
        """What a learner hears of the list by which the leader counts, and of those before it."""
        seen = self.last_seen
        if self.lists and self.lists[-1].membership.version == seen.version:
            seen = self.lists[-1].membership
        verifier = verifier_of(seen)
        before = [
            one for one in self.lists if not counts_alike(verifier, verifier_of(one.membership))
        ]
        return text_with(seen, before)

    # ---- the disk

    @property
    def settled(self) -> bool:
        """Has the disk answered everything?"""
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
        """For votes and ACKEPOCH: -1 if the log cannot be trusted."""
        return self.positions.received if self.trusted else -1

    def append(self, txns: list[Txn]) -> None:
        if self.settings.reconfig_enabled:
            self.see_in(txns)
        self.positions.receive(txns[-1][0])
        self.out.append(Append(txns))

    def see_in(self, txns: Sequence[Txn]) -> None:
        """Look for a reconfiguration in what goes to the log: its configuration is kept first."""
        membership = last_configuration(txns)
        if membership is not None and membership.version > self.last_seen.version:
            before = last_configuration([txn for txn in txns if txn[0] < membership.version])
            if before is not None and before.version > self.last_seen.version:
                self.see_next(before)
            self.see_next(membership)

    def save_epochs(self, accepted: int, current: int) -> None:
        assert accepted >= self.wanted[0], "the accepted epoch never goes back"
        assert current >= self.wanted[1], "the current epoch never goes back"
        self.wanted = (accepted, current)
        self._saving = True
        self.out.append(SaveEpochs(accepted, current))

    def epochs_saved(self, accepted: int, current: int) -> None:
        below = accepted < self.accepted or current < self.current
        if below or accepted > self.wanted[0] or current > self.wanted[1]:
            raise DriverFault("epochs were saved that nobody asked to save")
        self.accepted, self.current = accepted, current
        self._saving = self.wanted != (accepted, current)

    def truncate(self, zxid: int) -> None:
        self.positions.truncate(zxid)
        self.truncating = zxid
        self.out.append(Truncate(zxid))
        seen = self.last_seen.version
        if seen > max(zxid, self.committed.version) and not is_new_epoch(seen):
            self.configure(self.committed, None)  # the leader may propose it again

    def truncated(self, zxid: int) -> None:
        if zxid != self.truncating:
            raise DriverFault("a truncation that nobody asked for")
        self.truncating = None

    def receive_snapshot(self, conn: int, zxid: int) -> None:
        self.receiving = zxid
        self.out.append(ReceiveSnapshot(conn, zxid))

    def snapshot_received(self, zxid: int | None) -> None:
        """None: it was not."""
        if self.receiving is None or zxid not in (None, self.receiving):
            raise DriverFault("a snapshot that nobody asked for")
        self.receiving = None

    def install(self, zxid: int, txns: list[Txn], fuzzy_upto: int, epoch: int) -> None:
        """Replace the tree by the snapshot, the log by the rows above it, and set the epoch. The
        snapshot may hold changes of the rows up to `fuzzy_upto` already."""
        if self.settings.reconfig_enabled:
            self.see_in(txns)
        self.wanted = (epoch, epoch)
        self.installing = zxid
        self.positions.reset(zxid)
        if txns:
            self.positions.receive(txns[-1][0])
        self._installed_upto = self.positions.received
        self.out.append(InstallSnapshot(zxid, txns, fuzzy_upto, epoch, epoch))

    def installed(self, zxid: int) -> None:
        if zxid != self.installing:
            raise DriverFault("a snapshot that nobody asked to install")
        self.installing = None
        self.trusted = self.sound = True
        self.doubts = None
        self.positions.log(self._installed_upto)
        self.epochs_saved(*self.wanted)

    # ---- what clients may see

    def commit(self, upto: int) -> None:
        self.positions.commit(upto)
        self.deliver()

    def mark(self, zxid: int, at_ms: int) -> None:
        """At that time the leader had committed nothing above this zxid."""
        self.freshness.mark(0 if is_new_epoch(zxid) else zxid, at_ms, self.positions.delivered)

    def deliver(self) -> None:
        if self.positions.deliver():
            self.out.append(Committed(self.positions.delivered))


DISK_STALLED = "a write has waited for the disk of this server for longer than syncLimit"


class DiskWatch:
    """How long this server has waited for its disk."""

    def __init__(self) -> None:
        self.stalled = False
        self._timed: int | None = None
        """What was committed when the wait began; None: there is no wait."""
        self._waited_ms = 0
        self._looked_ms = 0

    def tick(self, state: PeerState, *, blocked: bool) -> None:
        """`blocked`: the server does not serve, and only an answer of its disk can change that."""
        positions, settings = state.positions, state.settings
        elapsed_ms = min(state.now_ms - self._looked_ms, settings.tick_ms)
        self._looked_ms = state.now_ms
        behind = positions.logged < positions.committed
        if self._timed is not None and (blocked or (behind and positions.logged < self._timed)):
            self._waited_ms += elapsed_ms
            self.stalled = self._waited_ms > settings.sync_ms
            return
        self.answered()
        if blocked or behind:
            self._timed = positions.committed

    def answered(self) -> None:
        """The wait is over."""
        self.stalled = False
        self._timed = None
        self._waited_ms = 0
