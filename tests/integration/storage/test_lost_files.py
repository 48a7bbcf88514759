"""Files of a running server are removed or moved, as by a scheduled job or a wrong command.

What is open stays whole, so storage writes it again, and all goes on: nothing acknowledged is
missing, no session ends, and the log has one error that names the files.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from kazoo.exceptions import KazooException

from tests.harness.ensemble import RETRY
from tests.harness.errors import codes_in
from tests.harness.process_tree import still
from tests.harness.waiting import until
from zkd import cli, testing
from zkd.storage.treefile.reader import open_tree
from zkd.testing.throwaway import Server

WRITES = 30


@contextmanager
def unnoticed(server: Server) -> Iterator[None]:
    """Storage stands still meanwhile, so it never sees half of a change. The admin process has made
    its files before: it needs storage for that."""
    until(lambda: all((server.data_dir / name).exists() for name in ("timeline.jsonl", "history")))
    with still(server, "storage"):
        yield


def remove(*patterns: str) -> Callable[[Path], None]:
    def act(folder: Path) -> None:
        for pattern in patterns:
            for path in folder.glob(pattern):
                path.unlink()

    return act


def move(folder: Path) -> None:
    folder.rename(folder.with_name("data.old"))


def remove_all(folder: Path) -> None:
    def is_gone() -> bool:
        shutil.rmtree(folder)  # `until` tries again after an OSError
        return True

    until(is_gone)


def replace(folder: Path) -> None:
    """As a backup that is copied over the folder of a running server."""
    path = folder / "transactions.db"
    copy = path.with_name("copy")
    shutil.copy(path, copy)
    copy.rename(path)


def lines(server: Server, *events: str) -> list[str]:
    return [
        line
        for line in server.log.read_text().splitlines()
        if any(f" {event} " in line for event in events)
    ]


@pytest.mark.parametrize(
    "act",
    [
        remove("transactions.db*"),
        remove("transactions.db-shm", "tree-1.db-wal"),
        remove("transactions.db-values-*"),
        remove("tree-1.db"),
        remove_all,
        move,
        replace,
    ],
    ids=["log", "beside", "values", "tree", "folder", "moved", "replaced"],
)
def test_what_is_removed_is_written_again(act: Callable[[Path], None]) -> None:
    with testing.server({"log.values.threshold": "90"}) as server:
        client = server.client(timeout=20.0, connection_retry=RETRY, command_retry=RETRY)
        session = client.client_id[0]
        client.create("/mine", ephemeral=True)
        done = [client.create("/n-", b"before", sequence=True) for _ in range(WRITES)]
        with unnoticed(server):
            act(server.data_dir)
        while len(done) < 2 * WRITES or not lines(server, "server.begins_anew"):
            try:
                done.append(client.create("/n-", b"meanwhile", sequence=True))
            except KazooException:  # the connection ended before the answer
                client.retry(client.exists, "/")
        assert until(lambda: client.client_id)[0] == session
        (lost,) = lines(server, "storage.files_lost")
        assert str(server.data_dir) in lost
        assert not lines(server, "process.died", "process.failed", "process.refused")
        names = {f"/{name}" for name in client.retry(client.get_children, "/")}
        assert names >= {*done, "/mine"}
        server.stop()
        assert cli.main(["check", "--data", str(server.data_dir)]) == 0
        with closing(open_tree(server.data_dir, server.data_dir, cache_bytes=1 << 20)) as tree:
            assert {f"/{name}" for name in tree.children("/")[0]} >= names


def test_lock_and_mark_are_made_again_while_the_server_goes_on() -> None:
    with testing.server() as server:
        client = server.client(connection_retry=RETRY, command_retry=RETRY)
        pids = server.pids()
        with still(server, "storage"):
            remove("transactions.mark", "zkd.lock")(server.data_dir)
        (line,) = until(lambda: lines(server, "storage.files_made_again"))
        assert "transactions.mark" in line
        assert "zkd.lock" in line
        client.create("/a")
        assert server.pids() == pids


def test_a_server_that_is_stopped_at_once_writes_them_too() -> None:
    with testing.server() as server:
        server.client().create("/a", b"kept")
        with unnoticed(server):
            remove_all(server.data_dir)
        server.stop()
        assert lines(server, "storage.files_saved")
        server.start()
        assert server.client().get("/a")[0] == b"kept"


def test_it_waits_until_the_files_can_be_written() -> None:
    with testing.server() as server:
        client = server.client(connection_retry=RETRY, command_retry=RETRY)
        client.create("/a", b"kept")
        with unnoticed(server):
            remove_all(server.data_dir)
            server.data_dir.touch()  # something is in the way
        until(lambda: lines(server, "storage.files_not_saved"))
        assert client.get("/a")[0] == b"kept"
        server.data_dir.unlink()
        until(lambda: lines(server, "storage.files_saved"))
        server.restart()
        assert client.retry(client.get, "/a")[0] == b"kept"


def test_no_empty_tree_takes_the_place_of_a_lost_one() -> None:
    """Storage has no time to save anything: it is killed when the folder is moved."""
    with testing.server() as server:
        client = server.client(connection_retry=RETRY, command_retry=RETRY)
        client.create("/a", b"kept")
        with still(server, "storage"):
            move(server.data_dir)
            server.kill("storage")
        refused = until(lambda: lines(server, "process.refused"))
        assert codes_in(refused[0]) == ["data_removed"]
        old = server.data_dir.with_name("data.old")
        # Each start of storage may make the directory again, and the renaming then fails.
        until(lambda: shutil.rmtree(server.data_dir, True) or old.rename(server.data_dir))
        until(lambda: len(lines(server, "incarnation.opened")) == 2)
        client.retry(client.set, "/a", b"and changed")
