"""An operator who knows only an application's top path finds a deletion and undoes it."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.security import (
    ACL,
    OPEN_ACL_UNSAFE,
    make_acl,
    make_digest_acl,
    make_digest_acl_credential,
)
from playwright.sync_api import Browser, Locator, expect

from tests.harness.admin import ON, Api, interrupted, port_of
from tests.harness.waiting import until
from tests.integration.console.browser import Tab, chromium
from zkd import testing
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.state import Cursors

pytestmark = pytest.mark.needs("chromium")

SETTINGS = {
    **ON,
    "role.monitor": f"digest:{make_digest_acl_credential('ops', 'secret')}",
    "console.write": "true",
    "maxSessionTimeout": 120_000,
}
STAFF = [make_digest_acl(user, "secret", all=True) for user in ("ops", "deploy")]
PUBLISHED = [make_acl("world", "anyone", read=True), *STAFF]
DEPLOY: dict[str, Any] = {"auth_data": [("digest", "deploy:secret")], "timeout": 120}
WORKER: dict[str, Any] = {"auth_data": [("digest", "worker:secret")], "timeout": 120}
CLICKS_MAX = 10
BATCH = 500

Tree = dict[str, tuple[bytes | None, list[ACL]]]


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Server]:
    with testing.server(SETTINGS, frontends=1) as server:
        yield server


def read(client: KazooClient, top: str) -> Tree:
    """The data and the ACL of each znode, parents first."""
    tree: Tree = {}
    level = [top]
    while level:
        asked = [(path, client.get_async(path), client.get_acls_async(path)) for path in level]
        tree |= {path: (data.get()[0], acl.get()[0]) for path, data, acl in asked}
        parents = [path for path, data, _ in asked if data.get()[1].numChildren]
        level = [f"{path}/{name}" for path in parents for name in client.get_children(path)]
    return tree


def build(client: KazooClient, app: str, routes: int) -> Tree:
    """Create an application, and return its subtree `config`."""
    for name in ("offsets", "config"):
        client.create(f"{app}/{name}", makepath=True)
    client.create(f"{app}/config/database", b"\x00\xffpassword", STAFF)
    client.create(f"{app}/config/routes", None, PUBLISHED)
    client.set(f"{app}/config", b"release=7")
    for first in range(0, routes, BATCH):
        batch = client.transaction()
        for number in range(first, first + BATCH):
            acl = PUBLISHED if number % 3 else OPEN_ACL_UNSAFE
            batch.create(f"{app}/config/routes/r-", b"to=%d" % number, acl, sequence=True)
        batch.commit()
    return read(client, f"{app}/config")


def delete_amid_writes(client: KazooClient, worker: KazooClient, app: str, tree: Tree) -> None:
    """Delete each znode with a request of its own, while the application continues to write."""
    paths = [*tree][::-1]
    for first in range(0, len(paths), BATCH):
        for deleted in [client.delete_async(path) for path in paths[first : first + BATCH]]:
            deleted.get()
        worker.set(f"{app}/offsets", b"%d" % first)


def undo_deletion(tab: Tab, app: str, deleted: str, znodes: int) -> int:
    """Begin at the console's first page without a sign-in, and return the number of clicks."""
    page, clicks = tab.page, 0

    def click(target: Locator, typed: str = "") -> None:
        nonlocal clicks
        clicks += 1
        target.click()
        page.keyboard.insert_text(typed)

    page.goto(f"{tab.origin}/console/")
    click(tab.button("Sign in"))
    click(page.get_by_label("User"), "ops")
    click(page.get_by_label("Password"), "secret")
    page.keyboard.press("Enter")
    expect(tab.button("Sign out")).to_be_visible()
    click(tab.link("Tree"))
    click(page.get_by_role("searchbox").first, app)
    page.keyboard.press("Enter")
    if deleted == app:
        click(tab.link("Was it deleted?"))
    else:
        expect(page.locator(".crumbs")).to_contain_text(app[1:])
        click(tab.button("Changes"))
    entry = page.locator(".run", has_text=f"Deleted{deleted} {znodes:,} znodes")
    expect(entry).to_have_count(1)
    expect(entry).to_contain_text("digest:deploy")
    click(entry.get_by_role("button", name="Undo"))
    expect(page.locator(".plan-counts")).to_contain_text(f"Create{znodes:,}Change0Delete0")
    click(tab.button("Restore"))
    tab.shows(f"{deleted}: {znodes:,} created.")
    expect(page.locator(".run").first).to_contain_text("digest:ops")
    assert tab.errors == []
    return clicks


@pytest.mark.suite("console")
def test_a_deleted_subtree_is_found_and_restored_in_ten_clicks(
    browser: Browser, server: testing.Server, capsys: pytest.CaptureFixture[str]
) -> None:
    client, worker = server.client(**DEPLOY), server.client(timeout=120)
    tree = build(client, "/shop", 1000)
    delete_amid_writes(client, worker, "/shop", tree)
    with contextlib.closing(Tab(browser, port_of(server))) as tab:
        clicks = undo_deletion(tab, "/shop", "/shop/config", len(tree))
    with capsys.disabled():
        print(f"\n{len(tree)} deleted znodes were found and restored with {clicks} clicks")
    assert clicks <= CLICKS_MAX
    assert read(client, "/shop/config") == tree
    assert client.get("/shop/offsets")[0] == b"1000"


@pytest.mark.suite("console")
def test_a_version_is_restored_only_as_its_plan_showed(
    browser: Browser, server: testing.Server
) -> None:
    client = server.client(**DEPLOY)
    client.create("/flag", b"first", PUBLISHED)
    client.set_acls("/flag", STAFF)
    multi = client.transaction()
    multi.set_data("/flag", b"second")
    multi.commit()
    with contextlib.closing(Tab(browser, port_of(server))) as tab:
        tab.open("tree", path="/flag", tab="history")
        tab.button("Sign in").first.click()
        tab.sign_in("ops", "secret")
        changes = tab.page.locator(".change")
        expect(changes.first).to_contain_text("digest:deploy")
        expect(changes.first).to_contain_text("multi")
        changes.nth(1).click()
        expect(tab.page.locator(".diff .removed")).to_contain_text("world:anyone:r")
        changes.nth(2).click()
        tab.button("Restore this version…").click()
        expect(tab.page.locator(".plan")).to_have_text("Change/flag data")
        tab.button("Data and ACL").click()
        expect(tab.page.locator(".plan")).to_contain_text("/flag data and ACL")
        tab.shows("world:anyone gains read")
        client.set("/flag", b"third")
        with tab.refused("bad_version"):
            tab.button("Restore").click()
        assert client.get("/flag")[0] == b"third"
        tab.button("Restore").click()
        tab.shows("/flag: 1 changed.")
        expect(changes).to_have_count(6)
        assert tab.errors == []
    assert read(client, "/flag") == {"/flag": (b"first", PUBLISHED)}


@pytest.mark.suite("console")
def test_the_undo_of_a_value_keeps_the_acl(browser: Browser, server: testing.Server) -> None:
    client = server.client(**DEPLOY)
    client.create("/key", b"first", PUBLISHED)
    client.set("/key", b"typo")
    client.set_acls("/key", STAFF)
    with contextlib.closing(Tab(browser, port_of(server))) as tab:
        tab.open("tree", path="/key", tab="changes")
        tab.button("Sign in").first.click()
        tab.sign_in("ops", "secret")
        tab.page.locator(".run", has_text="Data set").get_by_role("button", name="Undo").click()
        expect(tab.page.locator(".plan")).to_have_text("Change/key data")
        tab.button("Restore").click()
        tab.shows("/key: 1 changed.")
        assert tab.errors == []
    assert read(client, "/key") == {"/key": (b"first", STAFF)}


@pytest.mark.suite("console")
def test_conflicts_are_decided_in_the_dialog(browser: Browser, server: testing.Server) -> None:
    client = server.client(**DEPLOY)
    for name in "abc":
        client.create(f"/rivals/{name}", b"old", STAFF, makepath=True)
    client.create("/rivals/member", ephemeral=True)
    server.client(**DEPLOY).delete("/rivals", recursive=True)
    rival = server.client(**DEPLOY)
    for name in "ab":
        rival.create(f"/rivals/{name}", b"default", makepath=True)
    with contextlib.closing(Tab(browser, port_of(server))) as tab:
        tab.open("tree", path="/rivals", tab="changes")
        tab.button("Sign in").first.click()
        tab.sign_in("ops", "secret")
        tab.page.locator(".run", has_text="Deleted").get_by_role("button", name="Undo").click()
        counts = tab.page.locator(".plan-counts")
        tab.shows("since written or deleted 2 znodes", "/rivals/a is more open than before")
        tab.shows("Conflict at /rivals/b with digest:deploy")
        expect(tab.button("Restore")).to_be_in_viewport(ratio=1)
        tab.button("Take the older for all").click()
        expect(counts).to_contain_text("Create1Change3")
        tab.page.get_by_text("Conflict at /rivals/b").click()
        tab.button("Keep the newer").last.click()
        expect(counts).to_contain_text("Create1Change2")
        expect(tab.button("Keep the newer").last).to_be_focused()
        expect(tab.button("Keep the newer").last).to_be_in_viewport()
        tab.button("Restore").click()
        tab.shows("Restored", "/rivals/b is kept", "has lost the ephemeral /rivals/member")
        assert tab.errors == []
    assert [client.get(f"/rivals/{name}")[0] for name in "abc"] == [b"old", b"default", b"old"]


@pytest.mark.suite("console")
def test_each_member_restores_an_application_that_was_deleted_through_another(
    browser: Browser,
) -> None:
    with testing.ensemble(3, settings=SETTINGS) as ensemble:
        members = list(ensemble.members.values())
        for number, member in enumerate(members):
            client, app = members[number - 1].client(**DEPLOY), f"/app{number}"
            build(client, app, BATCH)
            client.create(f"{app}/config/routes/r-", sequence=True)
            client.delete(f"{app}/config/routes/r-{BATCH:010}")
            client.set(app, b"the last change")
            tree = read(client, app)
            client.delete(app, recursive=True)
            with contextlib.closing(Tab(browser, port_of(member))) as tab:
                assert undo_deletion(tab, app, app, len(tree)) <= CLICKS_MAX
            client.sync(app)
            assert read(client, app) == tree
            assert client.create(f"{app}/config/routes/r-", sequence=True).endswith(f"{BATCH + 1}")


@pytest.mark.suite("console")
def test_a_subtree_near_the_limit_is_one_entry_and_is_restored(server: testing.Server) -> None:
    client, worker = server.client(**DEPLOY), server.client(timeout=120)
    tree = build(client, "/large", 49_500)
    api = Api(port_of(server)).user("digest ops:secret")
    (obstacle,) = api.get("/subtree/deletion", path="/large/config")["undo_obstacles"]
    assert "time limit" in obstacle
    delete_amid_writes(client, worker, "/large", tree)
    times = [time.monotonic()]
    (entry,) = api.get("/history/subtree", path="/large", op="delete")["changes"]
    times.append(time.monotonic())
    assert (entry["znodes"], entry["complete"]) == (len(tree), True)
    query = {"path": entry["path"], "zxid": hex(int(entry["first_zxid"], 16) - 1)}
    plan = api.get("/restore", **query)["plan"]
    times.append(time.monotonic())
    assert api.code("POST", "/restore", {"plan": plan}, **query) == "ok"
    times.append(time.monotonic())
    listing, planning, restoring = (f"{times[at + 1] - times[at]:.1f} s" for at in range(3))
    print(
        f"\n{len(tree)} znodes: listed in {listing}, planned in {planning}, restored in {restoring}"
    )
    assert read(client, "/large/config") == tree


def build_groups(client: KazooClient, top: str, closed: str = "") -> Tree:
    """Create 30 znodes. The group `closed` has 7 of them, and ops may not create its children."""
    client.create(top, b"top", STAFF, makepath=True)
    for group, children in (("g1", 6), ("g2", 6), ("g3", 6), ("g4", 7)):
        client.create(f"{top}/{group}", b"group", STAFF[1:] if group == closed else STAFF)
        for number in range(children):
            client.create(f"{top}/{group}/{number}", b"old", STAFF)
    return read(client, top)


def open_changes(tab: Tab, path: str) -> Locator:
    """Sign in as ops, and return the entries that are deletions."""
    tab.open("tree", path=path, tab="changes")
    tab.button("Sign in").first.click()
    tab.sign_in("ops", "secret")
    return tab.page.locator(".run", has_text="Deleted")


@pytest.mark.suite("console")
def test_one_undo_returns_what_30_sessions_deleted_and_every_member_knows(browser: Browser) -> None:
    with testing.ensemble(3, settings=SETTINGS) as ensemble:
        first, second, _ = ensemble.members.values()
        client, worker = first.client(**DEPLOY), second.client(**WORKER)
        client.create("/app/queue", makepath=True)
        tree = build_groups(client, "/app/cfg")
        scripts = [first.client(**DEPLOY) for _ in tree]
        for script, path in zip(scripts, reversed(tree), strict=True):
            script.delete(path)
            script.stop()
            worker.set("/app/queue", b"busy")
        for _ in range(40):
            worker.delete(worker.create("/app/queue/job-", sequence=True))
        with contextlib.closing(Tab(browser, port_of(first))) as tab:
            entry = open_changes(tab, "/app")
            expect(entry).to_have_count(1)
            expect(entry).to_contain_text("/app/cfg 30 znodes")
            expect(entry).to_contain_text("30 sessions")
            expect(tab.page.locator(".run", has_text="digest:worker")).to_have_count(1)
            entry.get_by_role("button", name="Undo…").click()
            expect(tab.page.locator(".plan-counts")).to_contain_text("Create30Change0Delete0")
            tab.button("Restore").click()
            tab.shows("/app/cfg: 30 created.")
            assert read(client, "/app/cfg") == tree
            tab.page.reload()
            expect(entry).to_contain_text("Undone by digest:ops at")
            entry.get_by_role("button", name="digest:deploy").click()
            expect(tab.page.locator(".run", has_text="digest:worker")).to_have_count(0)
            expect(entry).to_have_count(1)
            assert tab.errors == []
        worker.sync("/")
        with contextlib.closing(Tab(browser, port_of(second))) as tab:
            expect(open_changes(tab, "/app")).to_contain_text("Undone by digest:ops at")
            expect(tab.page.locator(".run").first).to_contain_text("Undo by digest:ops at")
            expect(tab.button("Review…")).to_have_count(1)
            assert tab.errors == []


@pytest.mark.suite("console")
def test_a_partial_result_is_a_warning_that_stays(browser: Browser, server: testing.Server) -> None:
    build_groups(server.client(**DEPLOY), "/partial/cfg", closed="g1")
    server.client(**DEPLOY).delete("/partial/cfg", recursive=True)
    with contextlib.closing(Tab(browser, port_of(server))) as tab:
        open_changes(tab, "/partial/cfg/g2").get_by_role("button", name="Undo…").click()
        tab.shows("The whole action deleted 30 znodes in /partial/cfg")
        tab.page.get_by_role("dialog").get_by_role("link", name="/partial/cfg").click()
        entry = tab.page.locator(".run", has_text="Deleted/partial/cfg 30 znodes")
        entry.get_by_role("button", name="Undo…").click()
        tab.shows("7 znodes will still be missing")
        tab.button("Restore").click()
        expect(entry).to_contain_text("Partly undone by digest:ops")
        tab.button("Data").click()
        tab.button("Changes").click()
        expect(tab.page.locator(".result .notice.warning").first).to_contain_text("Partly restored")
        tab.shows("7 znodes are still missing", "may not read", "zkd undo /partial/cfg --action 0x")
        tab.shows("/partial/cfg: 23 created.", "Skipped: /partial/cfg/g1.")
        assert tab.errors == []


# -- the API ---------------------------------------------------------------------------------------


@pytest.fixture(name="ops")
def _ops(server: testing.Server) -> Api:
    return Api(port_of(server)).user("digest ops:secret")


@pytest.fixture(name="deploy")
def _deploy(ops: Api) -> Api:
    """A caller without a role."""
    return ops.user("digest deploy:secret")


def newest(api: Api, path: str, op: str = "delete", index: int = 0) -> Any:
    changes = api.get("/history/subtree", path=path)["changes"]
    return [one for one in changes if one["op"] == op][index]


def query_of(entry: Any, **decisions: str) -> dict[str, str]:
    return {"path": entry["action_path"], "action": entry["action"], **decisions}


def apply(api: Api, query: dict[str, str], plan: Any = None) -> Any:
    shown = (plan or api.get("/restore", **query))["plan"]
    return api.send("POST", "/restore", {"plan": shown}, **query).json


@pytest.mark.suite("console")
def test_a_repeat_writes_nothing_and_keeps_a_later_deletion(
    server: testing.Server, ops: Api
) -> None:
    client = server.client(**DEPLOY)
    build_groups(client, "/repeat")
    server.client(**DEPLOY).delete("/repeat", recursive=True)
    query = query_of(newest(ops, "/repeat"))
    plan = ops.get("/restore", **query)
    assert (apply(ops, query, plan)["created"], plan["undone"]) == (30, None)
    client.delete("/repeat/g2", recursive=True)
    before = client.exists("/zookeeper").pzxid
    for again in (apply(ops, query, plan), apply(ops, query)):
        assert (again["created"], again["undone"]["by"]) == (0, "digest:ops")
    assert (client.exists("/repeat/g2"), client.exists("/zookeeper").pzxid) == (None, before)
    assert apply(ops, query_of(newest(ops, "/repeat")))["created"] == 7


@pytest.mark.suite("console")
def test_another_user_finishes_a_partial_undo(
    server: testing.Server, ops: Api, deploy: Api
) -> None:
    client = server.client(**DEPLOY)
    client.create("/rights", acl=STAFF)
    for path in ("/rights/top", "/rights/top/a", "/rights/top/a/b"):
        client.create(path, b"old", [PUBLISHED[0], STAFF[1]])
    server.client(**DEPLOY).delete("/rights/top", recursive=True)
    query = query_of(newest(ops, "/rights"))
    part = apply(ops, query)
    assert (part["created"], part["missing_reasons"]) == (1, {"unwritable": 2})
    assert (part["finished"], newest(ops, "/rights")["undone"]) == (False, None)
    rest = apply(deploy, query)
    assert (rest["created"], rest["missing"], rest["finished"]) == (2, 0, True)
    assert newest(ops, "/rights")["undone"]["by"] == "digest:deploy"


@pytest.mark.suite("console")
def test_only_the_same_session_may_keep_writing_an_overridden_znode(
    server: testing.Server, ops: Api
) -> None:
    client, worker = server.client(**DEPLOY), server.client(**WORKER)
    for name in ("busy", "other", "quiet"):
        client.create(f"/writing/{name}", b"good", makepath=True)
    script = server.client(**DEPLOY)
    for name in ("busy", "other", "quiet"):
        script.set(f"/writing/{name}", b"bad")
    entry = newest(ops, "/writing", "setData")
    for _ in range(3):
        worker.set("/writing/busy", b"routine")
    query = query_of(entry, older_routine="digest:worker")
    plan = ops.get("/restore", **query)
    group = {"author": "digest:worker", "count": 1, "path": "/writing/busy", "kept": 0}
    assert (plan["routine_conflicts"], plan["changed"]) == ([group], 3)
    client.set("/writing/busy", b"by hand")
    for _ in range(3):
        worker.set("/writing/busy", b"routine")
    refusal = apply(ops, query, plan)
    assert (refusal["code"], "/writing/busy" in refusal["error"]) == ("bad_version", True)

    plan = ops.get("/restore", **query)
    worker.set("/writing/busy", b"after the plan")
    client.set("/writing/other", b"by hand")
    with interrupted(server, lambda: ops.send("POST", "/restore", plan, **query)) as run:
        worker.set_async("/writing/busy", b"during the undo")
        run.until_waiting(2)
    assert (run.answer()["changed"], run.answer()["overwritten"]) == (2, [])
    values = [client.get(f"/writing/{name}")[0] for name in ("busy", "other", "quiet")]
    assert values == [b"good", b"by hand", b"good"]


@pytest.mark.suite("console")
def test_routine_writes_do_not_bury_a_deletion(server: testing.Server, ops: Api) -> None:
    client, worker = server.client(**DEPLOY), server.client(**WORKER)
    client.create("/buried/queue", makepath=True)
    build_groups(client, "/buried/cfg")
    server.client(**DEPLOY).delete("/buried/cfg", recursive=True)
    for _ in range(240):
        worker.create_async("/buried/queue/job")
        last = worker.delete_async("/buried/queue/job")
    last.get()

    def listed(**query: object) -> list[tuple[str, int]]:
        changes = ops.pages("/history/subtree", "changes", path="/buried", op="delete", **query)
        return [(one["author"], one["count"]) for one in changes]

    until(lambda: listed(routine="fold") == [("digest:worker", 240), ("digest:deploy", 30)])
    page = ops.get("/history/subtree", path="/buried", op="delete", routine="fold")
    assert [one["action"] is None for one in page["changes"]] == [True, False]
    assert listed(by="digest:deploy", limit=1) == [("digest:deploy", 30)]
    assert len(listed(by="digest:worker", limit=100)) == 240


@pytest.mark.suite("console")
def test_a_caller_without_a_role_learns_no_author_and_no_closed_path(
    server: testing.Server, ops: Api, deploy: Api
) -> None:
    shared = [*STAFF, make_digest_acl("worker", "secret", all=True)]
    client = server.client(auth_data=[("digest", "ops:secret")])
    client.create("/leak", acl=STAFF[:1])
    for path in ("/leak/closed", "/leak/team", "/leak/team/a", "/leak/team/b", "/leak/team/c"):
        client.create(path, b"old", shared)
    script, worker = server.client(**WORKER), server.client(**WORKER)
    for path in ("/leak/closed", "/leak/team/a", "/leak/team/b", "/leak/team/c"):
        script.set(path, b"bad")
    query = query_of(newest(ops, "/leak/team", "setData"))
    for _ in range(3):
        worker.set("/leak/team/a", b"routine")
    server.client(**WORKER).set("/leak/team/b", b"by hand")
    assert ops.get("/restore", **query)["part_of"]["path"] == "/leak"
    plan = deploy.get("/restore", **query)
    assert (plan["part_of"], plan["conflict_count"], plan["changed"]) == (None, 2, 1)
    assert apply(ops, query)["changed"] == 1

    repeat = apply(deploy, query)
    pages = [deploy.get("/history/subtree", path="/leak/team", routine=how) for how in ("", "fold")]
    assert repeat["undone"]["by"] is None
    assert [one["undone"] for one in pages[0]["changes"] if one["undone"]] == [repeat["undone"]]
    text = str([plan, repeat, pages])
    sessions = [hex(one.client_id[0]) for one in (script, worker)]
    assert [word for word in ("digest:", "127.0.0.1", "closed", *sessions) if word in text] == []
    assert (
        deploy.code("GET", "/history/subtree", path="/leak/team", by="digest:worker") == "no_auth"
    )
    assert deploy.code("GET", "/restore", **query, older_routine="digest:worker") == "no_auth"
    assert apply(deploy, query | {"older_routine": "*"})["changed"] == 1


def test_cursors_are_dropped_beyond_their_bytes() -> None:
    cursors = Cursors[bytes](len, 10)
    old, *kept = (cursors.add(bytes(5)) for _ in range(3))
    assert [cursors.place(cursor) for cursor in kept] == [bytes(5)] * 2
    with pytest.raises(ApiError, match="expired"):
        cursors.place(old)
