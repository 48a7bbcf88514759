"""A follower answers a write once it and the leader have logged it, without the leader's reply."""

from __future__ import annotations

import contextlib
import select

import pytest

from tests.harness import wire
from tests.harness.ensemble import Ensemble
from tests.harness.process_tree import still
from tests.harness.waiting import until
from zkd.base.bus.queries import Statistics
from zkd.config.runtime import of_a_running_server
from zkd.ops.local.processes import ask_at

NO_REPLY_S = 1.0


@pytest.mark.parametrize("is_on", [True, False])
def test_a_write_is_answered_although_the_leader_never_reads_the_ack(is_on):
    settings = {"heartbeat.timeout": 0, "syncLimit": 100, "maxSessionTimeout": 600_000}
    settings |= {} if is_on else {"quorum.commits.early": False}
    with Ensemble(3, **settings) as ensemble, contextlib.ExitStack() as stack:
        leader = ensemble.servers[ensemble.leader()]
        follower, other = (one for one in ensemble.servers.values() if one is not leader)
        client = stack.enter_context(wire.Client(follower.port, timeout_ms=600_000))
        sockets = of_a_running_server(leader.data_dir, leader.folder / "run")

        def logged():
            return ask_at(sockets, ("peer",), Statistics())["peer"]["logged"][1]

        client.begin(wire.CREATE, wire.create("/first", b"", wire.OPEN, 0))
        before = client.next().zxid
        stack.enter_context(still(other, "storage"))
        with contextlib.ExitStack() as frozen_leader:
            with still(follower, "storage"):
                xid = client.begin(wire.CREATE, wire.create("/early", b"", wire.OPEN, 0))
                until(lambda: logged() > before)
                frozen_leader.enter_context(still(leader, "peer"))
                assert not select.select([client.socket], [], [], NO_REPLY_S)[0]
            if not is_on:
                assert not select.select([client.socket], [], [], NO_REPLY_S)[0]
                frozen_leader.close()
            reply = client.next()
        assert (reply.xid, reply.err) == (xid, 0)
