"""The benchmark's ensembles: the load generator gets right answers from all members at once."""

from __future__ import annotations

from tests.harness.ensemble import APACHE
from tests.harness.waiting import quickest
from tests.integration.ensembles.scenes import cases
from tests.performance.bench import servers
from tests.performance.bench.generator import Timing, build, parse_case, run


@cases("AAA", "ZZZ")
def test_zkbench_counts_right_answers_of_an_ensemble(kinds: str) -> None:
    build()
    apache = kinds[0] == APACHE
    command = servers.apache_command() if apache else servers.zkd_command()
    with servers.ensemble("bench", [command] * len(kinds)) as contender:
        assert len(contender.servers.split(",")) == len(contender.pids.split(",")) == 3

        def right_answers(case: str) -> float:
            result = run(contender.servers, parse_case(case, keys=200), Timing(0.5, 0.2))
            assert result.bad == 0, (case, result.bad_kinds)
            return result.ops

        for case in ("get@6x4", "set@6x4", "create@6x4"):
            # A busy machine may let the servers stand still for one whole measurement.
            assert any(right_answers(case) for _ in range(3)), case


@cases("ZZZ")
def test_more_clients_share_a_commit(kinds: str) -> None:
    """What is proposed meanwhile needs no round of its own: a write more costs next to nothing."""
    build()
    with servers.ensemble("bench", [servers.zkd_command()] * len(kinds)) as contender:

        def share() -> float:
            """What one client alone writes, of what 16 do."""
            one, many = [
                run(contender.servers, parse_case(case, keys=200), Timing(2.0, 0.5)).ops
                for case in ("set@1x1", "set@16x4")
            ]
            print(one, many)
            return one / many if one and many else 1.0

        assert quickest(share, 0.33) < 1 / 3
