"""Power losses at random moments, and before each step of zkd's operations on files.

ZKD_CHAOS_SEED is the seed. ZKD_CHAOS_ROUNDS (default 3) is how many steps of one kind are tried;
a server under load loses its power five times as often.

The operations are the first start, flushes, purges, snapshots, backups, restores, imports, the
migration of a storage format, and a member's synchronization. No acknowledged write may be missing.
An interrupted command must be repeatable, or leave the old or the new tree.
"""

from __future__ import annotations

import asyncio
import os
import random
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.faults.chaos.file_steps import END, FileSteps
from tests.faults.chaos.harness import ROUNDS, SEED, Bounds, assert_kept, scenario
from tests.faults.chaos.load import Shape
from tests.harness import moments, releases, wire
from tests.harness.async_ensemble import QUICK, AsyncEnsemble
from tests.harness.disks import Disk
from tests.harness.servers import ROOT, Server
from tests.harness.trees import furnish, read_tree
from tests.harness.waiting import until, until_async
from tests.harness.words import four_letters_async
from tests.integration.ensembles.scenes import (
    BEHIND,
    LONG,
    SHORT,
    SNAP,
    TRUNC,
    Rejoin,
    go_ahead,
    log_alone,
    same_trees,
)
from zkd import cli
from zkd.storage.files import find_log, value_files
from zkd.storage.txnlog.log import LogReader

pytestmark = [pytest.mark.suite("faults"), pytest.mark.needs("disks")]

VALUES = {"log.values.threshold": "90"}
"""The longer transactions go to value files."""
BUSY = {
    "flush.interval": "20",
    "log.retain": "200",
    **VALUES,
    "preAllocSize": "1024",
    "snapshot.interval": "1s",
    "snapshot.slot": "0",
    "history.retain": "1m,1GB",
}
"""Flushes, checkpoints, purges, snapshots and segments come often, and value files are used."""
VECTORS = ROOT / "tests" / "vectors"
RECONFIG = 16


@contextmanager
def server_on(disk: Disk, settings: Mapping[str, str] | None = None) -> Iterator[Server]:
    own = {"dataDir": str(disk.directory / "data"), "frontends": "1", "maxSessionTimeout": "60000"}
    server = Server(own | dict(settings or {}), folder=disk.directory.parent)
    try:
        yield server
    finally:
        server.kill()


def zkd(*arguments: object) -> None:
    """Run a command in this process. It must succeed."""
    assert cli.main([str(one) for one in arguments]) == 0, arguments


def stepwise(steps: FileSteps, *arguments: object) -> None:
    """Run a command whose steps are collected. It must succeed."""
    command = [sys.executable, "-m", "zkd", *map(str, arguments)]
    subprocess.run(command, cwd=ROOT, env=os.environ | steps.environment, check=True)


@contextmanager
def recovered(server: Server) -> Iterator[int]:
    """The server starts without help, and its files are sound. Yields its last zxid."""
    server.log.unlink(missing_ok=True)
    server.start()
    answer = asyncio.run(four_letters_async(server.address, "srvr", 30.0))
    found = re.search(r"^Zxid: (\w+)", answer, re.M)
    assert found, answer
    yield int(found[1], 16)
    zkd("check", server.config)
    server.kill()
    assert server.complaints() == []


def written(server: Server, count: int = 100) -> moments.Load:
    """The model of at least so many random writes."""
    with moments.Load([server.port], SEED) as load:
        load.more(count)
    return load


def restore_copy(server: Server, source: Path) -> None:
    """A new server can be restored from a snapshot or a history."""
    zkd("restore", source, "--data", server.folder / "copy")
    shutil.rmtree(server.folder / "copy")


def assert_steps(steps: FileSteps, *patterns: str) -> None:
    """The operation has done what the test is about."""
    for pattern in patterns:
        assert any(re.fullmatch(pattern, kind) for kind in steps.kinds), (pattern, steps.kinds)


# -- at random moments -----------------------------------------------------------------------------


@dataclass(frozen=True)
class PowerLoss:
    disk: Disk

    def describe(self) -> str:
        return "power loss"

    async def apply(self, server: Server, rng: random.Random) -> None:
        logged = server.log.stat().st_size
        for name, pid in server.pids().items():
            if name.startswith("frontend"):  # or it answers a read with the dead disk's error
                os.kill(pid, signal.SIGSTOP)
        self.disk.power_off()
        server.kill()
        os.truncate(server.log, logged)  # a machine without power does not see its disk fail
        self.disk.power_on()
        server.spawn()


@pytest.mark.parametrize("force_sync", ["yes", "no"])
def test_only_a_server_that_syncs_keeps_its_writes(disk: Disk, force_sync: str) -> None:
    with server_on(disk, {"forceSync": force_sync, "flush.interval": "1h"}) as server:
        server.start()
        disk.sync()
        with wire.Client(server.port) as client:
            client.ask(wire.CREATE, wire.create("/acknowledged", b"", wire.OPEN, 0))
        disk.power_off()
        server.kill()
        disk.power_on()
        server.start()
        assert ("/acknowledged" in read_tree(server.address)) == (force_sync == "yes")


def test_power_losses_under_load(disk: Disk) -> None:
    faults = 5 * ROUNDS
    with server_on(disk, BUSY) as server:
        bounds = Bounds(pause_s=(0.05, 3.0))
        shape = Shape(timeout_ms=30_000)
        outcome = scenario(server, [PowerLoss(disk)] * faults, shape=shape, bounds=bounds)
        zkd("check", server.config)
        server.stop()
    print(outcome.summary())
    assert_kept(outcome, faults)
    restore_copy(server, disk.directory / "data" / "history")


# -- a standalone server, step by step -------------------------------------------------------------


def test_first_start(disk: Disk) -> None:
    settings = {"dataLogDir": str(disk.directory / "log")}
    with server_on(disk, settings) as server, FileSteps(disk, SEED, ROUNDS) as steps:
        server.spawn(steps.environment)
        asyncio.run(server.ready())
        client = wire.Client(server.port, timeout_ms=60_000)
        server.kill()
        client.drop()
        session = client.session
        for loss in steps.losses():
            with recovered(server):
                if loss.step == END:
                    again = wire.Client(
                        server.port, session=session.session, password=session.password
                    )
                    assert again.session.session == session.session
                    again.drop()
                written(server, 1)


def test_flushes_checkpoints_purges_snapshots_and_segments(disk: Disk) -> None:
    data = disk.directory / "data"
    wanted = (
        r"fdatasync data/tree-N\.db-wal",
        r"f(data)?sync data/transactions\.db",
        r"fdatasync data/transactions\.db-values-N",
        r"linkat data/snapshots/.*",
        r"rename data/history/callers\.jsonl",
    )
    with server_on(disk, BUSY) as server:
        server.start()
        server.stop()
        with FileSteps(disk, SEED, ROUNDS) as steps:
            server.spawn(steps.environment)
            asyncio.run(server.ready())
            with moments.Load([server.port] * 2, SEED) as load:
                steps.promised = lambda: max(list(load.done), default=0)
                load.more(2000)
                until(
                    lambda: all(any(re.fullmatch(p, k) for k in [*steps.kinds]) for p in wanted),
                    why=lambda: steps.kinds,
                )
            server.stop()
            assert_steps(steps, r"f(data)?sync data/tree-N\.db")
            for loss in steps.losses():
                zkd("check", server.config)
                if loss.step == END:
                    with closing(LogReader(find_log(data))) as log:
                        assert log.meta().purged_to > 0
                with recovered(server) as zxid:
                    assert zxid >= loss.promised
                    assert moments.served(server.port) == load.at(zxid)
                    zkd("history", "/", "-R", "-s", server.config, "--last", "1")
                if any((data / "history").glob("[!.]*-txns-*")):
                    restore_copy(server, data / "history")
                for snapshot in sorted((data / "snapshots").glob("*.zkd"))[-1:]:
                    restore_copy(server, snapshot)


def test_removal_of_value_files(disk: Disk) -> None:
    """With log.retain=0, a server purges the files."""
    settings = VALUES | {"history.retain": "off", "flush.interval": "20"}
    with server_on(disk, settings) as server:
        for _ in range(2):
            server.start()
            written(server)
            tree = moments.served(server.port)
            server.kill()
    settings["log.retain"] = "0"
    with server_on(disk, settings) as server, FileSteps(disk, SEED, ROUNDS) as steps:
        server.spawn(steps.environment)
        until(lambda: not value_files(disk.directory / "data"))
        server.kill()
        assert_steps(steps, r"unlink data/transactions\.db-values-N")
        for _ in steps.losses():
            zkd("check", server.config)
            with recovered(server):
                assert moments.served(server.port) == tree


@pytest.mark.parametrize("by_commands", [False, True])
def test_backup_rounds(disk: Disk, by_commands: bool) -> None:
    """A round with transactions and a snapshot. The commands write to a disk that keeps power."""
    place = (disk.directory.parent if by_commands else disk.directory) / "backup"
    place.mkdir()
    settings = {"backup.to": str(place)}
    if by_commands:
        settings = {
            "backup.put": f"cat > {place}/{{name}}",
            "backup.get": f"cat {place}/{{name}}",
            "backup.list": f"ls {place}",
        }
    with server_on(disk, settings) as server:
        server.start()
        written(server)
        zkd("backup", server.config)
        written(server)
        server.stop()
        with FileSteps(disk, SEED, ROUNDS) as steps:
            stepwise(steps, "backup", server.config, "--new-snapshot")
            sent = shutil.copytree(place, server.folder / "sent")
            for loss in steps.losses():
                if by_commands:
                    shutil.rmtree(place)
                    shutil.copytree(sent, place)
                if loss.step == END:
                    zkd("backup", "verify", server.config)
                with recovered(server):
                    zkd("backup", server.config)
                    zkd("backup", "verify", server.config)


@pytest.mark.parametrize("option", ["--replace", "--keep-log", "--undo"])
def test_restore(disk: Disk, option: str) -> None:
    """The server has the old tree or the new tree, and the new tree after the command's end."""
    snapshot = disk.directory.parent / "snapshot.zkd"
    with server_on(disk, VALUES | {"dataLogDir": str(disk.directory / "log")}) as server:
        server.start()
        written(server)
        zkd("snapshot", server.config, "--output", snapshot)
        early = moments.served(server.port)
        written(server)
        zkd("snapshot", server.config)
        late = moments.served(server.port)
        server.kill()
        old, new = late, early if option == "--replace" else late
        arguments = [snapshot, server.config, option]
        if option == "--undo":
            zkd("restore", snapshot, server.config, "--replace")
            old, arguments = early, [option, server.config]
        with FileSteps(disk, SEED, ROUNDS) as steps:
            stepwise(steps, "restore", *arguments)
            for loss in steps.losses():
                with recovered(server):
                    allowed = [new] if loss.step == END else [old, new]
                    assert moments.served(server.port) in allowed


def test_import(disk: Disk) -> None:
    """An import that was interrupted can be repeated."""
    source = disk.directory.parent / "apache"
    (source / "version-2").mkdir(parents=True)
    for name in ("snapshot.0", "log.1"):
        shutil.copy(VECTORS / f"standalone-{name}", source / "version-2" / name)
    (source / "myid").write_text("7\n")
    settings = {"extendedTypesEnabled": "true"}
    with server_on(disk, settings) as server, FileSteps(disk, SEED, ROUNDS) as steps:
        stepwise(steps, "import", source, "-s", server.config)
        trees = []
        for loss in steps.losses():
            myid = disk.directory / "data" / "myid"
            if loss.step != END and not myid.exists():
                zkd("import", source, "-s", server.config, "--replace")
            assert myid.read_text() == "7\n"
            with recovered(server):
                trees.append(read_tree(server.address))
            assert trees[-1] == trees[0]


def test_migration_of_format_1(disk: Disk) -> None:
    tree = releases.unpack_data("killed", disk.directory / "data")
    settings = {"maxSessionTimeout": "600000"}
    with server_on(disk, settings) as server, FileSteps(disk, SEED, ROUNDS) as steps:
        server.spawn(steps.environment)
        asyncio.run(server.ready())
        server.kill()
        assert "storage.migrated old=1 new=2" in server.log.read_text()
        for _ in steps.losses():
            with recovered(server):
                assert releases.tree_of(server) == tree


# -- a member, step by step ------------------------------------------------------------------------


@pytest.mark.parametrize("way", [SNAP, TRUNC, "reconfig"])
def test_member(folder: Path, way: str) -> None:
    """Member 3 writes its epochs, and installs a snapshot, cuts its log, or rewrites zoo.cfg."""
    settings = QUICK | VALUES | (SHORT if way == SNAP else LONG)
    if way == "reconfig":
        settings |= {"reconfigEnabled": "true", "skipACL": "yes"}
    kinds = "ZZZZ" if way == "reconfig" else "ZZZ"  # the observer never runs
    members = AsyncEnsemble(kinds, folder=folder, observers=[4], settings=settings)

    async def work(disk: Disk) -> None:
        await members.start(2, 3)
        await members.start(1)
        furnish(members.address(1), "/furnished")
        if way == TRUNC:
            await log_alone(members, 3)
        members.kill(3)
        if way == TRUNC:
            await members.start(1, 2)
        await members.serving(1, 2)
        await go_ahead(members, await members.leader(1, 2), BEHIND if way == SNAP else 20)
        server, rejoin = members.servers[3], Rejoin(members, 3)
        with FileSteps(disk, SEED, ROUNDS) as steps:
            server.spawn(steps.environment)
            await members.serving(3)
            if way == "reconfig":
                with wire.Client(members.address(1)[1]) as client:
                    leaving = wire.buffer(None) + wire.text("4") + wire.buffer(None)
                    client.ask(RECONFIG, leaving + wire.long(-1))
                await until_async(lambda: "dynamicConfigFile" in server.config.read_text())
            else:
                assert rejoin.first == way
            epoch = await members.zxid(3) >> 32
            server.kill()
            for loss in steps.losses():
                if loss.step == END:
                    with closing(LogReader(find_log(server.folder / "data"))) as log:
                        assert log.meta().accepted_epoch == log.meta().current_epoch == epoch
                server.log.unlink()
                server.spawn()
                await members.serving(3)
                tree = await same_trees(members, 1, 2, 3)
                assert "/logged-by-one-alone" not in tree
                zkd("check", server.config)
                server.kill()
                assert server.complaints() == []

    with Disk(members.member_folder(3), mib=128) as disk:
        try:
            asyncio.run(work(disk))
        finally:
            members.kill(*members.servers)
