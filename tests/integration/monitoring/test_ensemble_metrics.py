"""What an ensemble's members count and tell of themselves."""

from __future__ import annotations

from tests.harness.ensemble import Ensemble
from tests.harness.process_tree import still
from tests.harness.waiting import until
from tests.harness.words import complete
from zkd.testing.throwaway import Server

WRITES = 50
STEADY = {"heartbeat.timeout": 0}
"""The tests count elections, so a pause of the leader must not cause one."""


def mntr(server: Server) -> dict[str, str]:
    lines = complete(server.port, "mntr").splitlines()
    return {k.removeprefix("zk_"): v for k, _, v in (line.partition("\t") for line in lines)}


def number(server: Server, name: str) -> float:
    return float(mntr(server)[name])


def test_members_count_their_elections_proposals_and_commits() -> None:
    with Ensemble(3, observers=1, initLimit=100, syncLimit=100, **STEADY) as ensemble:
        leader = ensemble.leader()
        client = ensemble.client()
        before = {sid: mntr(server) for sid, server in ensemble.servers.items()}
        for i in range(WRITES):
            client.create(f"/n{i}")
        for sid in ensemble.servers:
            ensemble.client(sid).sync("/")

        def grown(sid: int, name: str) -> float:
            return number(ensemble.servers[sid], name) - float(before[sid][name])

        for sid, told in before.items():
            assert int(told["looking_count"]) == 0, "its first search is no loss of a leader"
            assert int(told["cnt_election_time"]) >= 1
            assert float(told["sum_unavailable_time"]) > 0
            if sid == leader:
                assert until(lambda: grown(leader, "proposal_count") >= WRITES)
                assert until(lambda: grown(leader, "commit_count") >= WRITES)
                assert grown(leader, "cnt_quorum_ack_latency") >= WRITES
                assert int(told["diff_count"]) + int(told["snap_count"]) >= 3
                assert int(told["max_proposal_size"]) > 0
                continue
            assert grown(sid, "learner_proposal_received_count") >= WRITES
            assert until(lambda sid=sid: grown(sid, "learner_commit_received_count") >= WRITES)
            assert grown(sid, "proposal_count") == 0
            kind = "observer" if sid == 4 else "follower"
            assert int(told[f"cnt_{kind}_sync_time"]) == 1
            master = str(leader) if kind == "observer" else None
            assert told.get("observer_master_id") == master
        ensemble.kill(leader)
        second = until(lambda: {s for s, what in ensemble.modes().items() if what == "leader"})
        (winner,) = second
        assert int(number(ensemble.servers[winner], "looking_count")) == 1
        assert grown(winner, "zkd_failovers_total") == 1


def test_a_follower_that_lags_is_seen_and_told() -> None:
    with Ensemble(3, tickTime=500, syncLimit=20, **STEADY) as ensemble:
        leads = ensemble.leader()
        leader, sid = ensemble.servers[leads], leads % 3 + 1
        client = ensemble.client(leads)
        lag = f"{sid}_zkd_follower_lag_txns"
        until(lambda: number(leader, lag) == 0)
        with still(ensemble.servers[sid]):
            for i in range(WRITES):
                client.create(f"/n{i}")
            assert number(leader, lag) >= WRITES
            until(lambda: "quorum.learner_lags" in leader.log.read_text(errors="replace"))
        until(lambda: "quorum.learner_keeps_up" in leader.log.read_text(errors="replace"))
        until(lambda: number(leader, lag) == 0)
        told = leader.log.read_text(errors="replace")
        assert told.count("quorum.learner_lags") == 1
        assert f"learner={sid}" in told
