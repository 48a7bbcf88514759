"""Changing the servers of an ensemble by files and restarts, in the order of docs/ensembles.md."""

from __future__ import annotations

from tests.harness.ensemble import Ensemble, Writer, member
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.harness.words import mode


def restart(ensemble: Ensemble, sid: int, *, serve: bool = True) -> None:
    """Restart one server with the lines that hold now; with `serve` wait until all servers do."""
    server = ensemble.servers[sid]
    settings = server._settings
    for key in [key for key in settings if key.startswith("server.")]:
        del settings[key]
    settings |= {f"server.{other}": line for other, line in ensemble.lines.items()}
    server.restart()
    if serve:
        ensemble.all_serve()


def restart_others(ensemble: Ensemble, new: int | None = None) -> None:
    """Restart all but the new server one at a time, the leader last."""
    leader = ensemble.leader()
    for sid in sorted(ensemble.servers, key=lambda sid: (sid == leader, sid)):
        if sid != new:
            restart(ensemble, sid)


def test_servers_are_added_and_removed_one_at_a_time_while_clients_write() -> None:
    """From three voters to five and back to three: never two leaders, and no write is lost."""
    with Ensemble(3) as ensemble:
        writer = Writer(ensemble.client())
        for sid in (4, 5):
            ensemble.lines[sid] = f"127.0.0.1:{free_port()}:{free_port()}:participant"
            ensemble.servers[sid] = member(sid, ensemble.lines, {})
            ensemble.start(sid)
            until(lambda sid=sid: mode(ensemble.servers[sid].port))
            restart_others(ensemble, new=sid)
            assert sorted(ensemble.modes().values()).count("leader") == 1
            writer.more()
        for sid in (1, 2):
            if ensemble.leader() == sid:
                ensemble.servers[sid].restart()
                ensemble.all_serve()
            gone = ensemble.servers.pop(sid)
            del ensemble.lines[sid]
            restart_others(ensemble)
            gone.close()
            ensemble.all_serve()
            writer.more()
        written = writer.stop()
        assert sorted(ensemble.modes().values()) == ["follower"] * 2 + ["leader"]
        ensemble.alike(written)


def test_two_new_servers_and_one_restarted_member_elect_no_second_leader() -> None:
    """An operator edits all files, restarts one member, and starts two empty servers with it."""
    with Ensemble(3) as ensemble:
        writer = Writer(ensemble.client(2, 3))
        leader = ensemble.leader()
        one = next(sid for sid in (1, 2, 3) if sid != leader)
        for sid in (4, 5):
            ensemble.lines[sid] = f"127.0.0.1:{free_port()}:{free_port()}:participant"
        for sid in (4, 5):
            ensemble.servers[sid] = member(sid, ensemble.lines, {})
        with ensemble.servers[4].beginning(), ensemble.servers[5].beginning():
            restart(ensemble, one, serve=False)
        writer.more()
        ensemble.all_serve()  # the new ones follow the leader of the others
        assert [sid for sid, what in ensemble.modes().items() if what == "leader"] == [leader]
        for sid in (1, 2, 3):
            restart(ensemble, sid)
        writer.more()
        ensemble.alike(writer.stop())
