"""The authors of changes where the ensemble is mixed, changes, or is restored."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from kazoo.client import KazooClient

from tests.harness import wire
from tests.harness.async_ensemble import QUICK, AsyncEnsemble
from tests.harness.authors import (
    create,
    log_in,
    moved,
    shown,
    stored,
    wait_until_shown,
    wait_until_stored,
)
from tests.harness.ensemble import Ensemble
from tests.harness.process_tree import still
from tests.harness.waiting import until
from zkd import cli
from zkd.config import load
from zkd.ops.archive.filed_callers import segment_files
from zkd.ops.archive.store import FolderStore
from zkd.ops.local import authors as lookup
from zkd.ops.local import members as questions
from zkd.server.admin.author_collector import distant
from zkd.storage.txnlog.log import MAX_ZXID

pytestmark = [
    pytest.mark.needs("git"),
]


def run(kinds: str, work: Callable[[AsyncEnsemble], Awaitable[None]], *observers, **more) -> None:
    async def main() -> None:
        async with AsyncEnsemble(kinds, observers=observers, settings=QUICK | more) as members:
            await work(members)

    asyncio.run(main())


def data(members: AsyncEnsemble, sid: int) -> Path:
    return members.member_folder(sid) / "data"


def filed(history: Path) -> list:
    return segment_files(FolderStore(history), [(0, MAX_ZXID)])


def connect(members: AsyncEnsemble, sid: int) -> wire.Client:
    return wire.Client(members.address(sid)[1], source=f"127.0.1.{sid}")


def write(members: AsyncEnsemble, sid: int, path: str) -> dict:
    """Create a znode through a member, and return its path with its author."""
    with connect(members, sid) as client:
        create(client, path)
    return {path: (f"127.0.1.{sid}", "", sid)}


def test_an_observer_in_another_region_exchanges_authors():
    async def work(members):
        await members.start()
        for sid, far in ((1, {4}), (3, {4}), (4, {1, 2, 3})):
            assert distant(load(members.member_folder(sid) / "zoo.cfg")) == far
        for turn in range(2):  # the second turn falls between two rounds across the line
            authors = write(members, 1, f"/home{turn}") | write(members, 4, f"/away{turn}")
            for sid in (1, 2, 3, 4):
                wait_until_stored(data(members, sid), authors)

    run("ZZZZ", work, 4, **{"region.home": "1,2", "region.third": "3", "region.away": "4"})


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
            wait_until_shown(data(members, 2), before | {"/apache": "not_recorded 3"})
            after = until(lambda: shown(data(members, 2)).get("/after"))
            assert after == "no_answer 1"

    run("ZZA", work)


def test_a_member_without_a_history_shows_the_others_clients_and_records_none():
    async def work(members):
        members.spawn(1, 2)
        members.settings["history.retain"] = "off"
        await members.start(3)
        await members.serving()
        write(members, 3, "/off")
        authors = write(members, 1, "/on")
        authors["/off"] = "not_recorded 3"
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
                os.kill(members.servers[sid].pids()["admin"], signal.SIGKILL)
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


def test_a_member_with_a_short_history_does_not_hide_older_authors():
    async def work(members):
        history = data(members, 3) / "history"

        def write_and_file(path):
            author = write(members, 2, path)
            wait_until_stored(data(members, 3), author)
            with connect(members, 2) as client:
                zxid = int.from_bytes(client.call(wire.EXISTS, wire.text(path) + b"\0")[1][:8])
            # A new admin process writes a segment at once.
            os.kill(members.servers[3].pids()["admin"], signal.SIGKILL)
            until(lambda: any(file.last >= zxid for file in filed(history)))
            return author

        await members.start_led_by(3)
        wait_until_stored(data(members, 1), write(members, 2, "/first"))
        await members.stop(1)
        old = write_and_file("/old")
        older = filed(history)
        new = write_and_file("/new")
        await members.stop(2)
        for file in older:
            (history / file.name).unlink()
        await members.start(1)
        wait_until_stored(data(members, 1), new)
        assert stored(data(members, 1))["/old"] is None
        await members.start(2)
        wait_until_stored(data(members, 1), old)

    run("ZZZ", work)


def test_a_half_open_connection_is_not_the_author_of_writes_elsewhere(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with Ensemble(2, 1) as ensemble:
        servers, leader = ensemble.servers, ensemble.leader()
        old, other = 3, 3 - leader
        servers[other].stop()
        servers[other]._settings["history.retain"] = "off"
        ensemble.start(other)
        ensemble.all_serve()
        with wire.Client(servers[old].port, source="127.0.0.7") as first:
            create(first, "/before")
            session = {"session": first.session.session, "password": first.session.password}
            with wire.Client(servers[other].port, source="127.0.0.8", **session) as second:
                create(second, "/elsewhere")
            with wire.Client(servers[old].port, source="127.0.0.9") as third:
                create(third, "/last")
            known = {"/before": ("127.0.0.7", "", old), "/last": ("127.0.0.9", "", old)}
            for sid in (old, leader):
                wait_until_stored(servers[sid].data_dir, known)
                assert stored(servers[sid].data_dir)["/elsewhere"] is None
                assert shown(servers[sid].data_dir)["/elsewhere"].startswith("not_recorded ")

        # The same holds for a connection that has ended in a crash.
        with wire.Client(servers[old].port, source="127.0.0.7") as client:
            create(client, "/crashes")
            known["/crashes"] = ("127.0.0.7", "", old)
            wait_until_stored(servers[old].data_dir, known)
            ensemble.kill(old)
            with moved(client, servers[other].port, "127.0.0.8") as client:
                create(client, "/meanwhile")
        ensemble.start(old)
        ensemble.all_serve()
        with wire.Client(servers[old].port, source="127.0.0.9") as client:
            create(client, "/again")
        for sid in (old, leader):
            wait_until_stored(servers[sid].data_dir, known | {"/again": ("127.0.0.9", "", old)})
            assert stored(servers[sid].data_dir)["/meanwhile"] is None

        # A frozen admin process is asked for the first batch only.
        asked, asking = [], questions.asking
        monkeypatch.setattr(lookup, "HELD_CHANGES", 1)
        monkeypatch.setattr(
            questions, "asking", lambda *all_: asked.append(all_[1]) or asking(*all_)
        )
        with still(servers[other], "admin"):
            assert len(shown(servers[other].data_dir)) == 6
        assert sum("admin" in one for one in asked) == 1
