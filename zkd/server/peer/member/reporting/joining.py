"""Describes a member's way into service: its present step, its progress, and its failures."""

from __future__ import annotations

from time import monotonic
from typing import Final

from zkd.base.attempts import REPEATED
from zkd.base.errors import Reason
from zkd.base.units import duration, size
from zkd.server.peer.member.health.blockers import founding_wait
from zkd.server.peer.member.lifecycle import Lifecycle
from zkd.server.peer.member.network.network import Network
from zkd.telemetry.status.reasons import NO_LEADER, SYNCHRONIZING
from zkd.zab.leading.leader import Leader, LeaderPhase
from zkd.zab.learning.learner import Learner, LearnerPhase
from zkd.zab.peer import QuorumPeer

RECENT_S: Final = 10.0
"""For how long an election's status still shows why the last role has failed. The election usually
finds the same leader again within that time."""
_WRITING: Final = (
    LearnerPhase.PROMISING,
    LearnerPhase.PERSISTING,
    LeaderPhase.PROMISING,
    LeaderPhase.ADOPTING,
)
"""The phases in which a role waits only for this server's disk. A learner has no deadline there."""


def is_long_election(lifecycle: Lifecycle) -> bool:
    """Return whether the lack of a leader has outlasted the failure of the last role."""
    return lifecycle.looking and monotonic() - lifecycle.looking_since > RECENT_S


def why_not_joined(core: QuorumPeer, lifecycle: Lifecycle, network: Network) -> Reason:
    """Return the failure that keeps a member from serving, or else the member's present step."""
    step = _step(core, lifecycle, network)
    if duplicate := network.election.port.duplicates.recent():
        return Reason("duplicate_id", f"{duplicate}; {step}")
    if is_long_election(lifecycle):
        return step
    binds, snapshots, roles = network.ports.binds, network.transfers.receipts, lifecycle.attempts
    if binds.count and isinstance(core.role, Leader):
        return Reason("quorum_port_failed", binds.after("it was elected, but cannot listen"))
    now = "" if lifecycle.looking else f"; now {step}"
    if snapshots.count:
        text = snapshots.after("it cannot store the leader's snapshot")
        return Reason("snapshot_failed", text + now)
    if roles.count >= REPEATED:
        return Reason("join_failed", roles.after("it cannot join the ensemble") + now)
    return Reason(step.code, roles.after(step.text))


def _step(core: QuorumPeer, lifecycle: Lifecycle, network: Network) -> Reason:
    role, disk = core.role, lifecycle.disk
    if role is None:
        return _election(core, lifecycle, network)
    applied = f"at zxid {disk.applied_zxid():#x} of {disk.sent:#x}"
    if disk.is_behind:
        return Reason("catching_up", f"it is applying the transactions that it missed, {applied}")
    if core.serving:
        return Reason("loading_tree", f"it is loading its tree, {applied}")
    waited = duration((monotonic() - lifecycle.role_since) * 1000)
    if role.phase in _WRITING:
        step = SYNCHRONIZING.text if isinstance(role, Learner) else "it was elected"
        text = f"{step}, and waits for a write to its own disk; the election ended {waited} ago"
        return Reason("awaiting_disk", text)
    if not isinstance(role, Learner):
        text = (
            f"it was elected {waited} ago, and waits for a quorum to synchronize; "
            f"servers connected to its quorum port: {len(role.handlers)}"
        )
        return Reason("awaiting_followers", text)
    if role.phase is LearnerPhase.CONNECTING or role.in_discovery:
        source = f"the quorum port of server {role.leader if role.relay is None else role.relay}"
        if role.observer and role.relay is None:
            source += " or an observer master"
        text = f"it has waited {waited} for an answer from {source}"
        return Reason("connecting", text)
    stored = network.transfers.stored_bytes()
    reached = f"received up to zxid {core.state.positions.received:#x}"
    progress = reached if stored is None else f"{size(stored)} of a snapshot stored"
    return Reason(SYNCHRONIZING.code, f"{SYNCHRONIZING}: {progress} after {waited}")


def _election(core: QuorumPeer, lifecycle: Lifecycle, network: Network) -> Reason:
    """Name the voters that this server does not hear, each with the error of its connection."""
    others = sorted(core.election.electorate.voters - {core.state.sid})
    looking_s = monotonic() - lifecycle.looking_since
    silences = [network.election.port.silence(sid, looking_s) for sid in others]
    text = "; ".join(filter(None, (NO_LEADER.text, *silences, founding_wait(core).text)))
    if lifecycle.needs_snapshot:
        why = "its data is damaged or incomplete, so the other voters must provide the leader"
        return Reason("data_untrusted", f"{text}; {why}")
    return Reason(NO_LEADER.code, text)
