"""Every copy of a subtree continues the sequential names of its source, or says that it cannot."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import ModuleType

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl

from tests.harness.admin import ON, Api, port_of
from tests.harness.errors import assert_facts, assert_fails
from tests.integration.conftest import RunZkd
from zkd.ops.client.subtree import counters, exporting, importing, lines
from zkd.ops.client.target import Target
from zkd.ops.local import rewriting
from zkd.testing import Server, server
from zkd.tree import rewrite

USED = 600
"""More steps than one multi holds."""


@pytest.fixture(scope="module", name="running")
def _running() -> Iterator[Server]:
    with server({**ON, "console.write": "true", "flush.interval": 100}, frontends=1) as one:
        yield one


@pytest.fixture(scope="module", name="client")
def _client(running: Server) -> KazooClient:
    """/table has a log whose first entries are deleted, and a parent with no child left."""
    client = running.client(timeout=60)
    for path in ("/table/log", "/table/blocks", "/table/plain/backup-1798000000"):
        client.create(path, makepath=True)
    multi = client.transaction()
    for number in range(USED):
        multi.create("/table/blocks/block-", sequence=True)
        multi.delete(f"/table/blocks/block-{number:010}")
    for number in range(30):
        multi.create("/table/log/log-", sequence=True)
        if number < 20:
            multi.delete(f"/table/log/log-{number:010}")
    multi.commit()
    return client


def next_numbers(client: KazooClient, top: str) -> list[int]:
    parents = (f"{top}/{name}" for name in ("log", "blocks", "plain"))
    return [int(client.create(f"{parent}/n-", sequence=True)[-10:]) for parent in parents]


def exported(run_zkd: RunZkd, source: object, path: str, file: Path) -> Path:
    assert run_zkd("subtree", "export", path, source, "--output", file)[0] == 0
    return file


@pytest.mark.parametrize("tool", ["cp", "import", "files", "console"])
def test_a_copy_continues_the_sequences(
    running: Server, client: KazooClient, run_zkd: RunZkd, tmp_path: Path, tool: str
) -> None:
    top = f"/by-{tool}"
    if tool == "cp":
        assert run_zkd("cp", "-R", "/table", top, running.hosts)[0] == 0
    elif tool == "console":
        api = Api(port_of(running)).user("digest ops:secret")
        assert api.send("POST", "/subtree/copy", {"to": top}, path="/table").status == 201
    else:
        source = running.data_dir if tool == "files" else running.hosts
        file = exported(run_zkd, source, "/table", tmp_path / "table")
        command = "subtree", "import", file, running.hosts, "--into", top
        assert f"counter of {top}/blocks\n" in run_zkd(*command, "--plan")[1]
        reports = [json.loads(run_zkd(*command, "--json")[1]) for _ in range(2)]
        assert [one["counters_advanced"] for one in reports] == [2, 0]
    assert client.get_children(f"{top}/blocks") == []
    assert next_numbers(client, top) == [30, USED, 1]


def test_names_bound_the_counters_of_an_earlier_export(
    running: Server,
    client: KazooClient,
    run_zkd: RunZkd,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    file = exported(run_zkd, running.hosts, "/table", tmp_path / "table")
    *kept, last = file.read_text().splitlines()
    file.write_text("\n".join([*kept, json.dumps({"znodes": json.loads(last)["znodes"]})]))
    status, text = run_zkd("subtree", "import", file, running.hosts, "--into", "/old")
    assert (status, "counters" in text) == (0, True)
    assert next_numbers(client, "/old") == [30, 0, 1]

    monkeypatch.setattr(counters, "STEPS_MAX", 5)
    for mode, number in (("auto", 10), ("keep", 30)):
        options = "--into", (top := f"/old-{mode}"), "--counters", mode
        status, text = run_zkd("subtree", "import", file, running.hosts, *options)
        assert (status, f"{top}/log" in text) == (0, mode == "auto")
        assert next_numbers(client, top) == [number, 0, 1]


@pytest.mark.parametrize("tool", ["cp", "import", "console", "etcd", "consul"])
def test_no_counter_ends_below_a_name(
    running: Server, client: KazooClient, run_zkd: RunZkd, tmp_path: Path, tool: str
) -> None:
    """The source's counter is too low. The parent of the copy sees only one create."""
    source, name, file = f"/low-{tool}", "log-0000000040", tmp_path / "file"
    client.create(f"{source}/{name}", makepath=True)
    parent = client.create(f"/parent-{tool}")
    top = f"{parent}/job-0000000007"
    if tool == "cp":
        assert run_zkd("cp", "-R", source, top, running.hosts)[0] == 0
    elif tool == "console":
        api = Api(port_of(running)).user("digest ops:secret")
        assert api.send("POST", "/subtree/copy", {"to": top}, path=source).status == 201
    else:
        if tool == "import":
            exported(run_zkd, running.hosts, source, file)
        elif tool == "etcd":
            key = base64.b64encode(name.encode()).decode()
            file.write_text(json.dumps({"kvs": [{"key": key}]}))
        else:
            file.write_text(json.dumps([{"key": name}]))
        form = "--input-format", "zkd" if tool == "import" else tool
        assert run_zkd("subtree", "import", file, running.hosts, "--into", top, *form)[0] == 0
    assert client.create(f"{top}/log-", sequence=True) == f"{top}/log-0000000041"
    assert client.exists(parent).cversion == 1


def test_a_copy_needs_only_create_on_its_parent(
    running: Server, client: KazooClient, run_zkd: RunZkd
) -> None:
    client.create("/inbox", acl=[make_acl("world", "anyone", read=True, create=True)])
    api, body = Api(port_of(running)).user("digest ops:secret"), {"to": "/inbox/n-0000000500"}
    assert api.send("POST", "/subtree/copy", body, path="/table/plain").status == 201
    assert run_zkd("cp", "-R", "/table/plain", "/inbox/n-0000000600", running.hosts)[0] == 0
    assert client.exists("/inbox").cversion == 2


@pytest.mark.parametrize("mode", ["auto", "keep"])
def test_names_alone_only_cause_a_warning(
    running: Server, client: KazooClient, run_zkd: RunZkd, tmp_path: Path, mode: str
) -> None:
    source = f"/named-{mode}"
    for path in ("log/log-0000000040", "blocks/0123456789", "plain/0000000007"):
        client.create(f"{source}/{path}", makepath=True)
    client.delete(client.create(f"{source}/blocks/gone"))
    client.set_acls(f"{source}/plain", [make_acl("world", "anyone", read=True, create=True)])
    file = exported(run_zkd, running.hosts, source, tmp_path / "file")
    for top, command in (
        (f"{source}-1", ("cp", "-R", source)),
        (f"{source}-2", ("subtree", "import", file, "--into")),
    ):
        status, text = run_zkd(*command, top, running.hosts, "--counters", mode)
        assert (status, f"{top}/log" in text) == (0, False), text
        assert_facts(text, "warning:", f"{top}/blocks", f"{top}/plain")
        assert next_numbers(client, top) == [41, 2, 1]


@pytest.mark.parametrize(
    ("stated", "ignored"), [(0, []), (10, []), (11, ["/b"]), (100, ["/b", "/a"]), (500, [])]
)
def test_the_costliest_names_are_ignored_first(
    monkeypatch: pytest.MonkeyPatch, stated: int, ignored: list[str]
) -> None:
    monkeypatch.setattr(counters, "STEPS_MAX", 100)
    assert counters.too_costly({"/a": stated}, {"/a": stated + 30, "/b": 60}) == ignored


def test_a_container_whose_ephemerals_become_persistent_gets_its_counter() -> None:
    tally = counters.CounterTally()
    tally.note(lines.SubtreeZnode("", None, (), lines.CONTAINER))
    tally.note(lines.SubtreeZnode("lock-0000000009", None, (), lines.EPHEMERAL))
    assert tally.wanted("/locks") == {}
    assert tally.wanted("/locks", ephemerals=True) == {"/locks": 10}


@pytest.mark.parametrize("tool", [exporting, importing], ids=["export", "cp"])
def test_a_child_that_is_newer_than_its_parents_stat_is_counted(
    running: Server,
    client: KazooClient,
    run_zkd: RunZkd,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    tool: ModuleType,
) -> None:
    top = client.create("/busy-", sequence=True)
    client.delete(client.create(f"{top}/n-", sequence=True))
    client.create(f"{top}/n-", sequence=True)
    subtree = tool.subtree

    def racing(*arguments: object) -> Iterator[object]:
        for found in subtree(*arguments):
            yield found
            if found.path == top:
                client.create(f"{top}/n-", sequence=True)

    monkeypatch.setattr(tool, "subtree", racing)
    if tool is exporting:
        file = exported(run_zkd, running.hosts, top, tmp_path / "busy")
        assert json.loads(file.read_text().splitlines()[-1]) == {"znodes": 3, "counters": {"": 3}}
    else:
        assert run_zkd("cp", "-R", top, "/copy", running.hosts, "--counters", "keep")[0] == 0
        # The source has got one child during the check, and one during the copy.
        assert client.create("/copy/", sequence=True) == "/copy/0000000004"


def test_skipped_ephemerals_count_and_an_empty_container_stays_unused() -> None:
    """A server removes a container that is empty and was used."""
    tally = counters.CounterTally()
    for path, kind, counter in (
        ("", lines.PERSISTENT, 2),
        ("empty", lines.CONTAINER, 5),
        ("locks", lines.PERSISTENT, 1),
        ("locks/lock", lines.EPHEMERAL, 0),
    ):
        tally.note(lines.SubtreeZnode(path, None, (), kind, counter=counter))
    assert tally.needed() == {"locks": 1}


def test_an_import_advances_an_existing_znode_in_short_requests(
    client: KazooClient, running: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    file = exported(run_zkd, running.hosts, "/table/blocks", tmp_path / "blocks")
    with server({"jute.maxbuffer": 4096}, frontends=1) as small:
        other = small.client()
        other.delete(other.create("/blocks/n-", sequence=True, makepath=True))
        command = "subtree", "import", file, small.hosts, "--into", "/blocks", "--max-request", 4096
        assert run_zkd(*command, "--plan")[0] == 0
        assert other.exists("/blocks").cversion == 2
        assert run_zkd(*command)[0] == 0
        assert int(other.create("/blocks/", sequence=True)[-10:]) == USED


@pytest.mark.parametrize("stated", [[], {"": -1}, {"": 1 << 32}, {"": "5"}, {"": True}])
def test_malformed_counters_are_refused(
    running: Server, client: KazooClient, run_zkd: RunZkd, tmp_path: Path, stated: object
) -> None:
    file = exported(run_zkd, running.hosts, "/table/blocks", tmp_path / "blocks")
    kept = file.read_text().splitlines()[:-1]
    file.write_text("\n".join([*kept, json.dumps({"znodes": 1, "counters": stated})]))
    assert_fails(
        run_zkd("subtree", "import", file, running.hosts, "--into", "/malformed"),
        "invalid_line",
        "counters",
    )
    assert client.exists("/malformed") is None


def test_a_huge_counter_is_refused_before_any_write(
    running: Server,
    client: KazooClient,
    run_zkd: RunZkd,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def advance(client: object, wanted: dict[str, int], *more: object) -> dict[str, object]:
        assert not wanted, "these steps would take days"
        return {}

    monkeypatch.setattr(counters, "advance", advance)
    client.create("/huge/locks", makepath=True)
    with closing(rewriting.RestoreSession(Target(data=running.data_dir).sockets)) as session:
        rewriting.write(session, [rewrite.set_counter("/huge/locks", 2_000_000_000)], 1 << 20)
    file = exported(run_zkd, running.hosts, "/huge", tmp_path / "huge")
    for top, command in (
        ("/huge-1", ("cp", "-R", "/huge", "/huge-1", running.hosts)),
        ("/huge-2", ("subtree", "import", file, running.hosts, "--into", "/huge-2")),
    ):
        status, text = run_zkd(*command)
        assert (status, client.exists(top)) == (2, None)
        assert_facts(text, "2,000,000,000", "--counters")
        assert "/locks" in text
        assert run_zkd(*command, "--counters", "reset")[0] == 0
        assert client.exists(f"{top}/locks").cversion == 0
    api = Api(port_of(running)).user("digest ops:secret")
    assert api.send("POST", "/subtree/copy", {"to": "/huge-3"}, path="/huge").status == 201
    assert client.create("/huge-3/locks/", sequence=True) == "/huge-3/locks/2000000000"

    with closing(rewriting.RestoreSession(Target(data=running.data_dir).sockets)) as session:
        rewriting.write(session, [rewrite.set_counter("/huge/locks", -2_000_000_000)], 1 << 20)
    assert api.send("POST", "/subtree/copy", {"to": "/wrapped"}, path="/huge").status == 201
    assert client.create("/wrapped/locks/", sequence=True) == "/wrapped/locks/-2000000000"


def test_keep_has_no_limit(
    running: Server, client: KazooClient, run_zkd: RunZkd, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(counters, "STEPS_MAX", USED)
    command = "cp", "-R", "/table", "/kept", running.hosts
    assert run_zkd(*command)[0] == 2
    assert run_zkd(*command, "--counters", "keep")[0] == 0
    assert next_numbers(client, "/kept") == [30, USED, 1]


def test_a_counter_that_an_acl_protects_is_named(
    running: Server, client: KazooClient, run_zkd: RunZkd, tmp_path: Path
) -> None:
    for name in ("closed", "open"):
        client.delete(client.create(f"/acls/{name}/n-", sequence=True, makepath=True))
    client.set_acls("/acls/closed", [make_acl("world", "anyone", read=True, create=True)])
    file = exported(run_zkd, running.hosts, "/acls", tmp_path / "acls")
    for top, command in (
        ("/acls-1", ("cp", "-R", "/acls", "/acls-1", running.hosts)),
        ("/acls-2", ("subtree", "import", file, running.hosts, "--into", "/acls-2")),
    ):
        status, text = run_zkd(*command)
        assert (status, f"{top}/closed" in text) == (1, True), text
        assert client.get_children(f"{top}/closed") == []
        assert client.create(f"{top}/open/", sequence=True).endswith("1")
