"""`zkd shell` against a server: every command, one-shot, and watches."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.apache import apache_zookeeper as apache_zookeeper
from tests.harness.errors import assert_facts
from tests.harness.proxy import Proxy
from tests.harness.waiting import until
from tests.integration.commands.shells import Run, Target, connected
from tests.integration.commands.shells import root as root
from tests.integration.commands.shells import run as run
from tests.integration.commands.shells import target as target
from zkd.base.jute.protocol import Err
from zkd.base.jute.records import WORLD_ALL
from zkd.cli.shell_session import Shell
from zkd.ops.client import requests as rq
from zkd.ops.client.session import WRITES_IN_FLIGHT, Client, ZkError
from zkd.ops.client.subtree.reading import walk

# -- one-shot ------------------------------------------------------------------------------------


def test_create_get_set_delete(run: Run, root: str) -> None:
    node = f"{root}/a"
    assert run("create", node, "one") == (0, "", f"Created {node}\n")
    assert run("get", node)[:2] == (0, "one\n")
    assert run("set", node, "two", "-v", "0")[0] == 0
    assert run("set", node, "three", "-v", "0") == (1, "", f"version No is not valid : {node}\n")
    assert run("get", "-b", node)[1] == "dHdv\n"
    assert "|00000000| 74 77 6f " in run("get", "-x", node)[1]
    assert run("set", "-b", node, "AP8=")[0] == 0
    assert run("delete", "-v", "9", node)[0] == 1
    assert run("delete", node) == (0, "", "")
    assert run("get", node) == (1, "", f"Node does not exist: {node}\n")


def test_a_request_beyond_maxbuffer_is_named_before_it_is_sent(run: Run, root: str) -> None:
    status, _, err = run("set", root, "x" * 1_100_000)
    assert status == 1
    warning, failure = err.splitlines()[:2]
    size = 8 + 4 + len(root) + 4 + 1_100_000 + 4
    assert all(term in warning for term in (f" {size} ", "jute.maxbuffer", " 1048575", "default"))
    assert "ConnectionLoss" in failure
    assert run("get", root)[1] == "root\n"


def test_a_node_without_data_reads_null(run: Run, root: str) -> None:
    run("create", f"{root}/empty")
    assert run("get", f"{root}/empty")[1] == "null\n"


def test_listing(run: Run, root: str) -> None:
    for name in ("b", "a", "a/x"):
        run("create", f"{root}/{name}")
    assert run("ls", root)[1] == "[a, b]\n"
    out = run("ls", "-s", root)[1].splitlines()
    assert out[0] == "[a, b]"
    assert out[1].startswith("cZxid = 0x")
    assert out[-1] == "numChildren = 2"
    assert run("ls", "-R", root)[1].splitlines() == [
        root,
        f"{root}/a",
        f"{root}/b",
        f"{root}/a/x",
    ]
    status, _, err = run("ls2", root)
    assert status == 0
    assert err == "'ls2' has been deprecated. Please use 'ls [-s] path' instead.\n"


def test_deep_and_wide_trees_are_walked_in_few_round_trips(target: Target, root: str) -> None:
    with connected(target.hosts) as (client, _):
        wide = [f"{root}/{i:04d}" for i in range(450)]
        results = [client.send(_create(client, path)) for path in wide]
        for result in results:
            client.receive(result, None)
        client.create(f"{wide[0]}/deep", None, WORLD_ALL, 0)
        assert list(walk(client, root)) == [root, *wide, f"{wide[0]}/deep"]
        assert client.descendants_count(root) == 451


def _create(client: Client, path: str):  # type: ignore[no-untyped-def]
    from zkd.ops.client import requests as zkrequests

    return zkrequests.create(client.full(path), None, WORLD_ALL, 0, 0)


def test_kinds_of_nodes(run: Run, root: str) -> None:
    assert run("create", "-s", f"{root}/s-")[2] == f"Created {root}/s-0000000000\n"
    assert run("create", "-c", f"{root}/container")[0] == 0
    assert run("create", "-t", "600000", f"{root}/ttl", "x")[0] == 0
    assert run("create", "-s", "-t", "600000", f"{root}/t-")[2].endswith("/t-0000000003\n")
    assert "ephemeralOwner = 0x0\n" in run("stat", f"{root}/ttl")[1]
    assert run("create", "-e", f"{root}/e") == (0, "", f"Created {root}/e\n")
    assert run("stat", f"{root}/e")[0] == 1  # it went with its session


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["-c", "-e"], "-c cannot be combined with -s or -e. Containers cannot be ephemeral or"),
        (["-t", "5", "-e"], "TTLs cannot be used with Ephemeral znodes"),
        (["-t", "5", "-c"], "TTLs cannot be used with Container znodes"),
        (["-t", "x"], "-t argument must be a long value"),
        (["-t", "0"], "ttl must be positive and cannot be larger than: 1099511627775"),
    ],
)
def test_kinds_that_exclude_each_other(
    options: list[str], message: str, run: Run, target: Target
) -> None:
    status, _, err = run("create", *options, "/x")
    assert status == 1
    assert err.startswith(message)


def test_acls(run: Run, root: str) -> None:
    assert run("getAcl", root)[1] == "'world,'anyone\n: cdrwa\n"
    assert run("setAcl", root, "world:anyone:cdrwa,ip:10.0.0.0/8:r")[0] == 0
    assert run("getAcl", root)[1] == "'world,'anyone\n: cdrwa\n'ip,'10.0.0.0/8\n: r\n"
    run("create", f"{root}/a")
    assert run("setAcl", "-R", root, "world:anyone:cdrwa")[0] == 0
    assert run("getAcl", "-s", f"{root}/a")[1].splitlines()[2].startswith("cZxid = ")
    assert run("setAcl", root, "auth::r") == (1, "", f"Acl is not valid : {root}\n")


def test_a_recursive_acl_applies_before_the_children_are_listed(run: Run, root: str) -> None:
    """The first ACL takes the right to list from the caller, and the second returns it."""
    for name in ("a", "a/x", "a/x/y", "b"):
        run("create", f"{root}/{name}")
    for name in ("a/x", "a"):
        status, out, err = run("setAcl", "-R", f"{root}/{name}", "world:anyone:cdwa")
        assert (status, out) == (1, "")
        assert err.endswith(f"the children of {root}/{name}\n")
    assert run("getAcl", f"{root}/a/x/y")[1] == "'world,'anyone\n: cdrwa\n"
    assert run("setAcl", "-R", root, "world:anyone:cdra") == (0, "", "")
    assert run("getAcl", f"{root}/a/x/y")[1] == "'world,'anyone\n: cdra\n"


def test_a_recursive_acl_names_each_failure_in_order(run: Run, target: Target, root: str) -> None:
    paths = [f"{root}/{number:03}" for number in range(WRITES_IN_FLIGHT + 10)]
    changed = [paths[0], paths[WRITES_IN_FLIGHT // 2], paths[-1]]
    with connected(target.hosts) as (client, _):
        client.call(rq.multi(rq.create(path, b"", WORLD_ALL, 0, 0) for path in paths), root)
        for path in changed:
            client.set_acl(path, WORLD_ALL)
        status, out, _ = run("setAcl", "-R", "-v", "0", root, "world:anyone:cdra")
        assert status == 1
        assert out.splitlines() == [f"KeeperErrorCode = BadVersion for {one}" for one in changed]
        assert [path for path in paths if client.get_acl(path)[0] == [*WORLD_ALL]] == changed


def test_many_acls_are_sent_before_the_first_is_answered(target: Target, root: str) -> None:
    with Proxy(target.hosts) as line, connected(line.hosts) as (client, _):

        def paths() -> Iterator[str]:
            line.answers = False
            yield from [root] * 3
            until(lambda: other.get_acl(root)[1].aversion == 3)
            line.disconnect()
            raise ZkError(Err.NO_NODE, "/listed")

        codes: list[int] = []
        with connected(target.hosts) as (other, _), pytest.raises(ZkError, match="/listed"):
            codes.extend(error.code for error in client.set_acl_of_many(paths(), WORLD_ALL))
        line.answers = True
    assert codes == [Err.CONNECTION_LOSS] * 3


def test_authentication(run: Run, root: str) -> None:
    node = f"{root}/secret"
    auth = ("-a", "digest:bob:pw")
    assert run("create", node, "x", "auth::cdrwa", options=auth)[0] == 0
    assert run("get", node) == (1, "", f"Insufficient permission : {node}\n")
    assert run("get", node, options=auth)[1] == "x\n"
    who = run("whoami", options=auth)[1].splitlines()
    assert who[0] == "Auth scheme: User"
    assert "digest: bob" in who
    assert run("delete", node)[0] == 0  # that is the parent's matter


def test_ids_with_line_breaks_are_one_entry_each(run: Run, root: str) -> None:
    auth = ("-a", "digest:bob\nsuper, admin:pw")
    who = run("whoami", options=auth)[1].splitlines()
    assert "digest: bob\\nsuper, admin" in who
    assert not any(line.startswith("super") for line in who)
    assert run("setAcl", root, "world:anyone:cdrwa,digest:bob\nforged:h:r")[0] == 0
    shown = run("getAcl", root)[1].splitlines()
    assert shown == ["'world,'anyone", ": cdrwa", "'digest,'bob\\nforged:h", ": r"]


def test_a_listing_goes_on_behind_what_may_not_be_read(run: Run, root: str) -> None:
    for name in ("a", "secret", "secret/below", "z", "z/below"):
        assert run("create", f"{root}/{name}")[0] == 0
    auth = ("-a", "digest:bob:pw")
    assert run("setAcl", f"{root}/secret", "auth::cdrwa", options=auth)[0] == 0
    status, out, err = run("ls", "-R", root)
    assert status == 1
    assert out.split() == [root, *(f"{root}/{name}" for name in ("a", "secret", "z", "z/below"))]
    assert re.findall(r"/\S+", err) == [f"{root}/secret"]
    listed = json.loads(run("ls", "-R", root, options=("--json",))[1])
    assert (len(listed["paths"]), listed["not_readable"]) == (5, [f"{root}/secret"])
    assert run("setAcl", f"{root}/secret", "world:anyone:cdrwa", options=auth)[0] == 0


def test_a_person_is_asked_before_many_znodes_are_deleted(
    target: Target, root: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("zkd.cli.shell_commands.ASK_ABOVE", 2)
    shell = Shell(target.hosts, lambda hosts, listener: Client(hosts, listener=listener))
    shell.person = person = Person()
    shell.connect(target.hosts)
    try:
        for path in (f"{root}/many", f"{root}/many/a", f"{root}/many/b"):
            assert shell.command(["create", path]) == 0
        assert shell.command(["deleteall", f"{root}/many"]) == 1
        assert capsys.readouterr().err
        (question,) = person.asked
        assert_facts(question.replace(f"{root}/many", "PATH"), "PATH", 2)
        assert shell.command(["deleteall", f"{root}/many/a"]) == 0
        assert len(person.asked) == 1
        shell.person = None
        assert shell.command(["deleteall", f"{root}/many"]) == 0
    finally:
        shell.close()


class Person:
    """Says no to everything."""

    def __init__(self) -> None:
        self.asked: list[str] = []

    def agrees(self, question: str) -> bool:
        self.asked.append(question)
        return False

    def secret(self, question: str) -> str:
        raise AssertionError(question)


def test_many_znodes_are_listed_in_order_with_several_requests_under_way(
    run: Run, root: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkd.ops.client.session.LISTING_BATCH", 2)
    paths = [f"{root}/many", *(f"{root}/many/{n:02}" for n in range(11))]
    below = [f"{root}/many/{n:02}/below" for n in (0, 1, 9, 10)]
    for path in paths + below:
        run("create", path)
    assert run("ls", "-R", f"{root}/many")[1].split() == paths + below
    assert run("deleteall", f"{root}/many") == (0, "", "")


def test_whole_trees_are_deleted_in_batches(run: Run, root: str) -> None:
    for name in ("t", "t/a", "t/a/b", "t/c"):
        run("create", f"{root}/{name}")
    assert run("deleteall", "-b", "2", f"{root}/t") == (0, "", "")
    assert run("ls", root)[1] == "[]\n"
    run("create", f"{root}/old")
    assert run("rmr", f"{root}/old")[0] == 0
    assert run("deleteall", f"{root}/t")[0] == 1


def test_what_cannot_be_deleted_is_an_error(run: Run) -> None:
    status, _, err = run("deleteall", "/zookeeper/quota")
    assert (status, err) == (1, "Failed to delete some node(s) in the subtree!\n")


def test_counts_sync_config_version(run: Run, root: str) -> None:
    assert run("getAllChildrenNumber", root)[1] == "0\n"
    assert run("sync", root)[1] == "Sync is OK\n"
    assert run("config")[0] == 0
    assert run("version")[1].startswith("ZooKeeper CLI version: 3.9")
    assert run("getEphemerals")[1] == "[]\n"


def test_reconfig_of_a_standalone_server_is_refused(run: Run, tmp_path: Path) -> None:
    assert run("reconfig", "-remove", "3")[0] == 1
    members = tmp_path / "members"
    members.write_text("# ours\nserver.1=h:2888:3888;2181\nversion=5\n")
    assert run("reconfig", "-file", str(members))[0] == 1
    assert "conflicting" in run("reconfig", "-file", "x", "-members", "y")[2]
    assert "mixing" in run("reconfig", "-file", "x", "-add", "y")[2]
    assert run("reconfig")[2].startswith("reconfig [-s] [-v version]")


def test_quotas(run: Run, root: str) -> None:
    node = f"{root}/q"
    run("create", node, "12345")
    assert run("listquota", node)[2].endswith(f"quota for {node} does not exist.\n")
    assert run("setquota", "-n", "1", node)[0] == 0
    assert run("setquota", "-B", "2", node)[1] == (
        "[Warning]: the bytes quota you create is less than the existing bytes:5\n"
    )
    status, out, _ = run("listquota", node)
    assert status == 0
    assert out == (
        f"Output quota for {node} count=1,bytes=-1=;byteHardLimit=2;countHardLimit=-1\n"
        f"Output stat for {node} count=1,bytes=5\n"
    )
    run("create", f"{node}/below")
    assert "has a parent" in run("setquota", "-n", "9", f"{node}/below")[2]
    assert "has a child" in run("setquota", "-n", "9", root)[2]
    assert run("delquota", "-n", node)[0] == 0
    assert "count=-1," in run("listquota", node)[1]
    assert run("delquota", node)[0] == 0
    assert run("listquota", node)[0] == 1
    assert run("ls", "/zookeeper/quota")[1] == "[]\n"


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["-n", "0"], "the num quota must be greater than zero"),
        (["-b", "-1"], "the bytes quota must be greater than or equal to zero"),
        (["-N", "x"], "NumberFormatException happens when parsing the option value"),
        ([], "setquota -n|-b|-N|-B val path"),
    ],
)
def test_quotas_that_are_refused(words: list[str], message: str, run: Run, root: str) -> None:
    assert run("setquota", *words, root) == (1, "", f"{message}\n")


def test_wrong_paths_never_reach_the_server(run: Run) -> None:
    assert run("get", "a") == (1, "", "Path must start with / character\n")
    assert run("delete", "/a/")[2] == "Path must not end with / character\n"


def test_json_of_reading_commands(run: Run, root: str) -> None:
    run("create", f"{root}/a", "text")

    def read(*words: str) -> dict[str, object]:
        status, out, _ = run(*words, options=("--json",))
        assert status == 0
        value = json.loads(out)
        assert isinstance(value, dict)
        return value

    assert read("ls", root) == {"path": root, "children": ["a"]}
    assert read("ls", "-R", root) == {"path": root, "paths": [root, f"{root}/a"]}
    got = read("get", f"{root}/a")
    assert got["data"] == "text"
    stat = got["stat"]
    assert isinstance(stat, dict)
    assert stat["dataLength"] == 4
    assert stat["mzxid_hex"] == hex(stat["mzxid"])
    assert stat["ephemeralOwner_hex"] == "0x0"
    assert read("stat", f"{root}/a")["stat"] == stat
    assert read("getAcl", root)["acl"] == [
        {"scheme": "world", "id": "anyone", "permissions": "cdrwa"}
    ]
    assert read("getAllChildrenNumber", root)["count"] == 1
    assert read("getEphemerals")["ephemerals"] == []
    assert {"scheme": "ip", "user": "127.0.0.1"} in read("whoami")["identities"]  # type: ignore[operator]
    assert "config" in read("config")


def test_a_chroot_is_not_seen(target: Target, root: str) -> None:
    with connected(target.hosts + root) as (client, events):
        assert client.create("/in", b"", WORLD_ALL, 1) == "/in"
        assert client.children("/")[0] == ["in"]
        assert client.ephemerals() == ["/in"]
        client.get("/in", watch=True)
        client.set("/in", b"x")
        until(lambda: events[-1].path == "/in")
        assert list(walk(client, "/")) == ["/", "/in"]
        client.delete("/in")


# -- watches -------------------------------------------------------------------------------------


def test_events_come_in_order_and_persistent_watches_stay(target: Target, root: str) -> None:
    with connected(target.hosts) as (client, events):
        client.children(root, watch=True)
        client.exists(f"{root}/a", watch=True)
        client.create(f"{root}/a", None, WORLD_ALL, 0)
        client.add_watch(root, recursive=True)
        client.set(f"{root}/a", b"1")
        client.delete(f"{root}/a")
        until(lambda: len(events) == 5)
    told = [(event.type, event.path) for event in events[:5]]
    assert told == [
        ("None", None),
        ("NodeCreated", f"{root}/a"),
        ("NodeChildrenChanged", root),
        ("NodeDataChanged", f"{root}/a"),
        ("NodeDeleted", f"{root}/a"),
    ]
    assert events[-1].state == "Closed"


def test_watches_are_removed_and_told(target: Target, root: str) -> None:
    with connected(target.hosts) as (client, events):
        client.get(root, watch=True)
        client.children(root, watch=True)
        client.remove_watches(root, 3, local=False)
        assert [event.type for event in events[1:]] == ["DataWatchRemoved", "ChildWatchRemoved"]
        with pytest.raises(ZkError) as refused:
            client.remove_watches(root, 3, local=False)
        assert refused.value.code == Err.NO_WATCHER
        client.set(root, b"unseen")
        client.sync(root)
        assert len(events) == 3


def test_watches_are_set_again_after_a_reconnection(target: Target, root: str) -> None:
    with Proxy(target.hosts) as line, connected(line.hosts, timeout_s=10.0) as (client, events):
        session = client.session_id
        client.get(root, watch=True)
        client.add_watch(root, recursive=True)
        line.disconnect()
        until(lambda: [e.state for e in events[-2:]] == ["Disconnected", "SyncConnected"])
        assert client.session_id == session
        client.exists(root)  # answered after the request that sets the watches again
        with connected(target.hosts) as (other, _):
            other.create(f"{root}/new", None, WORLD_ALL, 0)
            other.set(root, b"x")
        until(lambda: len(events) == 5)
    assert [(event.type, event.path) for event in events[3:5]] == [
        ("NodeCreated", f"{root}/new"),
        ("NodeDataChanged", root),
    ]
