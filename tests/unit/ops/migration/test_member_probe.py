"""Which members can elect a leader with one that has switched back to Apache ZooKeeper."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from tests.faults.zab.group import membership
from zkd.base.errors import Reason
from zkd.ops.migration.members import MemberProbe


@pytest.mark.parametrize(("code", "can_elect"), [("no_leader", True), ("other_ensemble", False)])
def test_a_member_that_refuses_this_servers_data_completes_no_quorum(code, can_elect):
    status = SimpleNamespace(blocker=Reason(code, "a reason"))
    other = SimpleNamespace(id=2, mode="", waits=True, status=status)
    config = SimpleNamespace(my_id=1, membership=membership(3))
    probe = SimpleNamespace(_config=config, others=lambda: [other])
    assert MemberProbe.can_elect(probe) is can_elect
