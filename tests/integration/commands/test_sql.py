"""`zkd sql` on a server whose tree is partly in its file and partly only in its log."""

from __future__ import annotations

import csv
import io
import json
import random
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl

from tests.harness import wire
from tests.harness.ensemble import Ensemble
from tests.harness.errors import assert_fails
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd.storage.treefile.reader import TreeReader
from zkd.testing import Server, server

SETTINGS = {"flush.interval": "1h", "extendedTypesEnabled": "true", "maxSessionTimeout": "600000"}
NAMES = ("a", "A", "a-b", "a0", "a_b", "ab", "a%", "é", "a*")
HOSTILE = "\x1b[2J\n\u202e\",'"
COMMAND = (sys.executable, "-m", "zkd", "sql")
Select = Callable[[str], list[dict[str, Any]]]


@dataclass
class Scene:
    server: Server
    client: KazooClient


def change(client: KazooClient, paths: list[str], rng: random.Random) -> None:
    """Create, set and delete below /t."""
    for _ in range(80):
        parent = rng.choice(paths)
        path = f"{parent}/{rng.choice(NAMES)}"
        if path not in paths:
            client.create(path, rng.randbytes(3))
            paths.append(path)
        elif client.get_children(path) or rng.random() < 0.3:
            client.set(path, b"set")
        else:
            client.delete(path)
            paths.remove(path)


@pytest.fixture(scope="module")
def scene() -> Iterator[Scene]:
    rng, paths = random.Random(19), ["/t"]
    with server(SETTINGS) as running:
        client = running.client(timeout=600)
        client.add_auth("digest", "ann:secret")
        for name in NAMES:
            client.create(f"/t/{name}/b", makepath=True)
            paths.append(f"/t/{name}")
        change(client, paths, rng)
        for name in ("kept", "gone"):
            client.create(f"/locks/{name}", ephemeral=True, makepath=True)
        running.stop()  # writes the tree's file; what follows stays in the log
        running.start()
        until(lambda: client.connected)
        client.retry(client.delete, "/locks/gone")
        change(client, paths, rng)
        client.create("/locks/new", ephemeral=True)
        client.create("/text", HOSTILE.encode(), [make_digest_acl("ann", "secret", read=True)])
        client.create("/bytes", b"\xff\0")
        client.create("/null", None)
        with client.transaction() as multi:
            multi.create("/twice", b"1")
            multi.set_data("/twice", b"2")
            multi.set_data("/twice", b"3")
        with wire.Client(running.port) as raw:
            assert raw.call(19, wire.create("/container", b"", wire.OPEN, 4))[0] == 0
            ttl = wire.create("/ttl", b"", wire.OPEN, 5) + (3_600_000).to_bytes(8, "big")
            assert raw.call(21, ttl)[0] == 0
        yield Scene(running, client)


@pytest.fixture
def select(scene: Scene, run_zkd: RunZkd) -> Select:
    def rows(query: str) -> list[dict[str, Any]]:
        status, printed = run_zkd("sql", "--json", scene.server.data_dir, query)
        assert status == 0, printed
        return [json.loads(line) for line in printed.splitlines()]

    return rows


def test_znodes_are_what_a_client_sees(scene: Scene, select: Select) -> None:
    rows = {row["path"]: row for row in select("SELECT *, hex(data) AS hex FROM znodes")}
    waiting = ["/"]
    while waiting:
        path = waiting.pop()
        data, stat = scene.client.get(path)
        waiting += [f"{path.rstrip('/')}/{name}" for name in scene.client.get_children(path)]
        row = rows.pop(path)
        assert bytes.fromhex(row["hex"]) == (data or b"")
        names = "czxid mzxid ctime mtime version cversion aversion ephemeral_owner size"
        shown = [row[name] or 0 for name in [*names.split(), "num_children", "pzxid"]]
        assert [int(one, 16) if isinstance(one, str) else one for one in shown] == list(stat)
        own = Path(path)
        parent = None if path == "/" else str(own.parent)
        assert (row["parent"], row["name"], row["depth"]) == (parent, own.name, len(own.parents))
    assert rows == {}


def test_kinds_and_acls(select: Select) -> None:
    rows = select("SELECT path, kind, ttl_ms FROM znodes WHERE kind <> 'persistent' ORDER BY path")
    assert [tuple(row.values()) for row in rows] == [
        ("/container", "container", None),
        ("/locks/kept", "ephemeral", None),
        ("/locks/new", "ephemeral", None),
        ("/ttl", "ttl", 3_600_000),
    ]
    acl = make_digest_acl("ann", "secret").id.id
    assert select("SELECT acl FROM znodes WHERE path = '/text'") == [{"acl": f"digest:{acl}:r"}]


PATHS = [
    "{path} = '/t/a'", "{path} IN ('/', '/t')", "{path} IN ('', 't', '/t/', '/t', '//')",
    "{path} LIKE '/t/a%'", "{path} LIKE '/t/a/%'", "{path} LIKE '/t/a_b%'", "{path} LIKE '/%'",
    "{path} LIKE '%b'", "{path} LIKE '/t/a!%%' ESCAPE '!'", "{path} GLOB '/t/[aA]/*'",
    "{path} GLOB '/t/é*'", "{path} = '/T/A' COLLATE NOCASE", "{path} = 5",
    "{path} BETWEEN '/t/a' AND '/t/ab'", "{path} = '/t/a' OR {path} GLOB '/t/a*'",
    "{path} = NULL", "{path} = '/twice' OR {path} GLOB '/tw*'",
]  # fmt: skip
PARENTS = [
    "{parent} = '/'", "{parent} = '/t'", "{parent} IN ('', '/t/', '/t/a')", "{parent} LIKE '/t/a%'",
    "{parent} GLOB '/*'", "{parent} = '/t' AND {path} LIKE '/t/a%'",
    "{ephemeral_owner} IN (SELECT id FROM sessions)",
]  # fmt: skip
MOMENTS = [
    "{zxid} BETWEEN 0x20 AND 0x90", "{zxid} = 0x21", "{zxid} > 100.5", "{zxid} < 0", "{zxid} > -9",
    "{time} >= (SELECT time FROM history WHERE zxid = 50)",
    "{time} = (SELECT time FROM history WHERE zxid = 50)",
    "{time} < (SELECT datetime(time, 'subsec') FROM history WHERE zxid = 50)",
    "{time_ms} <= (SELECT time_ms FROM history WHERE zxid = 50)",
    "{time} > '2001-02-30'", "{time} < '2999'",
]  # fmt: skip


@pytest.mark.parametrize(
    ("view", "conditions"), [("znodes", PATHS + PARENTS), ("history", PATHS + MOMENTS)]
)
def test_narrowing_changes_no_result(select: Select, view: str, conditions: list[str]) -> None:
    """SQLite does not pass a condition on `+column` to the view."""
    columns = ("path", "parent", "ephemeral_owner", "zxid", "time", "time_ms")
    empty = []
    for condition in conditions:
        narrowed, whole = (
            sorted(map(str, select(f"SELECT * FROM {view} WHERE {condition.format(**names)}")))
            for names in ({c: c for c in columns}, {c: f"+{c}" for c in columns})
        )
        assert narrowed == whole, condition
        if not whole:
            empty.append(condition)
    assert set(empty) <= {"{path} = NULL", "{path} = 5", "{zxid} < 0"}


@pytest.mark.parametrize(
    "condition",
    [
        "path LIKE '/locks/%'",
        "path GLOB '/locks/*'",
        "parent = '/locks'",
        "path IN ('/locks/kept', '/locks/new')",
        "ephemeral_owner IN (SELECT id FROM sessions)",
    ],
)
def test_only_the_subtree_is_read(
    select: Select, monkeypatch: pytest.MonkeyPatch, condition: str
) -> None:
    read: list[str] = []
    stored = TreeReader.rows

    def recorded(*arguments, **options):
        for row in stored(*arguments, **options):
            read.append(f"{row[0]}/{row[1]}")
            yield row

    monkeypatch.setattr(TreeReader, "rows", recorded)
    rows = select(f"SELECT name FROM znodes WHERE {condition}")
    assert rows == [{"name": "kept"}, {"name": "new"}]
    assert "/locks/kept" in read
    assert all(path.startswith("/locks/") for path in read), read


def test_sessions_with_their_clients(scene: Scene, select: Select) -> None:
    session = scene.client.client_id[0]
    query = f"SELECT * FROM sessions WHERE id = {session:#x} AND connected > date('now', '-1 day')"
    (row,) = until(lambda: [row for row in select(query) if row["identity"]])
    assert (row["id"], row["timeout_ms"], row["ephemerals"]) == (hex(session), 600_000, 2)
    assert row["address"].startswith("127.0.0.1:")
    assert row["identity"] == "digest:ann"


def test_history_has_each_change(scene: Scene, select: Select) -> None:
    query = "SELECT op, step, cause, version, text, session, identity, zxid FROM history"
    query += " WHERE path = '/twice'"
    until(lambda: select(query)[0]["identity"])
    same = (hex(scene.client.client_id[0]), "digest:ann", hex(scene.client.exists("/twice").czxid))
    assert [tuple(row.values()) for row in select(query)] == [
        ("create", 1, "multi", 0, "1", *same),
        ("setData", 2, "multi", 1, "2", *same),
        ("setData", 3, "multi", 2, "3", *same),
    ]


def test_data_in_each_form_of_output(scene: Scene, select: Select, run_zkd: RunZkd) -> None:
    query = "SELECT name, data FROM znodes WHERE path IN ('/bytes', '/null', '/text')"
    assert select(query) == [
        {"name": "bytes", "data_base64": "/wA="},
        {"name": "null", "data": None},
        {"name": "text", "data": HOSTILE},
    ]
    assert run_zkd("sql", scene.server.data_dir, query)[1].splitlines() == [
        "name   data",
        "bytes  x'ff00'",
        "null   NULL",
        "text   \\x1b[2J\\n\\u202e\",'",
    ]
    printed = run_zkd("sql", "--csv", scene.server.data_dir, query)[1]
    rows = [["name", "data"], ["bytes", "x'ff00'"], ["null", ""], ["text", HOSTILE]]
    assert list(csv.reader(io.StringIO(printed))) == rows
    assert select("SELECT 1 AS a, 2 AS a, value FROM json_each('[3]')") == [
        {"a": 1, "a:2": 2, "value": 3}
    ]


@pytest.mark.parametrize(
    ("query", "code", "fact"),
    [
        ("DELETE FROM znodes", "read_only", "SELECT"),
        ("CREATE TEMP TABLE t(a)", "read_only", "SELECT"),
        ("ATTACH '{file}' AS other", "read_only", "SELECT"),
        ("VACUUM INTO '{file}'", "read_only", "SELECT"),
        ("PRAGMA query_only = 0", "read_only", "SELECT"),
        ("SELECT load_extension('{file}')", "read_only", "SELECT"),
        ("SELECT 1; SELECT 2", "invalid_query", 2),
        ("/* nothing */", "invalid_query", 0),
        ("SELECT owner FROM znodes", "invalid_query", "no such column: owner"),
        ("SELECT ?", "invalid_query", "binding"),
        ("SELECT CAST(data AS TEXT) FROM znodes WHERE path = '/bytes'", "wrong_encoding", "hex("),
        ("SELECT length(randomblob(100000000))", "too_large", "64 MiB"),
        ("SELECT " + ", ".join(["randomblob(60000000)"] * 5), "too_large", "256 MiB"),
        ("WITH n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT max(i) FROM n", "timeout", 200),
    ],
)
def test_what_is_refused(
    scene: Scene, run_zkd: RunZkd, tmp_path: Path, query: str, code: str, fact: object
) -> None:
    timeout = "--timeout=0.2" if code == "timeout" else "--timeout=0"
    text = query.format(file=tmp_path / "made")
    assert_fails(run_zkd("sql", timeout, scene.server.data_dir, text), code, fact)
    assert list(tmp_path.iterdir()) == []


def test_the_time_limit_ends_a_query_whose_output_is_not_read(scene: Scene) -> None:
    query = "SELECT a.path, zeroblob(100000) FROM znodes a, znodes b"
    command = [*COMMAND, "--timeout=1s", scene.server.data_dir, query]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stderr is not None
        assert b"--timeout (1s)" in process.stderr.readline()
        process.kill()


ONE_STEP = "SELECT hex(zeroblob(10000000)) LIKE '%' || hex(zeroblob(20000)) || '1'"


def test_the_time_limit_and_ctrl_c_end_one_long_step(scene: Scene) -> None:
    timed = [*COMMAND, "--timeout=0.5s", scene.server.data_dir, ONE_STEP]
    warning = " FROM znodes WHERE path = '/' AND size < lower('x')"
    endless = [*COMMAND, "--timeout=0", scene.server.data_dir, ONE_STEP + warning]
    endless = ["env", "--default-signal=INT", *endless]  # a background job inherits it as ignored
    with (
        subprocess.Popen(timed, stderr=subprocess.PIPE) as first,
        subprocess.Popen(endless, stderr=subprocess.PIPE) as second,
    ):
        try:
            assert b"warning" in second.stderr.readline()
            assert b"--timeout (500ms)" in first.communicate(timeout=60)[1]
            second.send_signal(signal.SIGINT)
            assert (first.returncode, second.wait(60)) == (2, 130)
        finally:
            first.kill()
            second.kill()


def test_the_output_has_a_limit_of_memory(scene: Scene) -> None:
    query = "SELECT " + ", ".join(["zeroblob(60000000)"] * 3)
    command = [*COMMAND, "--json", scene.server.data_dir, query]
    done = subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=False)
    assert_fails((done.returncode, done.stderr.decode()), "too_large", "1024 MiB")


def test_csv_has_no_formulas(scene: Scene, run_zkd: RunZkd) -> None:
    formulas = ['=HYPERLINK("x")', "+a", "-1+2", "@a", "\t=1", " =1"]
    others = ["-5", "+1.5e3", "a=b", "'a", "a;=1"]
    query = "SELECT -7 AS '=name', " + ", ".join(
        "'{}'".format(text.replace("'", "''")) for text in formulas + others
    )
    printed = run_zkd("sql", "--csv", scene.server.data_dir, query)[1]
    names, row = csv.reader(io.StringIO(printed))
    assert (names[0], row) == ("'=name", ["-7", *(f"'{text}" for text in formulas), *others])
    assert printed.endswith('"a;=1"\r\n')
    printed = run_zkd("sql", "--csv", "--verbatim", scene.server.data_dir, query)[1]
    assert list(csv.reader(io.StringIO(printed)))[1] == ["-7", *formulas, *others]


@pytest.mark.parametrize(
    ("source", "said"),
    [
        ("znodes WHERE mtime < datetime('now', '-30 days')", "modified"),
        ("znodes WHERE czxid > '0x1'", "'0x1'"),
        ("history WHERE cause = 'TTL'", "container or TTL"),
        ("znodes WHERE modified > 1700000000000", "mtime"),
        ("znodes WHERE data = 'set'", "text"),
        ("znodes WHERE kind != 'Ephemeral'", "persistent, ephemeral"),
        ("history WHERE op = 'setdata'", "setData"),
        ("history WHERE op IN ('create', 'setdata')", "setData"),
        ("history WHERE zxid IN ('0x1', '0x2')", "'0x1'"),
        ("znodes WHERE size > '2' AND modified > datetime('now') AND czxid > 0x1", None),
        ("history WHERE op = 'setdata' COLLATE NOCASE AND time > 2020", None),
        (
            "znodes JOIN history USING (path) WHERE zxid = czxid AND op IN ('create', 'delete')",
            None,
        ),
    ],
)
def test_an_unsuitable_comparison_gets_one_warning(
    scene: Scene, run_zkd: RunZkd, source: str, said: str | None
) -> None:
    status, printed = run_zkd("sql", scene.server.data_dir, f"SELECT count(*) FROM {source}")
    assert (status, printed.count("zkd: warning")) == (0, said is not None), printed
    assert (said or "") in printed


@pytest.mark.parametrize(
    "condition",
    [
        "{0}depth IN (1, 2, NULL)",
        "({0}depth, {0}size) IN (VALUES (2, 3), (2, 0), (3, 3))",
        "{0}kind IN (SELECT 'ttl' UNION SELECT 'ephemeral') AND {0}size != abs(-1)",
        "{0}depth = abs(-1) OR {0}size > abs(2)",
    ],
)
def test_examining_a_comparison_changes_no_result(select: Select, condition: str) -> None:
    query = "SELECT path FROM znodes WHERE {} ORDER BY path"
    found = select(query.format(condition.format("")))
    assert found
    assert found == select(query.format(condition.format("+")))


def test_the_server_is_named_as_for_other_commands(scene: Scene, run_zkd: RunZkd) -> None:
    query, data = "SELECT depth FROM znodes WHERE path = '/'", scene.server.data_dir
    for named in (["--data", data], ["-s", data], [scene.server.hosts]):
        assert run_zkd("sql", *named, "-t", "1m", query) == (0, "depth\n0\n"), named
    assert_fails(run_zkd("sql", "--data", data, data, query), "usage", "SERVER", "--data")


def test_the_query_comes_from_standard_input(scene: Scene, run_zkd: RunZkd) -> None:
    saved = "\ufeff-- the root\r\nSELECT depth FROM znodes\r\nWHERE path = '/';\r\n".encode()
    done = subprocess.run(
        [*COMMAND, scene.server.data_dir], input=saved, capture_output=True, check=True
    )
    assert done.stdout == b"depth\n0\n"
    assert "ephemeral_owner  hex integer" in run_zkd("sql", "--views")[1]


def files(folder: Path) -> dict[Path, tuple[int, int]]:
    return {path: (path.stat().st_size, path.stat().st_mtime_ns) for path in folder.rglob("*")}


def test_a_member_shows_what_it_has_acknowledged_and_stays_untouched(run_zkd: RunZkd) -> None:
    query = "SELECT path, op FROM znodes JOIN history USING (path), sessions WHERE path = '/a'"
    with Ensemble(2, **{"flush.interval": "1h"}) as ensemble:
        folder = ensemble.servers[1].data_dir
        ensemble.client(1).create("/a")
        assert run_zkd("sql", folder, query) == (0, "path  op\n/a    create\n")
        ensemble.servers[1].stop()
        before = files(folder)
        status, printed = run_zkd("sql", folder, query)
        assert status == 0
        assert printed.startswith("path  op\n/a    create\nzkd: ")
        assert re.search(r"zkd: .*0x[0-9a-f]+", printed), "the last zxid that is shown"
        assert files(folder) == before
