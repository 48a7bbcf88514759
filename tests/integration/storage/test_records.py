"""The data of every release opens whole: directories, snapshots, histories and backups.

Each release has written its record in tests/vectors/folders. The expected content is what that
release answered to its clients (record.py there).
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterator
from contextlib import ExitStack, closing
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from tests.harness import wire
from tests.harness.releases import (
    FOLDERS,
    LARGE,
    OMITTED,
    ROOT,
    SPECIALS,
    has,
    nodes_of,
    stored_tree,
    tree_of,
    unpack_record,
)
from tests.harness.servers import Server, free_port
from tests.harness.trees import CONFIG
from tests.harness.waiting import until
from tests.harness.words import four_letters
from zkd import cli
from zkd.ops.archive.replay import write_tree_at
from zkd.ops.archive.store import FolderStore
from zkd.ops.archive.timeline import timelines
from zkd.storage import identity
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.tree.settings import TreeSettings

VERSIONS = sorted(path.name.removesuffix(".tar.xz") for path in FOLDERS.glob("*.tar.xz"))
WITH_HISTORY = [version for version in VERSIONS if has(version, "history")]
UNPUBLISHED = [f"0.{minor}.0" for minor in range(1, 9)]
"""CHANGELOG.md has one section for all of them."""
MZXID, MTIME, VERSION, AVERSION, OWNER = 1, 3, 4, 6, 7  # fields of wire.RAW_STAT
CONTAINER_OWNER, TTL_OWNER = -(1 << 63), -(1 << 56)  # docs/development/storage-formats.md#4-owners
Point = dict[str, Any]


class Record:
    """The unpacked directory of one server: `stopped`, `killed` or `member`."""

    def __init__(self, version: str, name: str, folder: Path, capsys: Any) -> None:
        self.version, self.folder, self._capsys = version, folder, capsys
        self.seen = unpack_record(version, name, folder)
        self.points: list[Point] = self.seen["points"]
        self.last = self.points[-1]
        self.is_member = name == "member"
        home = folder / ("member-1" if self.is_member else name)
        self.data, self.backup = home / "data", home / "backup"

    def zkd(self, *words: object) -> str:
        """The output of a command that must succeed."""
        self._capsys.readouterr()
        status = cli.main([str(word) for word in words])
        printed = self._capsys.readouterr()
        assert status == 0, (words, printed)
        return str(printed.out)

    def assert_stored(self, reader: TreeReader, point: Point) -> None:
        """A tree file has the point's znodes, sessions, and lists of the znodes that can expire."""
        tree = point["tree"]
        assert nodes_of(reader) == tree, hex(point["zxid"])
        sessions = {session: timeout_ms for session, _, timeout_ms in point["sessions"]}
        specials = {
            path: CONTAINER_OWNER if ttl_ms is None else TTL_OWNER + ttl_ms
            for path, ttl_ms in SPECIALS.items()
            if path in tree
        }
        assert reader.sessions() == sessions
        assert dict(reader.specials()) == specials
        for session in sessions:
            assert sorted(reader.ephemerals(session)) == ephemerals(point, session)

    def assert_restored(self, point: Point, source: Path, *options: object) -> None:
        target = self.folder / f"restored-{len(list(self.folder.iterdir()))}"
        self.zkd("restore", source, "--data", target, "--keep-sessions", *options)
        with closing(open_tree(target, target, cache_bytes=1 << 20)) as reader:
            self.assert_stored(reader, point)

    def at(self, point: Point) -> tuple[str, ...]:
        """Release 0.2 has used zxids twice, so the options name the timeline."""
        return "--at", hex(point["zxid"]), "--timeline", self.seen["timelines"][point["timeline"]]

    def backed_up(self) -> list[Point]:
        """The points from the first backup of each timeline to its last one."""
        begin, end, second_begin, second_end = self.seen["backups"]
        return self.points[begin : end + 1] + self.points[second_begin : second_end + 1]

    def assert_history(self, source: Path, points: list[Point], top: str = "/") -> None:
        """`zkd history` lists the changes that have led to these points, and no others."""
        lines = self.zkd("history", top, source, "-R", "--with-data", "--json").splitlines()
        omits = self.is_member and has(self.version, "omit") and source == self.data
        wanted = [one for point in points for one in self._changes(point, omits=omits)]
        wanted = [one for one in wanted if one["path"].startswith(top)]
        listed = [json.loads(line) for line in lines]
        assert [one["zxid"] for one in listed] == [one["zxid"] for one in wanted]
        for found, change in zip(sorted(listed, key=order), sorted(wanted, key=order), strict=True):
            earliest_ms, latest_ms = change.pop("time")
            time_ms = round(datetime.fromisoformat(found["time"]).timestamp() * 1000)
            assert earliest_ms <= time_ms <= latest_ms, found
            assert {key: found.get(key, "missing") for key in change} == change

    def _changes(self, point: Point, *, omits: bool) -> Iterator[dict[str, Any]]:
        """The differences between the trees that clients saw before and after a transaction."""
        number = self.points.index(point)
        if number == 0:  # a session begins
            return
        before = self.points[number - 1]
        if before["timeline"] != point["timeline"] and "restored" in self.seen:
            before = self.points[self.seen["restored"]]
        author = point["author"] or {"session": "0x0", "address": None, "identity": None}
        if author.get("server") == 3 and not has(self.version, "others' callers"):
            author = author | {"address": None, "identity": None, "server": None}
        common = {"zxid": hex(point["zxid"]), "cause": point["cause"], **author}
        common["time"] = before["seen_ms"], point["seen_ms"]
        if number == self.seen.get("reconfigured"):
            yield common | {"path": CONFIG, "operation": "reconfig", "data": self.seen["config"]}
        old, new = before["tree"], point["tree"]
        for path in old.keys() - new.keys():
            yield common | {"path": path, "operation": "delete"}
        for path, (data, stat, _) in new.items():
            if stat[MZXID] == point["zxid"]:
                yield common | {
                    "path": path,
                    "operation": "setData" if path in old else "create",
                    "time": (stat[MTIME], stat[MTIME]),
                    "version": stat[VERSION],
                    **written(path, data, is_omitted=omits and path == OMITTED),
                }
            elif stat[AVERSION] != old[path][1][AVERSION]:
                yield common | {"path": path, "operation": "setAcl", "version": stat[AVERSION]}

    def assert_served(self, server: Server) -> None:
        """Clients find the last tree and their sessions, and counters continue."""
        tree = self.last["tree"]
        assert tree_of(server) == tree
        for session, password, timeout_ms in self.last["sessions"]:
            secret = bytes.fromhex(password)
            client = wire.Client(
                server.port, session=session, password=secret, timeout_ms=timeout_ms
            )
            assert (client.session.session, client.session.timeout_ms) == (session, timeout_ms)
            listed = client.ask(wire.GET_EPHEMERALS, wire.text("/")).strings()
            assert sorted(listed) == ephemerals(self.last, session)
            client.close()
        with wire.Client(server.port) as client:
            body = wire.create("/app/queue/n-", b"", wire.OPEN, wire.SEQUENTIAL)
            made = client.ask(wire.CREATE, body).string()
        assert made == "/app/queue/n-0000000002"
        later = tree_of(server)
        assert later.keys() == {made, *(path for path in tree if not tree[path][1][OWNER])}
        usage = "/zookeeper/quota/app/zookeeper_stats"
        assert counted(later[usage]) == counted(tree[usage]) + 1


def order(change: dict[str, Any]) -> tuple[str, str, str]:
    """A client does not see the order of the changes within a transaction."""
    return change["zxid"], change["session"], change["path"]


def ephemerals(point: Point, session: int) -> list[str]:
    return sorted(path for path, (_, stat, _) in point["tree"].items() if stat[OWNER] == session)


def counted(usage: list[Any]) -> int:
    return int(re.findall(rb"count=(\d+)", bytes.fromhex(usage[0]))[0])


def written(path: str, data: str | None, *, is_omitted: bool) -> dict[str, Any]:
    """The fields of `zkd history --with-data` for a value."""
    if path.endswith("/zookeeper_stats"):  # the server has counted at once
        data = b"count=0,bytes=0".hex()
    if data is None:
        return {"data": None}
    value = bytes.fromhex(data)
    if is_omitted:
        return {"data_bytes": len(value), "omitted": True, "data": "missing"}
    if value.isascii():
        return {"data_bytes": len(value), "data": value.decode()}
    return {"data_bytes": len(value), "data_base64": base64.b64encode(value).decode()}


@pytest.fixture
def record(version: str, name: str, tmp_path: Path, capsys: Any) -> Record:
    return Record(version, name, tmp_path, capsys)


def test_every_release_has_a_record() -> None:
    """The first section of the changelog is the release that is being prepared."""
    sections = re.findall(r"(?m)^## (\S+)", (ROOT / "CHANGELOG.md").read_text())[1:]
    released = UNPUBLISHED + [name for name in sections if name[0].isdigit()]
    assert sorted(set(released) - set(VERSIONS)) == [], "see Releases in CONTRIBUTING.md"


@pytest.mark.parametrize("name", ["stopped", "killed"])
@pytest.mark.parametrize("version", VERSIONS)
def test_a_server_continues_with_the_directory(record: Record) -> None:
    record.zkd("check", "--data", record.data)
    settings = {"dataDir": record.data, "maxSessionTimeout": 600_000, "frontends": 1}
    with Server(settings) as server:
        record.assert_served(server)
        later = tree_of(server)
        assert server.complaints() == []
    record.zkd("check", "--data", record.data)
    if has(record.version, "history"):  # the upgrade keeps it, and the backup continues
        record.assert_restored(record.last, record.data, *record.at(record.last))
        record.assert_history(record.data, record.points, LARGE)
        record.zkd("backup", record.data, "--to", record.backup)
        record.zkd("restore", record.backup, "--data", record.folder / "latest")
        assert stored_tree(record.folder / "latest") == later


@pytest.mark.parametrize("name", ["member"])
@pytest.mark.parametrize("version", VERSIONS)
def test_members_continue_with_their_epoch_id_and_configuration(record: Record) -> None:
    """A quorum starts with the recorded zoo.cfg. Only its directories and ports are replaced."""
    ports = {str(old): str(free_port()) for three in record.seen["ports"].values() for old in three}

    def moved(text: str) -> str:
        text = re.sub(r"(?:(?<=:)|(?<=Port=))\d+\b", lambda port: ports[port[0]], text)
        return text.replace("=/srv/", f"={record.folder}/")

    with ExitStack() as stack:
        servers = []
        for sid in ("1", "2"):
            home = record.folder / f"member-{sid}"
            files = [*home.glob("zoo.cfg*"), *home.glob("data/members.json")]
            texts = {path: moved(path.read_text()) for path in files}
            port = int(ports[str(record.seen["ports"][sid][0])])
            server = Server(folder=home, address=("127.0.0.1", port))
            for path, text in texts.items():
                path.write_text(text)
            servers.append(stack.enter_context(closing(server)))
            server.spawn()
        for server in servers:
            until(lambda one=server: "Mode:" in four_letters(one.port, "srvr"), 60, server.tail)
            assert tree_of(server) == record.last["tree"]
            with wire.Client(server.port) as client:
                client.begin(wire.GET_DATA, wire.watched(CONFIG))
                reply = client.next()
            assert reply.zxid >> 32 > record.last["zxid"] >> 32
            lines, _, version = wire.Body(reply.body).string().partition("version=")
            recorded_lines, _, recorded_version = record.seen["config"].partition("version=")
            assert lines == moved(recorded_lines)
            assert version == recorded_version or not has(record.version, "reconfig")
        record.assert_served(servers[0])
        if record.seen["id"]:
            assert identity.read(record.data).id == record.seen["id"]


@pytest.mark.parametrize("name", ["stopped", "member"])
@pytest.mark.parametrize("version", VERSIONS)
def test_the_snapshot_is_restored(record: Record) -> None:
    (snapshot,) = (record.data / "snapshots").rglob("snapshot.*.zkd")
    record.assert_restored(record.points[record.seen["snapshot"]], snapshot)


@pytest.mark.parametrize("name", ["killed", "member"])
@pytest.mark.parametrize("version", WITH_HISTORY)
def test_the_history_has_every_change_with_its_author(record: Record) -> None:
    record.assert_history(record.data, record.points)
    record.assert_history(record.data, record.points, "/app")
    if not (record.is_member and has(record.version, "omit")):
        point = record.points[record.seen["backups"][1]]  # the end of the first timeline
        record.assert_restored(point, record.data, *record.at(point))


@pytest.mark.parametrize("name", ["stopped", "member"])
@pytest.mark.parametrize("version", WITH_HISTORY)
def test_every_point_of_the_backup_is_restored(record: Record) -> None:
    record.zkd("backup", "verify", record.backup)
    record.assert_restored(record.last, record.backup)
    points = record.backed_up()
    record.assert_history(record.backup, points[1:])
    by_name = {one.name: one for one in timelines(FolderStore(record.backup))}
    for point in points:  # the replay of `zkd restore`, without a new directory for each point
        timeline = by_name[record.seen["timelines"][point["timeline"]]]
        assert any(span.first <= point["zxid"] <= span.last for span in timeline.restorable())
        path = write_tree_at(timeline, point["zxid"], record.folder, TreeSettings())
        with closing(TreeReader(path)) as reader:
            record.assert_stored(reader, point)
        path.unlink()
