"""Snapshots in Apache ZooKeeper's format: it starts with those of zkd, and zkd with its own."""

from __future__ import annotations

import gzip
import json
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from kazoo.security import make_digest_acl, make_digest_acl_credential

from tests.harness import apache
from tests.harness.admin import ON, OPERATED, Answer, ask_all, port_of
from tests.harness.commands import zkd_process
from tests.harness.errors import codes_in
from tests.harness.trees import differences, furnish, read_tree
from tests.harness.waiting import until
from zkd.plugins.formats import ApacheFormat
from zkd.testing import server
from zkd.testing.throwaway import Server

TYPES = {"extendedTypesEnabled": "true"}
ROOT = "digest root:secret"
RESTORE = "/commands/restore"


def zkd(*arguments: object) -> dict[str, object]:
    """A command of zkd's; what it prints with --json."""
    done = zkd_process(*arguments, "--json")
    found: dict[str, object] = json.loads(done.stdout)
    return found


def place(folder: Path, name: str) -> Path:
    """Where an Apache ZooKeeper that runs on `folder` looks for a snapshot of this name."""
    (folder / "data" / "version-2").mkdir(parents=True)
    return folder / "data" / "version-2" / name


@pytest.mark.suite("compatibility")
@pytest.mark.needs("apache")
@pytest.mark.parametrize("method", ["", "gz", "snappy"])
def test_apache_zookeeper_starts_with_a_snapshot_of_zkd(tmp_path: Path, method: str) -> None:
    with server(TYPES) as one:
        furnish((one.host, one.port), "/furnished")
        mine = read_tree((one.host, one.port))
        options = ["--data", one.data_dir, "--set", f"snapshot.compression.method={method}"]
        taken = zkd("snapshot", "--format", "apache", *options)
        path = Path(str(taken["path"]))
        assert path.name == f"snapshot.{str(taken['zxid'])[2:]}" + (f".{method}" if method else "")
        place(tmp_path, path.name).write_bytes(path.read_bytes())
    with apache.start(tmp_path) as other:
        assert differences(mine, read_tree((other.host, other.port))) == []


@pytest.mark.needs("apache")
def test_zkd_starts_with_a_snapshot_of_apache_zookeeper(tmp_path: Path) -> None:
    with apache.start(tmp_path) as other:
        furnish((other.host, other.port), "/furnished")
        its = read_tree((other.host, other.port))
    with apache.start(tmp_path):  # it writes a snapshot when it starts
        pass
    newest = max(
        (tmp_path / "data" / "version-2").glob("snapshot.*"),
        key=lambda path: int(path.suffix[1:], 16),
    )
    with server(TYPES) as one:
        one.stop()
        restored = zkd("restore", newest, "--data", one.data_dir, "--replace")
        assert restored["zxid"] == f"0x{newest.suffix[1:]}"
        one.start()
        assert differences(its, read_tree((one.host, one.port))) == []


@pytest.mark.suite("compatibility")
@pytest.mark.needs("apache")
def test_what_apache_zookeeper_has_logged_since_its_snapshot_comes_along(tmp_path: Path) -> None:
    """It writes none when it stops: of a server's first run there is only snapshot.0."""
    with apache.start(tmp_path) as other:
        furnish((other.host, other.port), "/furnished")
        its = read_tree((other.host, other.port))
    with server(TYPES) as one:
        one.stop()
        snapshot = tmp_path / "data" / "version-2" / "snapshot.0"
        restored = zkd("restore", snapshot, "--data", one.data_dir, "--replace")
        assert int(str(restored["replayed"])) > 70
        assert restored["nodes"] == len(its) + 1  # zk_znode_count counts the root twice
        one.start()
        assert differences(its, read_tree((one.host, one.port))) == []


def test_a_snapshot_by_http_is_sent_as_it_was_written(tmp_path: Path) -> None:
    """Allowed to nobody but who has all permissions on the root; not too often."""
    role = {"role.backup": f"digest:{make_digest_acl_credential('root', 'secret')}"}
    with server(ON | TYPES | role | {"admin.rateLimiterIntervalInMS": 3_000_000}) as one:
        port = port_of(one)
        path = "/commands/snapshot"
        furnish((one.host, one.port), "/furnished")
        client = one.client()
        client.add_auth("digest", "root:secret")
        client.set_acls("/", [make_digest_acl("root", "secret", all=True)])
        assert ask_all(port, path).status == 401
        assert ask_all(port, path, authorization="digest root:wrong").status == 403
        with ThreadPoolExecutor(2) as threads:
            asked = [threads.submit(ask_all, port, path, authorization=ROOT) for _ in range(2)]
        answer, soon = sorted((one.result() for one in asked), key=lambda one: one.status)
        assert answer.status == 200
        assert answer.headers["content-type"] == "application/octet-stream"
        assert int(answer.headers["snapshot_size"]) == len(answer.body)
        assert soon.status == 429
        assert 1 <= int(soon.headers["retry-after"]) <= 3
        sent = tmp_path / f"snapshot.{answer.headers['last_zxid'][2:]}"
        sent.write_bytes(answer.body)
        kept = one.data_dir / "snapshots" / sent.name
        assert kept.read_bytes() == answer.body
        until(lambda: ask_all(port, f"{path}?streaming=false", authorization=ROOT).status == 200)
        source = ApacheFormat().read(sent)
        paths = {node.path for node in source.nodes()}
        assert "/furnished/many/n-0000000002" in paths
        assert ApacheFormat().verify(sent) == int(answer.headers["last_zxid"], 16)
        last = ask_all(port, "/commands/last_snapshot").json
        assert last["zxid"] == answer.headers["last_zxid"][2:]
        assert ask_all(port, "/commands/monitor").json["snapshot_rate_limited_count"] >= 1


def test_a_snapshot_takes_the_trees_place_by_http(tmp_path: Path) -> None:
    """What cannot be read stops nothing; clients reconnect to the old state; observers are told."""
    path = "/commands/restore"
    settings = {"admin.rateLimiterIntervalInMS": 0, "metrics.exporters": "none"}
    with server(OPERATED | TYPES | settings) as one:
        port = port_of(one)
        furnish((one.host, one.port), "/furnished")
        before = read_tree((one.host, one.port))
        taken = ask_all(port, "/commands/snapshot", authorization="ip")
        with_client = one.client()
        with_client.create("/later")
        with_client.stop()

        def restore(body: bytes) -> Answer:
            return ask_all(port, path, method="POST", authorization="ip", body=body)

        assert ask_all(port, path, method="POST", body=taken.body).status == 401
        assert restore(b"").status == 400
        pids = one.pids()
        broken = restore(taken.body[:-40] + bytes(40))
        assert broken.status == 500
        assert "checksum" in broken.json["error"]
        assert one.pids() == pids
        done = restore(taken.body)
        assert (done.status, done.json["error"]) == (200, None)
        assert done.json["last_zxid"] == int(taken.headers["last_zxid"], 16)
        after = read_tree((one.host, one.port))
        assert differences(before, after) == []
        client = one.client()
        assert client.create("/goes-on") == "/goes-on"
        assert one.pids()["admin"] == pids["admin"]
        assert not list(one.data_dir.glob("restore-*"))
        assert ask_all(port, "/readyz").status == 200
        monitor = ask_all(port, "/commands/monitor").json
        assert monitor["restore_error_count"] == 1
        until(lambda: "history was replaced" in one.log.read_text())


def test_how_soon_the_next_snapshot_and_the_next_restore_may_come() -> None:
    """By default after 0.3 s and after 5 minutes; a restore that has failed does not count."""
    with server(ON | {"metrics.exporters": "none"}) as one:
        port = port_of(one)

        def restore(body: bytes) -> Answer:
            return ask_all(port, RESTORE, method="POST", authorization="ip", body=body)

        taken = ask_all(port, "/commands/snapshot", authorization="ip")
        began = time.monotonic()
        until(lambda: ask_all(port, "/commands/snapshot", authorization="ip").status == 200)
        assert time.monotonic() - began < 10
        assert restore(b"no snapshot").status == 400
        assert restore(taken.body[:-40] + bytes(40)).status == 500
        assert restore(taken.body).status == 200
        soon = restore(taken.body)
        assert soon.status == 429
        assert 200 < int(soon.headers["retry-after"]) <= 300


def test_a_body_that_is_no_snapshot_is_refused_at_once() -> None:
    """The answer names what was sent, as JSON, and comes before a large body has been sent."""
    with server(ON | {"admin.rateLimiterIntervalInMS": 0, "metrics.exporters": "none"}) as one:
        port = port_of(one)
        client = one.client()
        client.create("/a", b"a" * 100_000)
        whole = ask_all(port, "/commands/snapshot", authorization="ip").body
        for body, (code, fact) in {
            b"<html>502 Bad Gateway</html>": ("no_snapshot", "HTML"),
            b"no" * 200_000: ("no_snapshot", "nonono"),
            gzip.compress(whole)[:-100]: ("truncated", "snapshot"),
            whole[:-1000]: ("truncated", "snapshot"),
        }.items():
            refused = ask_all(port, RESTORE, method="POST", authorization="ip", body=body)
            assert refused.status == 400
            assert refused.json["command"] == "restore"
            assert fact in refused.json["error"]
            until(lambda code=code: codes_in(one.log.read_text())[-1:] == [code])
        with socket.create_connection(("127.0.0.1", port), timeout=10) as large:
            head = "Host: localhost\r\nAuthorization: ip\r\nContent-Length: 9000000000\r\n\r\n"
            large.sendall(f"POST {RESTORE} HTTP/1.1\r\n{head}".encode() + bytes(100_000))
            answer = large.makefile("rb").readline()
            assert answer.startswith(b"HTTP/1.1 400 ")
        until(lambda: not list(one.data_dir.glob("restore-*")))
        assert client.get("/a")[0] == b"a" * 100_000
        assert ask_all(port, "/commands/monitor").json["restore_error_count"] == 5
        log = one.log.read_text()
        assert "Traceback" not in log
        assert log.count("restore.refused") == 5


def test_snapshots_by_http_can_be_switched_off() -> None:
    with server(ON | {"admin.snapshot.enabled": "false"}) as one:
        assert ask_all(port_of(one), "/commands/snapshot", authorization="ip").status == 503


def names(one: Server) -> set[str]:
    """Of snapshots that are whole."""
    found = (path.name for path in (one.data_dir / "snapshots").glob("snapshot.*"))
    return {name for name in found if name.removeprefix("snapshot.").isalnum()}


def test_the_server_takes_snapshots_by_a_schedule() -> None:
    settings = {"snapshot.interval": "1s", "snapshot.format": "apache",
                "autopurge.snapRetainCount": 3}  # fmt: skip
    with server(settings) as one:
        client = one.client()
        client.create("/a")
        until(lambda: names(one))
        zxid = client.create("/b", include_data=True)[1].czxid
        until(lambda: f"snapshot.{zxid:x}" in names(one))
        until(lambda: "snapshot.taken" in one.log.read_text())
        newest = one.data_dir / "snapshots" / f"snapshot.{zxid:x}"
        assert {node.path for node in ApacheFormat().read(newest).nodes()} >= {"/a", "/b"}
