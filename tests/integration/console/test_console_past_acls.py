"""Old data in the console need READ by the ACL of their time. The root has its default ACL."""

from __future__ import annotations

import base64
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest
from kazoo.client import KazooClient
from kazoo.security import OPEN_ACL_UNSAFE, make_digest_acl

from tests.harness.admin import MONITORED, Api, port_of
from tests.harness.errors import assert_facts
from tests.integration.conftest import RunZkd
from tests.integration.console.old_values import forget_history
from zkd.config import load
from zkd.ops.archive import scanning
from zkd.ops.archive.server import ServerTimeline
from zkd.server.admin.console import history_routes, past, past_acls
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.frontends import RawZnode
from zkd.server.admin.gate import UNKNOWN
from zkd.testing import Server, server
from zkd.tree.acl import WORLD_ALL

ALICE, BOB = "digest alice:a", "digest bob:b"
ALICE_ONLY = [make_digest_acl("alice", "a", all=True)]
STRANGERS = (BOB, "ip")


@pytest.fixture(scope="module", name="running")
def _running() -> Iterator[Server]:
    """The znodes below /old and /quiet were created before the history begins."""
    with server(MONITORED | {"flush.interval": "50ms"}) as one:
        client = one.client()
        for name in ("changed", "closed-later", "deleted"):
            client.create(f"/quiet/{name}", b"old", makepath=True)
        client.create("/quiet/opened-later", b"old", ALICE_ONLY)
        client.create("/old")
        client.create("/old/closed", acl=ALICE_ONLY)
        client.create("/old/unchanged")
        zxid = client.create("/old/open", include_data=True)[1].czxid
        client.stop()
        forget_history(one, zxid)
        yield one


@pytest.fixture(scope="module", name="alice")
def _alice(running: Server) -> KazooClient:
    return running.client(auth_data=[("digest", "alice:a")])


def seen(running: Server, path: str, zxid: int, *users: str) -> set[bytes | str]:
    """The data or the error codes that these users get. An empty name sends no login."""
    found: set[bytes | str] = set()
    for user in users:
        api = Api(port_of(running))
        asker = api.user(user) if user else api
        answer = asker.send("GET", "/history/znode", path=path, zxid=hex(zxid)).json
        found.add(answer.get("code") or base64.b64decode(answer["data"] or ""))
    return found


def test_the_history_says_that_it_begins_with_a_restore(run_zkd: RunZkd, tmp_path: Path) -> None:
    data = tmp_path / "data"

    def notes() -> set[str | None]:
        api, routes = Api(port_of(one)), ("/history", "/history/subtree")
        return {api.send("GET", route, path="/app").json["earlier_changes"] for route in routes}

    with server(MONITORED | {"dataDir": data}) as one:
        client = one.client()
        zxid = client.create("/app", include_data=True)[1].czxid
        client.set("/app", b"mistake")
        client.stop()
        assert notes() == {None}
    assert run_zkd("restore", "--data", data, "--at", zxid, "--replace")[0] == 0
    with server(MONITORED | {"dataDir": data}) as one:
        (note,) = notes()
        assert all(term in str(note) for term in ("restore", "zkd history"))
        assert "setData" in run_zkd("history", "/app", data)[1]


def test_a_deleted_closed_znode_stays_closed(running: Server, alice: KazooClient) -> None:
    def listed(user: str) -> list[str]:
        changes = Api(port_of(running)).user(user).pages("/history", "changes", path="/gone")
        return [one["op"] for one in changes]

    zxid = alice.create("/gone", b"secret", acl=ALICE_ONLY, include_data=True)[1].czxid
    alice.delete("/gone")
    assert seen(running, "/gone", zxid, "", *STRANGERS) == {"no_auth"}
    assert Api(port_of(running)).user(BOB).code("GET", "/history", path="/gone") == "no_auth"
    assert seen(running, "/gone", zxid, ALICE) == {b"secret"}
    alice.create("/gone", b"public")
    assert seen(running, "/gone", zxid, "", *STRANGERS) == {"no_auth"}
    assert (listed(BOB), listed(ALICE)) == (["create"], ["create", "delete", "create"])


def test_data_that_were_closed_later_stay_closed_after_the_deletion(
    running: Server, alice: KazooClient
) -> None:
    zxid = alice.create("/late", b"secret", include_data=True)[1].czxid
    alice.set_acls("/late", ALICE_ONLY)
    alice.delete("/late")
    assert seen(running, "/late", zxid, *STRANGERS) == {"no_auth"}
    assert seen(running, "/late", zxid, ALICE) == {b"secret"}
    assert Api(port_of(running)).user(BOB).code("GET", "/history", path="/late") == "no_auth"


def test_a_user_who_names_himself_in_the_acl_of_the_root_gains_nothing(
    running: Server, alice: KazooClient
) -> None:
    zxid = alice.create("/kept", b"secret", acl=ALICE_ONLY, include_data=True)[1].czxid
    alice.delete("/kept")
    running.client().set_acls("/", [*OPEN_ACL_UNSAFE, make_digest_acl("bob", "b", all=True)])
    try:
        assert seen(running, "/kept", zxid, BOB) == {"no_auth"}
    finally:
        alice.set_acls("/", OPEN_ACL_UNSAFE)


def test_a_restore_to_an_open_state_does_not_open_the_time_between(
    running: Server, alice: KazooClient, run_zkd: RunZkd
) -> None:
    before = alice.create("/app", b"none", include_data=True)[1].czxid
    alice.set_acls("/app", ALICE_ONLY)
    zxid = alice.set("/app", b"password").mzxid
    status, printed = run_zkd(
        "restore", "--data", running.data_dir, "--path", "/app", "--at", hex(before)
    )
    assert (status, alice.get_acls("/app")[0]) == (0, OPEN_ACL_UNSAFE), printed
    assert seen(running, "/app", zxid, "", *STRANGERS) == {"no_auth"}
    for later in range(zxid, alice.set("/app", b"later").mzxid):
        assert seen(running, "/app", later, "") <= {"no_auth", b"none"}
    assert seen(running, "/app", zxid, ALICE) == {b"password"}
    assert seen(running, "/app", before, "") == {b"none"}


def test_an_acl_from_before_the_history_is_found_in_its_tree_or_grants_nothing(
    running: Server, alice: KazooClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    zxids = {name: alice.set(f"/old/{name}", b"1").mzxid for name in alice.get_children("/old")}
    alice.set("/old/unchanged", b"2")
    alice.delete("/old/open")
    alice.delete("/old/closed")
    assert seen(running, "/old/unchanged", zxids["unchanged"], "") == {b"1"}
    assert seen(running, "/old/open", zxids["open"], BOB) == {b"1"}
    assert seen(running, "/old/closed", zxids["closed"], *STRANGERS) == {"no_auth"}
    assert seen(running, "/old/closed", zxids["closed"], ALICE) == {b"1"}
    assert len(Api(port_of(running)).user(BOB).get("/history", path="/old/open")["changes"]) == 2
    for user, names in ((BOB, {"/old/open"}), (ALICE, {"/old/open", "/old/closed"})):
        api = Api(port_of(running)).user(user)
        entries = api.pages("/history/subtree", "changes", path="/old", op="delete")
        assert {path for one in entries for path in one["paths"]} == names
        assert api.code("GET", "/restore", path="/old", zxid="0x1") == "read_only"
    with closing(ServerTimeline(running.data_dir, running.data_dir)) as timeline:
        monkeypatch.setattr(past_acls, "SEARCH_WITHIN_S", -1)
        last = past_acls.then_and_last(timeline, "/old/open", zxids["open"], None)[1]
        monkeypatch.undo()
        monkeypatch.setattr(past_acls, "TREE_BYTES_MAX", 0)
        assert past_acls.at(timeline, "/old/open", zxids["open"]) == last == UNKNOWN


def test_an_aversion_of_zero_opens_no_page_of_changes(running: Server, alice: KazooClient) -> None:
    """The restores of earlier releases have set `aversion` back."""
    alice.create("/reset", acl=ALICE_ONLY)
    zxid = alice.set("/reset", b"secret").mzxid
    alice.set_acls("/reset", OPEN_ACL_UNSAFE)
    node = RawZnode(alice.exists("/reset").czxid.to_bytes(8, "big") + bytes(60), None, None)
    call = Mock()
    call.caller.may_read_past = lambda *every, path: set(every) <= {None, WORLD_ALL}
    call.caller.may_read_all_past = lambda: False
    with closing(ServerTimeline(running.data_dir, running.data_dir)) as timeline:
        steps = scanning.backwards(timeline, "/reset", 0, zxid)
        page = [one for step, _ in steps for one in step][:1]
        assert [one.op for one in page] == ["setData"]
        assert history_routes._readable(call, timeline, page, node, is_newest=False) == []


def test_a_value_older_than_the_history_needs_the_acl_of_its_time_and_the_last_acl(
    running: Server, alice: KazooClient
) -> None:
    zxid = alice.set("/quiet/changed", b"new").mzxid - 1
    alice.set("/quiet/opened-later", b"new")
    alice.set_acls("/quiet/opened-later", OPEN_ACL_UNSAFE)
    alice.set_acls("/quiet/closed-later", ALICE_ONLY)
    alice.delete("/quiet/closed-later")
    alice.delete("/quiet/deleted")
    for path in ("/quiet/changed", "/quiet/deleted"):
        assert seen(running, path, zxid, BOB) == {b"old"}
    for path in ("/quiet/opened-later", "/quiet/closed-later"):
        assert seen(running, path, zxid, "", *STRANGERS) == {"no_auth"}
        assert seen(running, path, zxid, ALICE) == {b"old"}
    assert seen(running, "/quiet/changed", 1, ALICE) == {"no_history"}
    api = Api(port_of(running)).user(BOB)
    assert not api.get("/history/znode", path="/quiet/never", zxid=hex(zxid))["exists"]


@pytest.mark.parametrize("limit", ["TREE_BYTES_MAX", "REBUILD_WITHIN_S"])
def test_a_value_beyond_a_limit_leads_to_the_command(
    running: Server, alice: KazooClient, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    zxid = alice.set("/quiet", b"").mzxid
    config = load(None, {"dataDir": str(running.data_dir)})
    monkeypatch.setattr(past, limit, 0)
    with pytest.raises(ApiError) as refusal:
        past.rebuilt_znode(config, zxid, "/quiet", zxid, 1 << 20, past.TREE_BYTES_MAX)
    assert_facts(str(refusal.value), f"zkd show /quiet --at {zxid:#x}")
