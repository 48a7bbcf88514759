"""The authors of changes where the ensemble is mixed, changes, or is restored."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
from collections.abc import Awaitable, Callable
from pathlib import Path

from kazoo.client import KazooClient

from tests.contract import record
from tests.ensembles.test_rolling_upgrade import pytestmark, unpacked
from tests.harness import wire
from tests.harness.authors import (
    create,
    log_in,
    moved,
    shown,
    stored,
    wait_until_shown,
    wait_until_stored,
)
from tests.harness.mixed_ensemble import QUICK, MixedEnsemble, ensemble
from tests.harness.waiting import until
from zkd import cli

__all__ = ["pytestmark"]


def run(kinds: str, work: Callable[[MixedEnsemble], Awaitable[None]], *observers, **more) -> None:
    async def main() -> None:
        async with ensemble(kinds, observers=observers, settings=QUICK | more) as members:
            await work(members)

    asyncio.run(main())


def data(members: MixedEnsemble, sid: int) -> Path:
    return members.member_folder(sid) / "data"


def connect(members: MixedEnsemble, sid: int) -> wire.Client:
    return wire.Client(members.address(sid)[1], source=f"127.0.1.{sid}")


def write(members: MixedEnsemble, sid: int, path: str) -> dict:
    """Create a znode through a member, and return its path with its author."""
    with connect(members, sid) as client:
        create(client, path)
    return {path: (f"127.0.1.{sid}", "", sid)}


def test_a_session_that_moves_to_apache_zookeeper_does_not_keep_its_address():
    async def work(members):
        await members.start_led_by(2)
        with members.awake():
            write(members, 3, "/apache")
            client = connect(members, 1)
            create(client, "/before")
            wait_until_stored(data(members, 2), before := {"/before": ("127.0.1.1", "", 1)})
            members.kill(1)
            with moved(client, members.address(3)[1], "127.0.1.3") as client:
                create(client, "/after")
            apache = "runs Apache ZooKeeper and records no clients"
            reason = {"/apache": f"The session was opened on server 3, which {apache}."}
            wait_until_shown(data(members, 2), before | reason)
            after = until(lambda: shown(data(members, 2)).get("/after"))
            assert after.startswith("The session was opened on server 1, which did not answer")

    run("ZZA", work)


def test_an_upgrade_brings_the_old_authors_and_a_rollback_keeps_them(tmp_path):
    old = unpacked(record.RELEASES["0.8.0"], tmp_path / "old")

    async def work(members):
        members.sources = dict.fromkeys(members.places, old)
        await members.start()
        authors = {}
        for number in range(40):
            authors |= write(members, number % 3 + 1, f"/old{number}")
        for sid in members.places:
            history = data(members, sid) / "history"
            until(lambda history=history: len(list(history.glob("*-txns-*"))) > 1)

        async def restart(sid, sources):
            await members.stop(sid)
            members.sources[sid] = sources
            await members.start(sid)
            await members.serving()

        await restart(1, None)
        older = "runs an earlier release of zkd and does not share its clients"
        reason = f"The session was opened on server 2, which {older}."
        wait_until_shown(data(members, 1), {"/old1": reason})
        await restart(2, None)
        await restart(3, None)
        authors |= write(members, 2, "/new")
        for sid in members.places:
            wait_until_stored(data(members, sid), authors)
        await restart(1, old)
        await members.caught_up()
        assert authors.items() <= stored(data(members, 1)).items()
        assert not list(members.complaints())

    run("ZZZ", work, **{"history.retain": "14m", "log.retain": "10"})


def test_a_member_without_a_history_shows_the_others_clients_and_records_none():
    async def work(members):
        members.spawn(1, 2)
        members.settings["history.retain"] = "off"
        await members.start(3)
        await members.serving()
        write(members, 3, "/off")
        authors = write(members, 1, "/on")
        off = "records no clients (history.retain=off)"
        authors["/off"] = f"The session was opened on server 3, which {off}."
        for sid in members.places:
            wait_until_shown(data(members, sid), authors)
        assert not (data(members, 3) / "history").exists()

    run("ZZZ", work)


def test_local_sessions_of_a_removed_observer_and_a_member_that_hangs():
    async def work(members):
        await members.start_led_by(2)
        members.freeze(1)
        with connect(members, 4) as client:
            create(client, "/local")
            log_in(client, "ops")
            client.ask(wire.CREATE, wire.create("/global", b"", wire.OPEN, 1))
        authors = {"/local": ("127.0.1.4", "", 4), "/global": ("127.0.1.4", "digest:ops", 4)}
        wait_until_stored(data(members, 3), authors)
        operator = KazooClient("{}:{}".format(*members.address(2)))
        operator.start()
        operator.reconfig(None, "4", None)
        operator.stop()
        operator.close()
        members.kill(4)
        members.thaw(1)
        for sid in (1, 2, 3):
            wait_until_stored(data(members, sid), authors)

    local = {"localSessionsEnabled": "true", "localSessionsUpgradingEnabled": "true"}
    run("ZZZZ", work, 4, reconfigEnabled="true", skipACL="yes", **local)


def test_authors_outlast_a_restore_and_a_member_that_is_a_copy(tmp_path):
    async def work(members):
        await members.start()
        authors = write(members, 1, "/kept")
        snapshot = str(tmp_path / "snapshot.zkd")
        await members.caught_up()
        assert cli.main(["snapshot", str(data(members, 1)), "--output", snapshot]) == 0
        authors |= write(members, 2, "/undone")
        for sid in members.places:
            wait_until_stored(data(members, sid), authors)
        await members.stop(1, 2, 3)
        for sid in members.places:
            config = str(members.member_folder(sid) / "zoo.cfg")
            assert cli.main(["restore", snapshot, config, "--replace"]) == 0
        await members.start()
        authors |= write(members, 3, "/restored")
        for sid in members.places:
            wait_until_stored(data(members, sid), authors)

        await members.stop(2, 3)
        shutil.rmtree(data(members, 3))
        shutil.copytree(data(members, 2), data(members, 3))
        await members.start(2, 3)
        await members.serving()
        authors |= write(members, 2, "/original") | write(members, 3, "/copy")
        for sid in members.places:
            wait_until_stored(data(members, sid), authors)

    run("ZZZ", work)


def test_many_connections_and_segments_lose_no_author():
    async def work(members):
        await members.start()
        lasting = {sid: connect(members, sid) for sid in members.places}
        authors = {}
        for number in range(300):
            sid = number % 3 + 1
            authors |= write(members, sid, f"/short{number}")
            create(lasting[sid], f"/long{number}")
            authors[f"/long{number}"] = authors[f"/short{number}"]
            if number % 100 == 99:
                os.kill(members.servers[sid].processes()["admin"], signal.SIGKILL)
        for sid in members.places:
            lasting[sid].drop()
            wait_until_stored(data(members, sid), authors)

    run("ZZZ", work, **{"log.retain": "100"})


def test_a_backup_has_the_authors_of_the_last_second(tmp_path):
    async def work(members):
        await members.start()
        backup = ["backup", str(data(members, 1)), "--to", str(tmp_path / "backup")]
        wait_until_stored(data(members, 1), write(members, 2, "/first"))
        assert cli.main(backup) == 0
        authors = {}
        for number in range(5):
            authors |= write(members, 2, f"/{number}")
            await members.caught_up(1)
            assert cli.main(backup) == 0
        assert authors.items() <= shown(tmp_path / "backup").items()

    run("ZZZ", work)
