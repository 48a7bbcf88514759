"""The reasons of a member in the steps that are too short to observe in a small ensemble."""

from __future__ import annotations

from time import monotonic
from unittest.mock import Mock

import pytest

from tests.harness.errors import assert_reasons
from zkd.base.attempts import Attempts
from zkd.server.peer.member.reporting.joining import RECENT_S, why_not_joined
from zkd.zab.leading.leader import Leader, LeaderPhase
from zkd.zab.learning.learner import Learner, LearnerPhase

LOOKING = {"core.role": None, "lifecycle.looking": True}
FAILED = {"lifecycle.attempts": Attempts(7, "WHY")}


def learner() -> Mock:
    return Mock(spec=Learner, phase=None, in_discovery=False)


@pytest.mark.parametrize(
    ("state", "code", "facts"),
    [
        ({}, "synchronizing", ["0x30"]),
        ({"network.transfers.stored_bytes.return_value": 5 << 20}, "synchronizing", ["5.0 MiB"]),
        ({"lifecycle.attempts": Attempts(1, "WHY")}, "synchronizing", ["WHY"]),
        ({"lifecycle.disk.is_behind": True}, "catching_up", ["0x10", "0x20"]),
        ({"core.serving": True}, "loading_tree", ["0x10", "0x20"]),
        ({"core.role": Mock(spec=Leader, phase=None, handlers={})}, "awaiting_followers", []),
        ({"core.role": Mock(spec=Leader, phase=LeaderPhase.PROMISING)}, "awaiting_disk", []),
        ({"core.role": Mock(spec=Leader, phase=LeaderPhase.ADOPTING)}, "awaiting_disk", []),
        ({"core.role.phase": LearnerPhase.PROMISING}, "awaiting_disk", []),
        ({"core.role.phase": LearnerPhase.PERSISTING}, "awaiting_disk", []),
        (FAILED, "join_failed", [7, "WHY", "0x30"]),
        (FAILED | LOOKING, "join_failed", [7, "WHY"]),
        (FAILED | LOOKING | {"lifecycle.looking_since": -RECENT_S}, "no_leader", ["SILENT"]),
        (LOOKING | {"lifecycle.needs_snapshot": True}, "data_untrusted", ["SILENT"]),
    ],
)
def test_each_step_has_a_code_and_its_progress(state: dict, code: str, facts: list) -> None:
    usual = {
        "core.role": learner(),
        "core.serving": False,
        "core.state.positions.received": 0x30,
        "core.election.electorate.voters": {2},
        "lifecycle.looking": False,
        "lifecycle.looking_since": monotonic(),
        "lifecycle.role_since": monotonic(),
        "lifecycle.needs_snapshot": False,
        "lifecycle.attempts": Attempts(),
        "lifecycle.disk.is_behind": False,
        "lifecycle.disk.applied_zxid.return_value": 0x10,
        "lifecycle.disk.sent": 0x20,
        "network.election.port.duplicates.recent.return_value": "",
        "network.election.port.silence.return_value": "SILENT",
        "network.ports.binds": Attempts(),
        "network.transfers.receipts": Attempts(),
        "network.transfers.stored_bytes.return_value": None,
    }
    member = Mock(**usual | state)
    assert_reasons([why_not_joined(member.core, member.lifecycle, member.network)], [code], *facts)
