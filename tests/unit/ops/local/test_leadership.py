"""The error of a move of the leadership that has had no effect."""

from __future__ import annotations

import pytest

from tests.harness.errors import assert_facts
from zkd.base.errors import OperatorError
from zkd.config import load
from zkd.ops.local import leadership


def test_a_failed_move_names_the_fault_of_that_server(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    answer = {
        "membership": "server.1=zk1:2888:3888",
        "serving": True,
        "leader_id": 3,
        "latent": [["port_unreachable", "CLOSED", 1], ["name_lost", "ELSEWHERE", 3]],
    }
    monkeypatch.setattr(leadership, "_peer", lambda *_: answer)
    with pytest.raises(OperatorError) as error:
        leadership.move_leader(load(None), 1, 0.0)
    assert_facts(str(error.value), "CLOSED")
    assert "ELSEWHERE" not in str(error.value)
