"""Folders of a real Apache ZooKeeper that was killed under load: imported, exported, started again.

The suite `compatibility` runs this with 3.8.0, with packed snapshots, and with an ensemble.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
import shutil
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.compatibility.conformance.servers import KINDS
from tests.harness import wire
from tests.harness.errors import assert_fails
from tests.harness.servers import Server, free_port
from tests.harness.trees import READER_ID, Tree, differences, furnish, read_tree
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd

pytestmark = pytest.mark.needs("apache")
SETTINGS = {
    "extendedTypesEnabled": "true",
    "maxSessionTimeout": "600000",
    "znode.container.checkIntervalMs": "3600000",
}


@contextlib.contextmanager
def started(*servers: Server) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for server in servers:
            stack.callback(server.kill)
            server.spawn()
        for server in servers:
            asyncio.run(server.ready())
        yield


def load(port: int, answered: list[int]) -> None:
    """Random writes to few paths, so that znodes are deleted and created again during a snapshot.
    Adds the zxid of each reply to `answered`, until the server is gone."""
    chance = random.Random(19)

    def request() -> tuple[int, bytes]:
        path = "/load" + "".join(f"/{chance.randrange(3)}" for _ in range(chance.randint(1, 2)))
        acl = ((31, "world", "anyone"), (1, "ip", f"10.0.{chance.randrange(250)}.1"))
        data = chance.choice((None, chance.randbytes(chance.randrange(40))))
        create = (wire.CREATE, wire.create(path, data, acl, 0))
        delete = (wire.DELETE, wire.versioned(path, -1))
        change = (wire.SET_DATA, wire.set_data(path, data, -1))
        return chance.choice((
            create, delete, delete, delete, change,
            (wire.CREATE2, wire.create(path, data, wire.OPEN, 0)),
            (wire.CREATE, wire.create("/load/n-", data, wire.OPEN, chance.choice((2, 3)))),
            (wire.SET_ACL, wire.set_acl(path, acl, -1)),
            (wire.MULTI, wire.multi([delete, create, change])),
        ))  # fmt: skip

    with contextlib.suppress(ConnectionError), wire.Client(port, timeout_ms=600_000) as client:
        while True:
            for _ in range(50):
                client.begin(*request())
            answered.extend(client.next().zxid for _ in range(50))


def kill_under_load(servers: list[Server], writes: int) -> tuple[wire.Connected, int]:
    """Make znodes of every kind and kill the servers. A live session, and the last zxid seen."""
    furnish(servers[0].address, "/kinds")
    with wire.Client(servers[0].port, timeout_ms=600_000) as client:
        quota = "/zookeeper/quota/load"
        for path, data, flags in (
            ("/held", READER_ID.encode(), 1),
            ("/load", b"", 0),
            (quota, b"", 0),
            (f"{quota}/zookeeper_limits", b"count=1000000,bytes=-1", 0),
            (f"{quota}/zookeeper_stats", b"count=0,bytes=0", 0),
        ):
            client.ask(wire.CREATE, wire.create(path, data, wire.OPEN, flags))
        answered: list[int] = []
        writer = threading.Thread(target=load, args=(servers[0].port, answered))
        writer.start()
        try:
            until(lambda: len(answered) >= writes, within_s=120)
        finally:
            for server in servers:
                server.kill()
            writer.join()
        return client.session, max(answered)


def tree_with_session(server: Server, session: wire.Connected) -> Tree:
    """The tree, after the session of the first server was continued on this one."""
    again = {"session": session.session, "password": session.password, "timeout_ms": 600_000}
    with wire.Client(server.port, **again) as client:
        assert client.session.session == session.session
    return read_tree(server.address)


def contents(*folders: Path) -> dict[Path, tuple[int, int]]:
    found = (path for folder in folders for path in (folder, *folder.rglob("*")))
    return {path: (path.stat().st_size, path.stat().st_mtime_ns) for path in found}


def report(run_zkd: RunZkd, *arguments: object) -> Any:
    status, printed = run_zkd(*arguments, "--json")
    assert status == 0, printed
    return json.loads(printed)


@pytest.mark.suite("compatibility")
@pytest.mark.parametrize(
    ("kind", "packing", "writes"),
    [
        ("apache39", "", 2000),
        ("apache", "gz", 30_000),
        ("apache39", "snappy", 30_000),
    ],
)
def test_there_and_back(
    kind: str, packing: str, writes: int, run_zkd: RunZkd, tmp_path: Path
) -> None:
    data, log = tmp_path / "old" / "data", tmp_path / "old" / "log-dir"
    small = {"snapCount": str(writes // 15), "preAllocSize": "64", "dataLogDir": str(log)}
    small |= {"snapshot.compression.method": packing} if packing else {}
    old = KINDS[kind](SETTINGS | small, folder=tmp_path / "old")
    with started(old):
        wire.Client(old.port).close()
        assert_fails(run_zkd("import", data, log, "--data", tmp_path / "early"), "server_running")
        session, last_seen = kill_under_load([old], writes)

    line = {"server.1": f"127.0.0.1:{free_port()}:{free_port()}", "frontends": "1"}
    zkd = Server(SETTINGS | line, folder=tmp_path / "zkd")
    (data / "myid").write_text("1\n")
    before = contents(data, log)
    done = report(run_zkd, "import", data, log, "-s", zkd.config)
    assert contents(data, log) == before
    assert int(done["zxid"], 16) >= last_seen
    assert done["snapshot_zxid"] != "0x0"
    assert done["digest_equal"]

    # Every earlier snapshot was written under load, too, and has to lead to the same tree.
    fewer = shutil.copytree(data, tmp_path / "fewer")
    snapshots = sorted(fewer.glob("*/snapshot.*"), key=lambda p: int(p.name.split(".")[1], 16))
    for number, snapshot in enumerate(snapshots[:0:-1][: None if writes > 2000 else 3]):
        snapshot.write_bytes(snapshot.read_bytes()[:-30])
        other = tmp_path / f"other-{number}"
        assert report(run_zkd, "import", fewer, log, "--data", other)["zxid"] == done["zxid"]
        assert run_zkd("snapshot", "compare", other, zkd.config)[0] == 0
        assert run_zkd("check", "--data", other)[0] == 0

    # Apache ZooKeeper can fail to load a snapshot that it wrote while ACLs changed
    # (ZOOKEEPER-4846), so it replays its whole log.
    for snapshot in snapshots[1:]:
        (data / snapshot.relative_to(fewer)).unlink()
    new = KINDS[kind](SETTINGS | {"dataLogDir": str(tmp_path / "new-log")}, folder=tmp_path / "new")
    with started(old, zkd):
        wanted = tree_with_session(old, session)
        assert differences(wanted, tree_with_session(zkd, session)) == []
        folders = (new.data_dir, tmp_path / "new-log")
        exported = report(run_zkd, "export", *folders, "-s", zkd.config)
    assert exported["properties"] == {"zookeeper.extendedTypesEnabled": "true"}
    assert exported["nodes"] == done["nodes"] == len(wanted)
    with started(new):
        assert differences(wanted, tree_with_session(new, session)) == []
    print(f"{kind} {packing}: {len(snapshots)} snapshots, {done}")


@pytest.mark.suite("compatibility")
@pytest.mark.parametrize("kind", ["apache", "apache39"])
def test_an_ensemble_there_and_back(kind: str, run_zkd: RunZkd, tmp_path: Path) -> None:
    """Three members with two epochs behind them, each moved by its own files."""
    lines = {f"server.{n}": f"127.0.0.1:{free_port()}:{free_port()}" for n in (1, 2, 3)}
    settings = SETTINGS | lines | {"initLimit": "40", "syncLimit": "20", "preAllocSize": "64"}
    old = [
        KINDS[kind](settings | {"snapCount": "500"}, folder=tmp_path / f"old-{n}")
        for n in (1, 2, 3)
    ]
    zkd = [Server(settings | {"frontends": "1"}, folder=tmp_path / f"zkd-{n}") for n in (1, 2, 3)]
    new = [KINDS[kind](settings, folder=tmp_path / f"new-{n}") for n in (1, 2, 3)]
    for number, server in enumerate(old, 1):
        (server.data_dir / "myid").write_text(f"{number}\n")
    with started(*old):
        furnish(old[0].address, "/first-epoch")
    with started(*old):
        session, _ = kill_under_load(old, 5000)
    for number, (source, target) in enumerate(zip(old, zkd, strict=True), 1):
        done = report(run_zkd, "import", source.folder / "data", "-s", target.config)
        assert (done["myid"], done["digest_equal"]) == (number, True)
        assert done["current_epoch"] >= 2
    # A member that has not started has its snapshot's tree, and the rest in its log.
    alone = KINDS[kind](SETTINGS, folder=tmp_path / "alone")
    exported = report(run_zkd, "export", alone.folder / "data", "-s", zkd[2].config)
    assert (exported["zxid"], exported["transactions"]) == (done["zxid"], done["transactions"])
    with started(alone):
        assert len(tree_with_session(alone, session)) == done["nodes"]
    with started(*zkd):
        with wire.Client(zkd[0].port) as client:
            client.ask(wire.CREATE, wire.create("/by-zkd", b"", wire.OPEN, 0))
        wanted = tree_with_session(zkd[0], session)
        assert all(differences(wanted, read_tree(server.address)) == [] for server in zkd)
    assert {"/first-epoch/ttl", "/held", "/by-zkd"} <= wanted.keys()
    for source, target in zip(zkd, new, strict=True):
        exported = report(run_zkd, "export", target.folder / "data", "-s", source.config)
        assert exported["current_epoch"] > done["current_epoch"]
    with started(*new):
        for server in new:
            assert differences(wanted, tree_with_session(server, session)) == []
