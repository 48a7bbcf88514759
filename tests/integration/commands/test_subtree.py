"""`zkd subtree`, `zkd cp` and `zkd du` with a server."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl, make_digest_acl

from tests.harness.errors import assert_error, assert_facts, assert_fails
from tests.integration.conftest import RunZkd
from zkd.base.jute.protocol import Err
from zkd.ops.client.session import Client, ZkError
from zkd.ops.client.subtree.lines import SubtreeZnode
from zkd.ops.client.subtree.writing import BATCH, SubtreeWriter
from zkd.testing import Server
from zkd.testing import server as zkd_server
from zkd.tree import quota


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with zkd_server({"extendedTypesEnabled": True}) as running:
        yield running


@pytest.fixture
def client(server: Server, run_zkd: RunZkd) -> Iterator[KazooClient]:
    """Connected, and with nothing of other tests in the tree."""
    client = server.client()
    client.add_auth("digest", "u:p")
    for name in client.get_children("/"):
        if name != "zookeeper":
            login = ("-s", server.hosts, "-a", "digest:u:p")
            assert run_zkd("shell", *login, "deleteall", f"/{name}")[0] == 0
    yield client
    client.stop()


def paths(client: KazooClient, top: str) -> set[str]:
    below = {f"{top}/{name}" for name in client.get_children(top)}
    return {top}.union(*(paths(client, path) for path in below))


def make_app(client: KazooClient) -> None:
    client.create("/app", b"top", acl=[make_acl("world", "anyone", all=True)])
    client.create("/app/text", "zwölf\n".encode())
    client.create("/app/binary", b"\xff\x00")
    client.create("/app/deep/er/est", b"x", makepath=True)
    client.create("/app/\u202estrange", b"\x1b[31m")
    client.create(
        "/app/closed", acl=[make_digest_acl("u", "p", all=True), make_acl("ip", "10.0.0.1")]
    )


def test_a_subtree_is_exported_and_imported(
    client: KazooClient, server: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    make_app(client)
    client.set_acls("/app/closed", [make_acl("world", "anyone", read=True)])
    client.create("/app/deep/lock", b"me", ephemeral=True)
    file = tmp_path / "app.jsonl"
    assert run_zkd("subtree", "export", "/app", server.hosts, "--output", file) == (
        0,
        f"wrote 9 znodes to {file}\n",
    )
    assert file.stat().st_mode & 0o777 == 0o600
    status, printed = run_zkd("subtree", "export", "/app", server.hosts)
    assert (status, printed.splitlines()[1:]) == (0, file.read_text().splitlines()[1:])
    assert run_zkd("subtree", "export", "/app", server.hosts, "--output", file)[0] == 2

    arguments = ("subtree", "import", file, server.hosts, "--into", "/new")
    status, plan = run_zkd(*arguments, "--plan")
    assert (status, client.exists("/new")) == (0, None)
    assert "create /new/\\u202estrange\n" in plan
    assert "planned: 8 created, 0 changed, 0 deleted, 0 unchanged, 1 ephemerals skipped\n" in plan
    assert "still different: skipped the ephemeral /new/deep/lock" in plan
    assert run_zkd(*arguments)[0] == 0
    assert {path.removeprefix("/new") for path in paths(client, "/new")} == {
        path.removeprefix("/app") for path in paths(client, "/app") - {"/app/deep/lock"}
    }
    for path in paths(client, "/new"):
        old = path.replace("/new", "/app", 1)
        assert client.get(path)[0] == client.get(old)[0]
        assert client.get_acls(path)[0] == client.get_acls(old)[0]
    again = run_zkd(*arguments, "--ephemerals", "persistent")[1]
    assert again == "1 created, 0 changed, 0 deleted, 8 unchanged\n"


def test_replace_and_delete_make_a_subtree_as_it_was(
    client: KazooClient, server: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    make_app(client)
    client.set_acls("/app/closed", [make_acl("world", "anyone", all=True)])
    file = tmp_path / "app.jsonl"
    run_zkd("subtree", "export", "/app", server.hosts, "--output", file)
    before = paths(client, "/app")
    client.set("/app/text", b"new")
    client.set_acls("/app/binary", [make_acl("world", "anyone", read=True, write=True, admin=True)])
    client.delete("/app/deep/er/est")
    client.create("/app/surplus/a/b", makepath=True)
    client.create("/app/members/one", makepath=True, ephemeral=True)

    arguments = ("subtree", "import", file, server.hosts)
    status, printed = run_zkd(*arguments)
    counts, remains = printed.splitlines()
    assert (status, counts) == (0, "1 created, 0 changed, 0 deleted, 7 unchanged")
    assert_facts(remains, "still different", "/app/text", "/app/binary", "--overwrite")
    assert client.get("/app/text")[0] == b"new"
    assert run_zkd(*arguments, "--delete-others")[0] == 2
    status, plan = run_zkd(*arguments, "--overwrite", "--delete-others", "--plan")
    assert (status, set(plan.partition("still different")[0].splitlines())) == (
        0,
        {
            "change the data of /app/text",
            "change the ACL of /app/binary",
            "delete /app/surplus",
            "delete /app/surplus/a",
            "delete /app/surplus/a/b",
            "planned: 0 created, 2 changed, 3 deleted, 6 unchanged",
        },
    )
    assert client.exists("/app/surplus/a/b")
    status, printed = run_zkd(*arguments, "--overwrite", "--delete-others", "--yes", "--json")
    assert (status, json.loads(printed)) == (
        0,
        {
            "path": "/app",
            "plan": False,
            "created": 0,
            "changed": 2,
            "left_alone": 6,
            "deleted": 3,
            "ephemerals_skipped": 0,
            "counters_advanced": 0,
            "kept": [
                {"path": "/app/members/one", "reason": "ephemeral"},
                {"path": "/app/members", "reason": "not_empty"},
            ],
            "skipped": [],
            "unreadable": [],
            "counters_behind": [],
            "exact": False,
        },
    )
    assert paths(client, "/app") == before | {"/app/members", "/app/members/one"}
    assert client.get("/app/text")[0] == "zwölf\n".encode()
    assert client.get_acls("/app/binary")[0] == [make_acl("world", "anyone", all=True)]


def test_a_file_that_cannot_be_written_whole_changes_nothing(
    client: KazooClient, server: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    make_app(client)
    file = tmp_path / "app.jsonl"
    run_zkd("subtree", "export", "/app/deep", server.hosts, "--output", file)
    lines = file.read_text().splitlines()

    def refused(*changed: str, options: tuple[str, ...] = ("--into", "/new")) -> str:
        file.write_text("\n".join(changed) + "\n")
        status, printed = run_zkd("subtree", "import", file, server.hosts, *options)
        assert (status, client.exists("/new")) == (2, None)
        return printed

    assert_error(refused(*lines[:-1]), "truncated")
    assert "line 3: " not in refused(*lines[:2], lines[3], *lines[4:])
    assert_error(refused(*lines[:3], lines[2], *lines[3:]), "duplicate_path")
    assert_error(refused(*lines, options=("--into", "/new/one")), "no_node", "/new")
    large = json.dumps(json.loads(lines[2]) | {"data": "x" * 1_048_600})
    assert "line 3" in refused(*lines[:2], large, *lines[3:])


def test_containers_and_ttls_that_a_file_names(
    client: KazooClient, server: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    client.create("/app")
    file = tmp_path / "app.jsonl"
    run_zkd("subtree", "export", "/app", server.hosts, "--output", file)
    first, top, _ = file.read_text().splitlines()
    kinds: tuple[dict[str, object], ...] = ({"kind": "container"}, {"kind": "ttl", "ttl_ms": 60000})
    znodes = [json.dumps(json.loads(top) | {"path": f"k{i}"} | k) for i, k in enumerate(kinds)]
    file.write_text("\n".join([first, top, *znodes, '{"znodes": 3, "counters": {}}']))
    assert run_zkd("subtree", "import", file, server.hosts) == (
        0,
        "2 created, 0 changed, 0 deleted, 1 unchanged\n",
    )


def test_what_may_not_be_read_is_named(
    client: KazooClient, server: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    make_app(client)
    status, printed = run_zkd("subtree", "export", "/app", server.hosts)
    assert status == 1
    *_, trailer, warning = printed.splitlines()
    assert trailer == '{"znodes": 7, "left_out": 1, "counters": {"": 5}}'
    assert re.findall(r"/\S+", warning) == ["/app/closed"]
    file = tmp_path / "app.jsonl"
    file.write_text(printed.rpartition("omitted")[0])
    arguments = ("subtree", "import", file, "-s", server.hosts, "--auth", "digest:u:p")
    assert run_zkd(*arguments)[0] == 0
    assert_fails(
        run_zkd(*arguments, "--delete-others", "--yes"), "export_incomplete", "--delete-others"
    )
    assert client.exists("/app/closed")
    login = ("--auth", "digest:u:p")
    status, printed = run_zkd("subtree", "export", "/app", "-s", server.hosts, *login)
    assert (status, printed.splitlines()[-1]) == (0, '{"znodes": 8, "counters": {}}')
    assert run_zkd("subtree", "export", "/nothing", server.hosts)[0] == 2
    missing = tmp_path / "no" / "file"
    assert_fails(
        run_zkd("subtree", "export", "/app", server.hosts, "--output", missing), "not_found"
    )


def test_copies(client: KazooClient, server: Server, run_zkd: RunZkd) -> None:
    make_app(client)
    client.delete("/app/closed")
    assert run_zkd("cp", "/app/text", "/text", server.hosts)[0] == 0
    assert client.get("/text")[0] == "zwölf\n".encode()
    assert_error(run_zkd("cp", "/app", "/new", server.hosts)[1], "not_empty", "-R")
    assert_error(
        run_zkd("cp", "-R", "/app", "/app/deep/new", server.hosts)[1], "destination_in_source"
    )
    assert_error(run_zkd("cp", "-R", "/app", "/app", server.hosts)[1], "destination_in_source")
    assert_error(run_zkd("cp", "-R", "/app", "/text", server.hosts)[1], "node_exists", "/text")
    assert run_zkd("cp", "-R", "/app", "/application", server.hosts) == (
        0,
        "7 created, 0 changed, 0 deleted, 0 unchanged\n",
    )
    assert len(paths(client, "/application")) == 7


def test_a_masked_hash_is_never_stored(
    client: KazooClient, server: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    acl = [make_digest_acl("u", "p", all=True), make_acl("world", "anyone", read=True)]
    client.create("/app")
    for half in ("a", "b"):  # more than a writer sends at once
        with client.transaction() as multi:
            for number in range(BATCH // 2 + 1):
                multi.create(f"/app/{half}{number}")
    client.create("/app/own", b"saved", acl)
    file, anonymous = tmp_path / "app.jsonl", ("-s", server.hosts)
    owner = (*anonymous, "-a", "digest:u:p")
    for mode in ("auto", "reset"):
        refusal = run_zkd("cp", "-R", "/app", "/copy", *anonymous, "--counters", mode)
        assert_fails(refusal, "masked_hash", "/app/own", "digest:u:x")
    refusal = run_zkd("subtree", "export", "/app", *anonymous, "--output", file)
    assert_fails(refusal, "masked_hash", "/app/own")
    assert not file.exists()

    assert run_zkd("subtree", "export", "/app", *owner, "--output", file)[0] == 0
    file.write_text(file.read_text().replace(acl[0].id.id, "u:x"))
    for place in (["--into", "/copy"], ["--overwrite"]):
        refusal = run_zkd("subtree", "import", file, *owner, *place)
        assert_fails(refusal, "masked_hash", f"line {BATCH + 5}")
    file.write_text('[{"key": "a", "value": ""}]')
    keys = ("--input-format", "consul", "--into", "/copy", "--acl", "digest:u:x:cdrwa")
    assert_fails(run_zkd("subtree", "import", file, *owner, *keys), "masked_hash", "--acl")
    status, printed = run_zkd("shell", *owner, "setAcl", "-R", "/app", "digest:u:x:cdrwa")
    assert (status, "masked" in printed) == (1, True)
    assert (client.exists("/copy"), client.get_acls("/app/own")[0]) == (None, acl)

    assert run_zkd("cp", "/app/own", "/copy", *owner)[0] == 0
    assert client.get_acls("/copy")[0] == acl


def test_a_quota_is_copied_without_its_usage(
    client: KazooClient, server: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    def run(*words: object) -> str:
        status, printed = run_zkd(*words, "-s", server.hosts)
        assert status == 0, printed
        return printed

    def count(top: str) -> int:
        return quota.parse(client.get(quota.stats_path(top))[0])["count"]

    client.create("/app")
    assert run_zkd("shell", "-s", server.hosts, "setquota", "-N", "10", "/app")[0] == 0
    new, old = tmp_path / "new.jsonl", tmp_path / "old.jsonl"
    run("subtree", "export", "/zookeeper/quota/app", "--output", new)
    assert quota.STATS_NODE not in new.read_text()
    *lines, last = new.read_text().splitlines()
    assert json.loads(last) == {"znodes": 2, "counters": {}}
    usage = json.loads(lines[-1]) | {"path": quota.STATS_NODE, "data": "count=1,bytes=0"}
    old.write_text("\n".join([*lines, json.dumps(usage), '{"znodes": 3, "counters": {}}']))
    client.create("/app/a/b", makepath=True)

    for file in (new, old):
        printed = run("subtree", "import", file, "--overwrite", "--delete-others", "--yes")
        assert (printed, count("/app")) == ("0 created, 0 changed, 0 deleted, 3 unchanged\n", 3)
        client.delete("/zookeeper/quota/app", recursive=True)
        run("subtree", "import", file)
        assert count("/app") == 3

    client.create("/other/a", makepath=True)
    run("cp", "-R", "/zookeeper/quota/app", "/zookeeper/quota/other")
    assert count("/other") == 2
    run("cp", "-R", "/zookeeper/quota/app", "/saved")
    run("subtree", "import", old, "--into", "/imported")
    assert client.get_children("/saved") == client.get_children("/imported") == [quota.LIMITS_NODE]
    refusal = run_zkd("subtree", "export", quota.stats_path("/app"), server.hosts)
    assert_fails(refusal, "usage", quota.stats_path("/app"))
    for name in ("app", "other"):
        client.delete(f"/zookeeper/quota/{name}", recursive=True)


def test_an_import_leaves_the_membership_alone(
    server: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    exported = run_zkd("subtree", "export", "/zookeeper/config", server.hosts)[1]
    file = tmp_path / "config.jsonl"
    file.write_text(exported.replace('"data": ""', '"data": "server.1=other:1:2"'))
    assert file.read_text() != exported
    result = run_zkd("subtree", "import", file, server.hosts, "--overwrite")
    assert result == (0, "0 created, 0 changed, 0 deleted, 1 unchanged\n")


def test_usage(client: KazooClient, server: Server, run_zkd: RunZkd) -> None:
    client.create("/small/a", b"x", makepath=True)
    client.create("/\x1flarge".replace("\x1f", "\u202e"), b"x" * 100)
    status, printed = run_zkd("du", "/", server.hosts)
    assert status == 0
    assert [line.split() for line in printed.splitlines()] == [
        ["Znodes", "Bytes", "Listing", "Path"],
        ["4", "101", "0%", "/"],
        ["1", "100", "0%", "/\\u202elarge"],
        ["2", "1", "0%", "/small"],
    ]
    rows = json.loads(run_zkd("du", "/small", server.hosts, "--json", "--depth", "0")[1])["rows"]
    assert rows == [{"path": "/small", "znodes": 2, "bytes": 1, "listing": 93}]


def test_answers_that_are_lost_and_clients_that_come_between(
    client: KazooClient,
    server: Server,
    run_zkd: RunZkd,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The connection is lost after the server has done what was asked, again and again."""
    client.create("/app")
    with client.transaction() as transaction:
        for i in range(1200):
            transaction.create(f"/app/{i:04d}", b"%d" % i)
    receive, do = Client.receive, SubtreeWriter._do
    answers = iter(range(1, 1_000_000))
    others = ["/new/0900"]

    def lossy(self: Client, result: object, path: str | None) -> object:
        answer = receive(self, result, path)
        if next(answers) % 40 == 0:
            raise ZkError(Err.CONNECTION_LOSS, path)
        return answer

    def late(self: SubtreeWriter, znodes: dict[str, SubtreeZnode], there: Any) -> None:
        if others and others[0] in znodes:
            client.create(others.pop(), b"of another client")
        do(self, znodes, there)

    monkeypatch.setattr(Client, "receive", lossy)
    monkeypatch.setattr(SubtreeWriter, "_do", late)
    file = tmp_path / "app.jsonl"
    assert run_zkd("subtree", "export", "/app", server.hosts, "--output", file)[0] == 0
    assert len(file.read_text().splitlines()) == 1203
    assert run_zkd("subtree", "import", file, server.hosts, "--into", "/new")[0] == 0
    assert paths(client, "/new") == {path.replace("/app", "/new") for path in paths(client, "/app")}
    assert client.get("/new/0900")[0] == b"of another client"


def test_more_than_a_server_puts_into_one_answer(run_zkd: RunZkd, tmp_path: Path) -> None:
    with zkd_server({"multiRead.maxResponseBytes": 5000}) as small:
        client = small.client()
        client.create("/app")
        for i in range(30):
            client.create(f"/app/{i}", b"x" * (6000 if i == 7 else 1000))
        file = tmp_path / "app.jsonl"
        assert run_zkd("subtree", "export", "/app", small.hosts, "--output", file)[0] == 0
        assert run_zkd("subtree", "import", file, small.hosts, "--overwrite") == (
            0,
            "0 created, 0 changed, 0 deleted, 31 unchanged\n",
        )
        client.stop()


def test_thousands_of_znodes(
    client: KazooClient, server: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    thousands = 3
    count = 1000 * thousands + 1
    client.create("/app")
    for i in range(thousands):
        with client.transaction() as transaction:
            transaction.create(f"/app/{i}", b"")
            for j in range(999):
                transaction.create(f"/app/{i}/{j}", b"%d" % j)
    file = tmp_path / "app.jsonl"
    assert run_zkd("subtree", "export", "/app", server.hosts, "--output", file)[0] == 0
    assert run_zkd("subtree", "import", file, server.hosts, "--into", "/new") == (
        0,
        f"{count} created, 0 changed, 0 deleted, 0 unchanged\n",
    )
    found = json.loads(run_zkd("du", "/", server.hosts, "--json")[1])["rows"]
    assert [(row["path"], row["znodes"]) for row in found] == [
        ("/", 2 * count + 1),
        ("/app", count),
        ("/new", count),
    ]
