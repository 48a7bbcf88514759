"""Members whose dataLogDir is empty at their next start, as in a new container."""

from __future__ import annotations

import time

from tests.harness.ensemble import Ensemble, Writer
from tests.harness.waiting import until
from zkd import cli
from zkd.storage.files import value_files
from zkd.testing.throwaway import Server


def lose_log(server: Server) -> None:
    server.stop()
    for path in server.data_dir.glob("transactions.*"):
        path.unlink()


def written_to(ensemble: Ensemble) -> set[str]:
    writer = Writer(ensemble.client())
    writer.more()
    written = writer.stop()
    ensemble.alike(written)
    return written


def test_a_member_without_its_log_takes_the_data_of_the_leader() -> None:
    with Ensemble(3) as ensemble:
        written = written_to(ensemble)
        sid = ensemble.leader() % 3 + 1
        lose_log(ensemble.servers[sid])
        ensemble.start(sid)
        ensemble.alike(written)
        assert "member.must_synchronise" in ensemble.servers[sid].log.read_text()


def test_a_member_that_cannot_replay_its_log_takes_the_data_of_the_leader() -> None:
    with Ensemble(3, **{"flush.interval": "1h"}) as ensemble:
        sid = ensemble.leader() % 3 + 1
        ensemble.client().create("/large", bytes(200_000))
        written = written_to(ensemble)
        ensemble.kill(sid)
        (path,) = value_files(ensemble.servers[sid].data_dir)
        path.unlink()
        ensemble.start(sid)
        ensemble.alike(written)
        log = ensemble.servers[sid].log.read_text()
        assert "member.must_synchronise" in log
        assert "process.died" not in log


def test_members_that_all_lost_their_logs_wait_for_the_operator() -> None:
    with Ensemble(3) as ensemble:
        written = written_to(ensemble)
        servers = ensemble.servers.values()
        for server in servers:
            lose_log(server)
        for starts in (1, 2):
            ensemble.start()
            until(
                lambda starts=starts: all(
                    one.log.read_text().count("member.must_synchronise") >= starts
                    for one in servers
                )
            )
            time.sleep(3)  # an election would be over by then
            assert not {"leader", "follower"} & set(ensemble.modes().values())
            for server in servers:
                server.stop()
        for server in servers:
            assert cli.main(["check", "--data", str(server.data_dir), "--accept-log-end"]) == 0
        ensemble.start()
        ensemble.alike(written)
