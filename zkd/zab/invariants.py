"""The invariants of one server, which are checked after every step, also in production.

    committed, logged <= received; delivered <= committed
    current <= accepted; neither epoch decreases
    a learner acknowledges only durable proposals, and only after it has acknowledged NEWLEADER
    a leader commits only what it has proposed, and nothing before it serves

The checks only compare numbers, so they are cheap. The simulation checks the invariants of a whole
ensemble: one history, and one leader in each epoch.
"""

from __future__ import annotations

from zkd.zab.leading.leader import Leader, LeaderPhase
from zkd.zab.learning.learner import Learner, LearnerPhase
from zkd.zab.state import PeerState
from zkd.zab.zxid import start_of


def check(state: PeerState, role: Leader | Learner | None, accepted: int, current: int) -> None:
    """Raise a fatal AssertionError if an invariant of the server's state is broken. `accepted` and
    `current` are the epochs before the last input."""
    positions = state.positions
    assert positions.logged <= positions.received, "logged <= received"
    assert positions.committed <= positions.received, "committed <= received"
    assert positions.delivered <= positions.committed, "delivered too far"
    assert positions.delivered <= positions.logged or state.settings.delivers_ahead, "not logged"
    assert state.current <= state.accepted, "current epoch <= accepted epoch"
    assert state.accepted >= accepted, "the accepted epoch never goes back"
    assert state.current >= current, "the current epoch never goes back"
    if isinstance(role, Learner):
        _check_learner(state, role)
    elif isinstance(role, Leader):
        _check_leader(state, role)


def _check_learner(state: PeerState, learner: Learner) -> None:
    phase = learner.phase
    if phase in (LearnerPhase.WAITING, LearnerPhase.BROADCAST):
        assert state.current == learner.epoch, "NEWLEADER is acknowledged in an epoch kept"
    if phase is LearnerPhase.BROADCAST:
        assert learner.committed <= state.positions.received, "committed <= received"
        floor = max(state.positions.logged, learner.committed)
        assert learner.serving().acked <= max(floor, start_of(learner.epoch)), "acked <= logged"


def _check_leader(state: PeerState, leader: Leader) -> None:
    if leader.phase is LeaderPhase.BROADCAST:
        assert state.current == state.accepted == leader.epoch, "a leader serves its own epoch"
        assert leader.committed <= leader.broadcast.proposed, "committed <= proposed"
        assert state.positions.committed <= leader.committed, "committed as leader"
    elif leader.phase is not LeaderPhase.OVER:
        assert state.positions.committed <= leader.history_end, "nothing commits before serving"
