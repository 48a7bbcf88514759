"""Foreign, wiped, old and copied data directories in real ensembles."""

from __future__ import annotations

import json
import re
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.commands import zkd_process
from tests.harness.ensemble import Ensemble, copy_data, go_back, lines, member, seen, wipe
from tests.harness.errors import assert_error
from tests.harness.servers import write_config
from tests.harness.waiting import until
from tests.harness.words import four_letters, last_zxid, metric, mode
from zkd.ops.archive.store import FolderStore
from zkd.ops.archive.timeline import timelines
from zkd.storage import identity
from zkd.storage.treefile.reader import TreeReader
from zkd.telemetry.status.reasons import REASON, reasons_in
from zkd.testing.throwaway import Server


def zkd(*arguments, status=0):
    done = zkd_process(*arguments, status=status)
    return done.stderr if status else done.stdout


def config_of(server):
    path = server.data_dir.parent / "zoo.cfg"
    settings = {"dataDir": server.data_dir, "clientPort": server.port, **server._settings}
    settings |= {"runtime.dir": server.folder / "run", "clientPortAddress": server.host}
    return write_config(path, settings)


def create(server, path, flags=0):
    """The zxid of a new znode."""
    with wire.Client(server.port) as client:
        client.ask(wire.CREATE, wire.create(path, b"", wire.OPEN, flags))
    return last_zxid(server.port)


def says(server, codes, *facts):
    """Wait until the server gives a reason with one of these codes and all facts."""

    def has_said():
        srvr = four_letters(server.port, "srvr")
        texts = [reason.text for reason in reasons_in(srvr, REASON) if reason.code in codes.split()]
        return any(all(fact in text for fact in facts) for text in texts)

    until(has_said)


def ids(ensemble):
    return {identity.read(server.data_dir).known for server in ensemble.servers.values()}


def mark_of(witness, sid):
    file = witness.data_dir / "progress.json"
    return int(json.loads(file.read_text())["marks"].get(str(sid), "0"), 16) if file.exists() else 0


def witnessed_write(sid, witness):
    zxid = create(witness, "/witnessed")
    until(lambda: mark_of(witness, sid) >= zxid)


@pytest.mark.parametrize("kinds", [3, "ZAZ"])
def test_a_rolled_back_voter_costs_no_write(kinds, tmp_path):
    with Ensemble(kinds) as ensemble:
        one, two, three = ensemble.servers.values()
        create(two, "/old")
        two.stop()
        copy_data(two.data_dir, tmp_path / "copy")
        ensemble.all_serve()
        ensemble.start(2)
        ensemble.all_serve()
        witnessed_write(2, three)
        three.stop()
        ensemble.all_serve()
        create(one, "/new")
        one.stop(), two.stop()
        copy_data(tmp_path / "copy", two.data_dir)
        ensemble.start(2, 3)
        finder = two if kinds == 3 else three
        says(finder, "rolled_back", "server 1")
        says(three, "vote_withheld" if kinds == 3 else "rolled_back", "server 2")
        assert "member.rolled_back sid=2" in finder.log.read_text()
        ensemble.start(1)
        ensemble.all_serve()
        assert all("/new" in seen(server.port) for server in (one, two, three))
        one.stop(), two.stop()
        ensemble.start(2)
        ensemble.all_serve()


def test_an_observer_is_the_only_witness_of_old_disks(tmp_path):
    with Ensemble(3, 1) as ensemble:
        one, two, three, observer = ensemble.servers.values()
        witnessed_write(2, two)
        two.stop()
        copy_data(two.data_dir, tmp_path / "copy")
        three.stop()
        ensemble.start(2)
        ensemble.all_serve()
        zxid = create(observer, "/new")
        until(lambda: mark_of(observer, 2) >= zxid)
        one.stop(), two.stop()
        ensemble.start(3)
        for _ in range(5):  # the observer dials only every two seconds
            copy_data(tmp_path / "copy", two.data_dir)
            ensemble.start(2)
            says(two, "rolled_back", "server 1")
            two.stop()


def test_a_voter_whose_loss_was_accepted_votes():
    with Ensemble(3) as ensemble:
        _, two, three = ensemble.servers.values()
        create(two, "/old")
        two.stop()  # a member whose tree file is empty would not vote
        ensemble.start(2)
        ensemble.all_serve()
        witnessed_write(2, three)
        until(lambda: mark_of(two, 3))
        ensemble.kill(2, 1, 3)
        for file in two.data_dir.glob("transactions.db*"):
            file.unlink()
        ensemble.start(2)
        until(lambda: "member.must_synchronise" in two.log.read_text())
        two.stop()
        zkd("check", "--data", two.data_dir, "--accept-log-end")
        assert mark_of(two, 3)
        ensemble.start(2, 3)
        ensemble.all_serve()
        assert "/witnessed" in seen(two.port)


def test_a_wiped_majority_waits_for_the_member_with_the_data():
    with Ensemble(3) as ensemble:
        one, two, three = ensemble.servers.values()
        create(three, "/precious")
        for server in (one, two, three):
            server.stop()
        wipe(one, 1), wipe(two, 2)
        one.log.write_text("")
        ensemble.start(1, 2)
        until(lambda: re.search("member.waits .*server 3.*ensemble.join", one.log.read_text()))
        for server in (one, two):
            says(server, "no_leader", "Start server 3", "ensemble.join=false")
        ensemble.start(3)
        ensemble.all_serve()
        assert all("/precious" in seen(server.port) for server in (one, two, three))
        assert 'member.quorum_wiped servers="1, 2"' in three.log.read_text()
        assert create(one, "/later") >> 32 > 1024


def test_the_only_voter_founds_nothing_beside_an_observer_with_the_data():
    with Ensemble(1, 1, standaloneEnabled="false") as ensemble:
        voter, observer = ensemble.servers.values()
        create(observer, "/precious")
        voter.stop()
        wipe(voter, 1)
        dials_rarely = re.compile(r"failed attempts: ([6-9]|\d\d)")
        until(lambda: dials_rarely.search(four_letters(observer.port, "srvr")))
        ensemble.start(1)
        says(voter, "no_leader", "observer 2", "has 6 znodes")


def test_one_key_founds_an_ensemble_without_the_absent_voter():
    with Ensemble(3, started=False) as ensemble:
        ensemble.put(1, **{"ensemble.join": "false"})
        ensemble.start(1, 2)
        ensemble.all_serve()
        one = ensemble.servers[1]
        until(lambda: "member.founding_allowed" in one.log.read_text())
        checked = zkd_process("config", "check", config_of(one), "--json", status=None)
        assert "founding_allowed" in checked.stdout


def test_a_majority_that_is_told_to_join_waits_for_the_data():
    with Ensemble(3, started=False, **{"ensemble.join": "true"}) as ensemble:
        one, two, three = ensemble.servers.values()
        with Server() as standalone:
            create(standalone, "/precious")
            standalone.stop()
            copy_data(standalone.data_dir, one.data_dir)
        ensemble.start(2, 3)
        for server in (two, three):
            until(lambda server=server: "member.waits" in server.log.read_text())
            says(server, "nothing_to_join")
        ensemble.start(1)
        ensemble.all_serve()
        assert all("/precious" in seen(server.port) for server in ensemble.servers.values())


def test_neither_a_wiped_nor_a_foreign_voter_costs_a_write():
    with Ensemble(3) as ensemble, Ensemble(1, standaloneEnabled="false") as other:
        one, two, three = ensemble.servers.values()
        (own,) = ids(ensemble)
        assert json.loads(zkd("status", one.hosts, "--json"))["servers"][0]["ensemble_id"] == own
        create(three, "/old")
        three.stop()
        ensemble.all_serve()
        create(one, "/new")
        one.stop(), two.stop()
        wipe(two, 2)
        ensemble.start(2, 3)
        says(two, "empty_member", "server 1")
        says(three, "empty_member", "server 1")
        ensemble.start(1)
        ensemble.all_serve()
        assert all("/new" in seen(server.port) for server in ensemble.servers.values())
        assert ids(ensemble) == {own}

        foreign = other.servers[1]
        create(foreign, "/foreign")
        foreign.stop()
        for server in ensemble.servers.values():
            server.stop()
        copy_data(foreign.data_dir, three.data_dir)
        ensemble.start()
        says(three, "other_ensemble", "server 1", str(own))
        until(lambda: {mode(one.port), mode(two.port)} == {"leader", "follower"})
        assert {"/new", "/foreign"} & set(seen(one.port)) == {"/new"}
        until(lambda: "member.other_ensemble sid=3" in one.log.read_text())
        until(lambda: "member.other_ensemble sid=1" in three.log.read_text())
        assert three.log.read_text().count("member.other_ensemble sid=1") == 1
        sizes = [f"server {sid} has {count} znodes, the oldest" for sid, count in ((1, 7), (3, 6))]
        says(three, "other_ensemble", *sizes)
        (line,) = [line for line in one.log.read_text().splitlines() if "other_ensemble" in line]
        assert all(size in line for size in sizes)


def foreign_volume(ensemble, kind, tmp_path):
    """Give server 3 another ensemble's data, without an ID and with a higher epoch."""
    with Ensemble(1, standaloneEnabled="false") as other:
        source = other.servers[1]
        for _ in range(4):
            source.restart()
            other.all_serve()
        create(source, "/foreign")
        source.stop()
        zkd("export", tmp_path, "-s", config_of(source), "--myid", 3)
    stranger = ensemble.put(3, kind)
    if kind == "A":
        shutil.copytree(tmp_path / "version-2", stranger.data_dir / "version-2")
    else:
        zkd("import", tmp_path / "version-2", "-s", config_of(stranger), "--accept-log-end")


def is_unanimous(server):
    return identity.read(server.data_dir).unanimous


@pytest.mark.parametrize(
    "kind",
    [pytest.param("A", marks=pytest.mark.needs("apache")), ""],
    ids=["Apache ZooKeeper", "imported"],
)
def test_a_stranger_without_an_id_wins_no_election(kind, tmp_path):
    with Ensemble(3) as ensemble:
        one, two, _ = ensemble.servers.values()
        until(lambda: all(map(is_unanimous, ensemble.servers.values())))
        create(one, "/own")
        for server in ensemble.servers.values():
            server.stop()
        foreign_volume(ensemble, kind, tmp_path)
        ensemble.start(1, 3)
        says(one, "other_ensemble", "server 3", "server 1 has 6 znodes")
        ensemble.start(2)
        ensemble.serving(1, 2)
        for server in (one, two):
            assert {"/own", "/foreign"} & set(seen(server.port)) == {"/own"}


@pytest.mark.needs("apache")
def test_data_that_a_stranger_replaces_during_a_migration_is_put_aside(tmp_path):
    """While server 3 runs Apache ZooKeeper, nothing marks its volume as foreign."""
    with Ensemble("ZZA") as ensemble:
        one, two, three = ensemble.servers.values()
        three.stop()
        ensemble.all_serve()
        create(one, "/own")
        one.stop(), two.stop()
        foreign_volume(ensemble, "A", tmp_path)
        ensemble.start(1, 3)
        ensemble.all_serve()
        (copy,) = one.data_dir.glob("rescued-*/snapshot.*.zkd")
        with closing(TreeReader(copy)) as tree:
            assert tree.node("/own") is not None


def test_a_member_without_server_lines_refuses_to_serve_alone(tmp_path):
    with Ensemble(3) as ensemble:
        three = ensemble.servers[3]
        (own,) = ids(ensemble)
        create(three, "/app")
        three.stop()
        settings = {"dataDir": three.data_dir, "clientPort": three.port}
        config = write_config(tmp_path / "zoo.cfg", settings | {"clientPortAddress": three.host})
        assert_error(
            zkd("serve", config, status=2), "server_lines_missing", "1, 2, 3", "ensemble fork"
        )
        assert (
            "server_lines_missing"
            in zkd_process("config", "check", config, "--json", status=None).stdout
        )
        ensemble.start(3)
        ensemble.all_serve()
        assert ids(ensemble) == {own}
        assert "/app" in seen(three.port)


@pytest.mark.parametrize("named", [True, False], ids=["with an ID", "of an earlier release"])
def test_a_foreign_volume_of_a_higher_epoch_survives_no_restart_of_the_leader(named):
    with Ensemble(3) as ensemble, Ensemble(1, standaloneEnabled="false") as other:
        foreign, three = other.servers[1], ensemble.servers[3]
        for _ in range(5):
            foreign.restart()
            other.all_serve()
        create(foreign, "/foreign")
        foreign.stop(), three.stop()
        ensemble.all_serve()
        create(ensemble.servers[1], "/own")
        copy_data(foreign.data_dir, three.data_dir)
        (three.data_dir / "members.json").unlink()
        if not named:
            (three.data_dir / "identity.json").unlink()
        ensemble.start(3)
        says(three, "other_ensemble epoch_conflict", "ensemble")
        ensemble.servers[ensemble.leader()].restart()
        until(lambda: all(mode(ensemble.servers[sid].port) for sid in (1, 2)))
        ensemble.leader()
        for sid in (1, 2):
            assert {"/own", "/foreign"} & set(seen(ensemble.servers[sid].port)) == {"/own"}


def test_data_that_old_volumes_have_outvoted_are_put_aside_and_come_back():
    with Ensemble(3) as ensemble:
        one = ensemble.servers[1]
        create(one, "/old")
        go_back(ensemble, (2, 3), lambda: create(one, "/lost"))
        assert "/lost" not in seen(one.port)
        assert metric(one.port, "zkd_rescued_trees") == 1
        printed = zkd_process("status", one.hosts, "--json", status=1).stdout
        assert "rescued-" in json.loads(printed)["servers"][0]["problems"][0]
        (line,) = [one for one in one.log.read_text().splitlines() if "data_put_aside" in one]
        command = re.search(r"`zkd (restore .*?)`", line)[1]
        zkd(*command.replace("CONFIG", str(config_of(one))).split())
        assert all("/lost" in seen(server.port) for server in ensemble.servers.values())
        shutil.rmtree(Path(re.search(r" kept=(\S+)", line)[1]).parent)
        assert metric(one.port, "zkd_rescued_trees") == 0


def test_after_a_recovery_zxids_continue_and_old_members_stay_out():
    with Ensemble(3) as ensemble:
        one, two, three = ensemble.servers.values()
        (before,) = ids(ensemble)
        holder = ensemble.client(timeout_s=30)
        holder.create("/lock", ephemeral=True)
        assert "/lock" in seen(one.port)
        one.stop()
        for _ in range(2):
            two.restart()
            ensemble.all_serve()
        token = create(two, "/missed")
        two.stop(), three.stop()
        zkd("ensemble", "recover", config_of(one), "--yes")
        own = {"server.1": ensemble.lines[1], "standaloneEnabled": "false"}
        one._settings = {
            k: v for k, v in one._settings.items() if not k.startswith("server.")
        } | own
        one.start()
        until(lambda: mode(one.port) == "leader")
        assert "/lock" not in seen(one.port), "its holder may have acted on lost writes"
        assert create(one, "/after") > token
        assert identity.read(one.data_dir).former == (before,)
        ensemble.start(2, 3)
        for old in (two, three):
            says(old, "other_ensemble", "Server 1", "restored")
        until(lambda: "member.other_ensemble sid=2" in one.log.read_text())


def test_a_copy_never_reaches_its_original_and_serves_after_a_fork():
    with Ensemble(3) as ensemble:
        one = ensemble.servers[1]
        (original,) = ids(ensemble)
        create(one, "/app")
        one.stop()
        with closing(member(9, lines([9]), {"standaloneEnabled": "false"})) as copy:
            copy_data(one.data_dir, copy.data_dir)
            ensemble.start(1)
            copy.start()
            says(copy, "old_members_absent", "`zkd ensemble fork CONFIG`")
            copy.stop()
            assert "ensemble fork" in zkd("ensemble", "recover", config_of(copy), "--yes", status=2)
            assert original in zkd("ensemble", "fork", config_of(copy))
            copy.start()
            until(lambda: mode(copy.port) == "leader")
            create(copy, "/test")
            assert {"/app", "/test"} <= set(seen(copy.port))
            assert identity.read(copy.data_dir).known not in ("", original)
        with closing(Server()) as alone:
            one.stop()
            copy_data(one.data_dir, alone.data_dir)
            (alone.data_dir / "myid").unlink()
            alone.start()
            create(alone, "/test")
            assert identity.read(alone.data_dir).copy_of == (original,)
            assert not (alone.data_dir / "ensemble.key").exists()
        assert "/test" not in seen(ensemble.servers[2].port)
        assert not any("sid=9" in server.log.read_text() for server in ensemble.servers.values())


def test_servers_with_new_numbers_say_why_they_wait_and_serve_after_a_fork():
    with Ensemble(3) as old, Ensemble(0, ready=False) as new:
        create(old.servers[1], "/app")
        new.lines = {sid + 100: line for sid, line in old.lines.items()}
        for sid, server in old.servers.items():
            server.stop()
            new.servers[sid + 100] = member(sid + 100, new.lines, {})
            copy_data(server.data_dir, new.servers[sid + 100].data_dir)
        new.start()
        for server in new.servers.values():
            says(server, "old_members_absent", "1, 2, 3")
        for server in new.servers.values():
            server.stop()
            zkd("ensemble", "fork", config_of(server))
        new.start()
        new.all_serve()
        assert "/app" in seen(new.servers[101].port)
        assert len(ids(new)) == 1


def test_a_member_that_starts_standalone_keeps_its_latest_history():
    with Ensemble(2) as ensemble, closing(Server()) as alone:
        one = ensemble.servers[1]
        until(lambda: list(one.data_dir.glob("history/*.json")))
        zxid = create(one, "/recent")
        create(one, "/later")
        one.stop()
        copy_data(one.data_dir, alone.data_dir)
        (alone.data_dir / "myid").unlink()
        (before,) = timelines(FolderStore(alone.data_dir / "history"))
        assert before.end() < zxid
        alone.start()
        found = {line.name: line for line in timelines(before.store)}
        assert found[before.name].restorable()[-1].last > zxid


def test_a_standalone_server_keeps_its_data_if_two_empty_servers_start_first():
    with Server() as alone, Ensemble(0, ready=False) as grown:
        create(alone, "/app")
        alone.stop()
        grown.lines = lines([1, 2, 3])
        grown.servers = {sid: member(sid, grown.lines, {}) for sid in grown.lines}
        one = grown.servers[1]
        copy_data(alone.data_dir, one.data_dir)
        grown.start(2, 3)
        until(lambda: "member.waits" in grown.servers[3].log.read_text())
        grown.start(1)
        grown.all_serve()
        assert all("/app" in seen(server.port) for server in grown.servers.values())
