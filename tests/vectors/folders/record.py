"""Record what a release stores, with what its clients saw, in `VERSION.tar.xz` beside this file.

    python -m tests.vectors.folders.record VERSION COMMIT

It needs root, because namespaces give the files a neutral host name and neutral paths. The archive
has the directories of the servers, and `seen.json`. Nothing in that file comes from a reader of
stored data: a *point* is what the release answered after one transaction, and who had sent it.

stopped    a standalone server whose second timeline began with a restore
killed     the same server after more writes, which are only in its log
member-N   three killed members after a reconfiguration. The second timeline of member 1 began with
           the leader's snapshot
"""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
import sys
import tarfile
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from tests.harness import wire
from tests.harness.releases import FOLDERS, LARGE, OMITTED, SPECIALS, has, plain, unpack_sources
from tests.harness.servers import Server, free_port
from tests.harness.trees import CONFIG, READER, READER_ID, Reader
from tests.harness.waiting import until
from tests.harness.words import four_letters

HOME = Path("/srv")
HOST_NAME = "zk.example.org"
SOURCES = HOME / "sources"
ENVIRONMENT = {"PYTHONPATH": f"{SOURCES}:{SOURCES}/plugins"}
TIMEOUT_MS = 600_000
"""No session expires during a recording or a test."""
SETTINGS = {
    "extendedTypesEnabled": "true",
    "frontends": 1,
    "maxSessionTimeout": TIMEOUT_MS,
    "reserve.bytes": 0,
    "znode.container.checkIntervalMs": 200,
}
SETTLED_S = 3
"""By then, a server has written its history, and has copied the other members' callers."""
LOCKED = ((31, "digest", READER_ID), (1, "ip", "127.0.0.0/8"))
CONTAINER, TTL = 4, 5  # flags of create


class Session(Reader):
    """A client of one server, and the author that a history has to name for it."""

    def __init__(self, server: Server, sid: int = 0, *, logs_in: bool = False) -> None:
        super().__init__(server.port, 60.0, timeout_ms=TIMEOUT_MS)
        if logs_in:
            self.ask(wire.AUTH, wire.auth(*READER))
        self.author = {
            "session": hex(self.session.session),
            "address": "{}:{}".format(*self.socket.getsockname()),
            "identity": "digest:reader" if logs_in else "",
            "server": sid,
        }


class Recording:
    """What the clients of one server see."""

    def __init__(self, version: str, server: Server, sid: int = 0) -> None:
        self.version, self.server, self.sid = version, server, sid
        self.points: list[dict[str, Any]] = []
        self.tree: dict[str, Any] = {}
        self.sessions: dict[int, str] = {}
        self.timelines: list[str] = []
        self.timeline = 0
        self.marks: dict[str, Any] = {"backups": []}

    # -- clients ---------------------------------------------------------------------------------

    def begin(self, other: Server | None = None, sid: int = 0) -> None:
        """Open two sessions. `own` has a login, and reads the tree after each transaction."""
        self.own = Session(self.server, self.sid, logs_in=True)
        self.opened(self.own)
        self.other = Session(other or self.server, sid)
        self.opened(self.other)

    def opened(self, client: Session) -> None:
        self.sessions[client.session.session] = client.session.password.hex()
        self.look(client)

    def end(self) -> None:
        """Close both sessions. Only `other` has ephemerals."""
        self.other.close()
        del self.sessions[self.other.session.session]
        self.look(self.other, "session closed")
        self.own.begin(wire.CLOSE_SESSION)
        del self.sessions[self.own.session.session]
        self.note(self.own.next().zxid, self.tree, self.own)
        self.own.drop()

    def write(self, client: Session, op: int, body: bytes) -> None:
        client.ask(op, body)
        self.look(client, "multi" if op == wire.MULTI else None)

    def create(self, path: str, data: bytes | None, flags: int = 0, acl: Any = wire.OPEN) -> None:
        op = wire.CREATE_CONTAINER if flags == CONTAINER else wire.CREATE2
        client = self.other if acl is wire.OPEN else self.own
        self.write(client, op, wire.create(path, data, acl, flags))

    def look(self, client: Session | None, cause: str | None = None) -> None:
        self.own.ask(wire.SYNC, wire.text("/"))
        zxid, tree = self.zxid(), plain(self.own.tree())
        assert zxid == self.zxid(), "the tree has changed while it was read; record again"
        self.note(zxid, tree, client, cause)

    def zxid(self) -> int:
        self.own.begin(wire.EXISTS, wire.watched("/"))
        while (reply := self.own.next()).xid == wire.PING_XID:
            pass
        return reply.zxid

    def note(self, zxid: int, tree: Any, client: Session | None, cause: str | None = None) -> None:
        self.points.append({
            "zxid": zxid,
            "timeline": self.timeline,
            "seen_ms": time.time_ns() // 1_000_000,
            "author": client and client.author,
            "cause": cause,
            "sessions": [[*one, TIMEOUT_MS] for one in self.sessions.items()],
            "tree": tree,
        })  # fmt: skip
        self.tree = tree

    def furnish(self) -> None:
        """Make znodes of every kind, by every kind of transaction."""
        self.create("/app", b"top")
        self.backup()
        self.create("/zookeeper/quota/app", b"")
        self.create("/zookeeper/quota/app/zookeeper_limits", b"count=1000,bytes=-1")
        self.create("/zookeeper/quota/app/zookeeper_stats", b"count=0,bytes=0")
        self.create("/app/null", None)
        self.create("/app/é", b"\0\xff" * 700, acl=LOCKED)
        self.create("/app/queue", b"")
        for data in (b"first", b"second"):
            self.create("/app/queue/n-", data, wire.SEQUENTIAL)
        self.write(self.own, wire.DELETE, wire.versioned("/app/queue/n-0000000001", 0))
        self.write(self.own, wire.SET_ACL, wire.set_acl("/app/null", LOCKED, 0))
        self.create("/app/container", b"c", CONTAINER)
        self.create("/app/gone", b"", wire.EPHEMERAL)
        body = wire.create_ttl("/app/ttl", b"t", wire.OPEN, TTL, SPECIALS["/app/ttl"])
        self.write(self.own, wire.CREATE_TTL, body)
        self.write(self.own, wire.MULTI, wire.multi([
            (wire.CREATE, wire.create("/app/ttl/child", b"never expires", wire.OPEN, 0)),
            (wire.CREATE, wire.create("/app/container/child", b"", wire.OPEN, 0)),
            (wire.SET_DATA, wire.set_data("/app", b"changed", 0)),
        ]))  # fmt: skip
        time.sleep(SETTLED_S)  # release 0.1 copies a member's tree file without its log
        self.zkd("snapshot")
        self.marks["snapshot"] = len(self.points) - 1
        assert self.own.call(wire.DELETE, wire.versioned("/app", 7))[0] == wire.BAD_VERSION
        self.look(self.own)

    def work(self, name: str) -> None:
        self.create(f"/{name}", name.encode(), wire.EPHEMERAL)
        self.write(self.own, wire.SET_DATA, wire.set_data("/app", name.encode(), -1))

    # -- the operator ----------------------------------------------------------------------------

    def zkd(self, command: str, *options: object) -> None:
        words = [sys.executable, "-m", "zkd", command, self.server.config, *map(str, options)]
        subprocess.run(words, cwd=HOME, env=os.environ | ENVIRONMENT, check=True)

    def backup(self) -> None:
        if has(self.version, "history"):
            backup = self.server.folder / "backup"
            backup.mkdir(exist_ok=True)
            time.sleep(SETTLED_S)
            self.zkd("backup", "--to", backup)
            self.timelines += {one.stem for one in backup.glob("????????.json")} - {*self.timelines}
            assert len(self.timelines) == self.timeline + 1
            self.marks["backups"].append(len(self.points) - 1)

    def seen(self) -> dict[str, Any]:
        """Each value is stored once, so that the file is quick to read."""
        values: dict[str | None, int] = {}
        points = [
            point
            | {
                "tree": {
                    path: [values.setdefault(data, len(values)), *rest]
                    for path, (data, *rest) in point["tree"].items()
                }
            }
            for point in self.points
        ]
        return {"points": points, "values": [*values], "timelines": [*self.timelines], **self.marks}


def start(servers: Iterable[Server]) -> None:
    for server in servers:
        server.spawn(ENVIRONMENT)
    for server in servers:
        until(lambda server=server: "Mode:" in four_letters(server.port, "srvr"), 120)


def standalone(version: str) -> dict[str, Any]:
    server = Server(SETTINGS, folder=HOME / "killed")
    one = Recording(version, server)
    start([server])
    one.begin()
    one.furnish()
    body = wire.create_ttl("/brief", b"", wire.OPEN, TTL, SPECIALS["/brief"])
    one.write(one.own, wire.CREATE_TTL, body)
    until(lambda: one.own.call(wire.EXISTS, wire.watched("/brief"))[0] == wire.NO_NODE)
    one.look(None, "container or TTL")
    one.create(LARGE, bytes(range(256)) * 2400)  # a value file, and indexes in the archives
    one.end()
    restored = one.points[-1]
    one.begin()
    for name in ("lost", "undone", "forgotten"):  # longer than the second timeline
        one.work(name)
    one.backup()
    if has(version, "history"):
        server.stop()
        one.zkd("restore", "--before", hex(restored["zxid"] + 1), "--replace")
        one.marks["restored"] = one.points.index(restored)
        one.sessions, one.timeline = {}, 1
        start([server])
        one.begin()
        one.backup()
    one.work("mine")
    one.backup()
    server.stop()
    shutil.copytree(server.folder, HOME / "stopped", ignore=shutil.ignore_patterns("run"))
    stopped = one.seen()

    server.configure({"flush.interval": "1h"})
    start([server])
    one.begin()
    one.work("unflushed")
    one.write(one.own, wire.SET_DATA, wire.set_data(LARGE, bytes(range(255)) * 800, 0))
    time.sleep(SETTLED_S)
    server.kill()
    return {"stopped": stopped, "killed": one.seen()}


def members(version: str) -> dict[str, Any]:
    ports = {sid: (free_port(), free_port(), free_port()) for sid in (1, 2, 3, 4)}
    lines = {
        f"server.{sid}": f"127.0.0.1:{quorum}:{election}:{role};127.0.0.1:{client}"
        for (sid, (client, quorum, election)), role in zip(
            ports.items(), [*3 * ["participant"], "observer"], strict=True
        )
    }
    joining = f"server.4={lines.pop('server.4')}"
    settings = SETTINGS | lines | {"initLimit": 60, "syncLimit": 30, "skipACL": "yes"}
    settings |= {"reconfigEnabled": "true"}
    settings |= {"history.omit": OMITTED} if has(version, "omit") else {}
    servers = [
        Server(settings, folder=HOME / f"member-{sid}", address=("127.0.0.1", ports[sid][0]))
        for sid in (1, 2, 3)
    ]
    for sid, server in enumerate(servers, 1):
        (server.data_dir / "myid").write_text(f"{sid}\n")
    first = servers[0]
    one = Recording(version, first, 1)
    start(servers)
    one.begin(servers[2], 3)
    one.furnish()
    one.create(OMITTED, b"hunter2")
    one.end()
    one.backup()
    for server in servers:
        server.stop()
    start(servers[1:])  # a second epoch, which member 1 does not lead
    start([first])  # a start puts the log into the history
    time.sleep(SETTLED_S)
    if has(version, "history"):
        first.stop()
        for path in [*first.data_dir.glob("tree-*"), *first.data_dir.glob("transactions.*")]:
            path.unlink()
        one.timeline = 1
        start([first])
    one.begin(servers[2], 3)
    one.backup()
    if has(version, "reconfig"):
        body = wire.text(joining) + 2 * wire.text(None) + wire.long(-1)
        one.own.ask(wire.RECONFIG, body)
        one.look(one.own)
        one.marks["reconfigured"] = len(one.points) - 1
    one.work("mine")
    one.backup()
    one.marks["ports"] = ports
    one.marks["config"] = one.own.ask(wire.GET_DATA, wire.watched(CONFIG)).string()
    identity = first.data_dir / "identity.json"
    one.marks["id"] = json.loads(identity.read_text())["id"] if identity.exists() else None
    time.sleep(SETTLED_S)
    for server in servers:
        server.kill()
    return {"member-1": one.seen()}


def packed(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leave out the servers' output and sockets. SQLite makes its `-shm` files again."""
    return None if entry.name.endswith(("/log", "/run", "-shm")) else entry


def main(version: str, commit: str) -> None:
    target = FOLDERS / f"{version}.tar.xz"
    if target.exists():
        sys.exit(f"{target} exists, and a record is never replaced")
    if os.getpid() != 1:  # no server outlives the namespace's first process
        unshare = ["unshare", "--uts", "--mount-proc", "--pid", "--kill-child"]
        os.execvp("unshare", [*unshare, *sys.orig_argv])
    socket.sethostname(HOST_NAME)
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", HOME], check=True)
    unpack_sources(commit, SOURCES)
    try:
        seen = {"commit": commit, **standalone(version), **members(version)}
    except Exception:
        subprocess.run(["tail", "-n", "15", *HOME.glob("*/log")], check=False)
        raise
    shutil.rmtree(SOURCES)
    (HOME / "seen.json").write_text(json.dumps(seen))
    with tarfile.open(target, "w:xz") as archive:
        for path in sorted(HOME.iterdir()):
            archive.add(path, path.name, filter=packed)


if __name__ == "__main__":
    main(*sys.argv[1:])
