"""Small files that the next start needs are on the disk when their writer has finished."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.data_files import new_generation
from tests.harness.disks import Disk
from tests.harness.servers import Server
from tests.harness.waiting import until
from zkd import cli
from zkd.ops.archive.callers import read_journal
from zkd.storage.engine import Engine
from zkd.storage.repair.aside import Folders, common_zxid, move, moves_aside
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile.reader import open_tree
from zkd.storage.treefile.stored_settings import is_member
from zkd.storage.txnlog.replay import replayer

pytestmark = pytest.mark.needs("disks")


def files(disk: Disk) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in disk.directory.rglob("*") if path.is_file()}


def lose_power(disk: Disk) -> None:
    disk.power_off()
    disk.power_on()


def engine_on(disk: Disk, settings: StorageSettings) -> Engine:
    return Engine(disk.directory, disk.directory, settings, effects_of=replayer(settings))


def abandon(engine: Engine, disk: Disk) -> None:
    """Go back to the disk as it is now, whatever closing the engine writes."""
    with open(disk.image(), "rb") as image:
        engine.close()
        disk.go_back(image.fileno())


@pytest.mark.parametrize(
    "commands",
    [
        ["init {0}/zoo.cfg --myid 1"],
        ["tls init {0}/tls --member one=127.0.0.1", "tls renew {0}/tls --within 9999d"],
        ["ensemble create {0}/secured zk1 zk2 zk3"],
    ],
    ids=["init", "tls", "ensemble"],
)
def test_what_a_command_has_written_outlasts_a_power_loss(disk: Disk, commands: list[str]) -> None:
    top = disk.directory
    lines = [f"dataDir={top}/data", "clientPort=2181", "initLimit=5", "syncLimit=5"]
    lines += [f"server.{sid}=127.0.0.1:{2000 + sid}:{3000 + sid}" for sid in (1, 2, 3)]
    (top / "zoo.cfg").write_text("\n".join(lines))
    disk.sync()
    for command in commands:
        before = files(disk)
        assert cli.main(command.format(top).split()) == 0
        written = files(disk)
        lose_power(disk)
        assert files(disk) == written != before


def test_files_put_aside_keep_their_common_zxid(disk: Disk) -> None:
    (disk.directory / "file").touch()
    moves = moves_aside([disk.directory / "file"], "replaced-20260101-000000")
    move(Folders(disk.directory, disk.directory), moves, 7)
    lose_power(disk)
    assert common_zxid(moves[0].target.parent) == 7


def test_an_installed_snapshot_stays_fuzzy_and_a_member_s(disk: Disk) -> None:
    engine = engine_on(disk, StorageSettings(commit_on_append=False))
    new_generation(engine).finish(5)
    engine.switch_generation(5, (1, 1), fuzzy_upto=9)
    abandon(engine, disk)
    with closing(open_tree(disk.directory, disk.directory, cache_bytes=0)) as tree:
        assert (tree.zxid, tree.fuzzy_upto, is_member(tree.db)) == (5, 9, True)


def test_small_files_that_were_removed_are_written_again_durably(disk: Disk) -> None:
    (disk.directory / "myid").write_text("1\n")
    engine = engine_on(disk, StorageSettings())
    engine.open_incarnation()
    (disk.directory / "myid").unlink()
    engine.save(lambda: None)
    disk.commit_names()
    abandon(engine, disk)
    assert (disk.directory / "myid").read_text() == "1\n"


def test_callers_reach_the_disk_before_their_segment(disk: Disk) -> None:
    history = disk.directory / "data" / "history"
    server = Server(
        {"dataDir": str(history.parent), "frontends": "1"}, folder=disk.directory.parent
    )

    def durable_sessions() -> list[int]:
        with open(disk.image(), "rb") as image:
            other.go_back(image.fileno())
        return list(read_journal(other.directory / "data" / "history").sessions())

    try:
        server.start()
        with wire.Client(server.port) as first:
            first.ask(wire.CREATE, wire.create("/first", b"", wire.OPEN, 0))
            until(lambda: any(history.glob("[!.]*-txns-*")))  # the next one takes minutes
        with wire.Client(server.port) as client, Disk(server.folder / "other", 16) as other:
            client.ask(wire.CREATE, wire.create("/second", b"", wire.OPEN, 0))
            until(lambda: client.session.session in durable_sessions(), 20.0)
    finally:
        server.kill()
