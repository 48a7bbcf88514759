"""A team's member without a role, under a closed root: identities, denials and ACLs."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Iterator
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.security import ACL, OPEN_ACL_UNSAFE, make_acl, make_digest_acl
from playwright.sync_api import expect

from tests.harness.admin import ON, Api, interrupted, port_of
from tests.harness.passes import Passes
from tests.integration.console.browser import Tab, chromium
from zkd import cli, testing

SETTINGS = {
    **ON,
    "console.write": "true",
    "admin.reading.auth": "true",
    "flush.interval": 20,
    "maxSessionTimeout": 120_000,
    "acl.default.team.path": "/team/defaulted",
    "acl.default.team.acl": "pass:@unheard:r",
}
GROUPS = {"ann": ["@team"], "eve": [], "root": []}
ROOT = make_acl("pass", "root", all=True)
TEAM = make_acl("pass", "@team", all=True)
TEAM_READS = make_acl("pass", "@team", read=True)
EVE = make_acl("pass", "eve", all=True)
NEW_READS = make_acl("pass", "@new", read=True)
BOB = make_digest_acl("bob", "secret", write=True)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[testing.Server]:
    folder = tmp_path_factory.mktemp("site")
    Passes(folder, groups=GROUPS, passwords=dict.fromkeys(GROUPS, "secret"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(folder))
        with testing.server(SETTINGS, frontends=1) as server:
            yield server


@pytest.fixture(scope="module")
def root(server: testing.Server) -> KazooClient:
    root = server.client(auth_data=[("pass", "root:secret")], timeout=120)
    root.set_acls("/", [ROOT])
    root.create("/team", acl=[ROOT, TEAM])
    root.create("/team/frozen", acl=[ROOT, TEAM_READS, BOB])
    root.create("/other", acl=[ROOT, make_acl("pass", "@unheard", all=True)])
    return root


@pytest.fixture(scope="module")
def ann(server: testing.Server, root: KazooClient) -> Api:
    return Api(port_of(server)).user("pass ann:secret")


@pytest.fixture(scope="module")
def shared_tab(server: testing.Server, root: KazooClient) -> Iterator[Tab]:
    with chromium() as browser, contextlib.closing(Tab(browser, port_of(server))) as tab:
        tab.open("access")
        login = {"scheme": "pass", "user": "ann", "password": "secret"}
        sign_in = "async (body) => (await import('./lib/api.js')).send('POST', 'login', {}, body)"
        tab.page.evaluate(sign_in, login)
        tab.page.reload()
        yield tab


@pytest.fixture
def tab(shared_tab: Tab) -> Iterator[Tab]:
    yield shared_tab
    errors, shared_tab.errors = shared_tab.errors, []
    assert errors == []


# -- denials -------------------------------------------------------------------------------------


def test_the_api_explains_as_the_shell_does(
    ann: Api, server: testing.Server, root: KazooClient, capsys: pytest.CaptureFixture[str]
) -> None:
    root.create("/team/open", acl=[make_acl("world", "anyone", read=True), BOB])
    shell = ("shell", "-s", f"127.0.0.1:{server.port}", "--json", "-a", "digest:joe:secret")
    assert cli.main([*shell, "why", "set", "/team/open"]) == 0
    said = json.loads(capsys.readouterr().out)
    found = ann.get("/why", path="/team/open", operation="set")
    assert found.keys() == said.keys() | {"shows_acl", "hint"}
    assert (found["verdict"], found["permission"]) == ("refused", "WRITE")
    assert (found["reason"], found["notes"]) == (said["reason"], said["notes"][:1])
    assert [note.endswith(" WRITE to digest:bob") for note in found["notes"]] == [True]
    found = ann.get("/why", path="/team/new", operation="create")
    assert (found["verdict"], found["acl_of"]) == ("allowed", "/team")
    assert found["reason"] == "the entry pass:@team:cdrwa matches pass:@team"


@pytest.mark.parametrize("operation", ["get", "set", "getAcl", "setAcl"])
def test_an_explanation_has_no_acl_that_a_client_could_not_read(ann: Api, operation: str) -> None:
    found = ann.get("/why", path="/other", operation=operation)
    assert (found["verdict"], found["shows_acl"]) == ("refused", False)
    texts = [
        ann.send("GET", "/why", path=path, operation=operation).body.decode()
        for path in ("/other", "/team/frozen")
    ]
    texts.append(ann.send("GET", "/why", path="/team/defaulted", operation="create").body.decode())
    assert [one for one in texts if "unheard" in one or BOB.id.id[4:] in one] == []


def test_a_wrong_digest_password_is_named_only_if_it_is_the_cause(
    root: KazooClient, ann: Api
) -> None:
    named = make_digest_acl("bob", "secret", read=True, admin=True)
    root.create("/team/mistyped", acl=[make_digest_acl("bob", "other", all=True), named])
    root.set_acls("/", [ROOT, named])
    try:
        bob = ann.user("digest bob:secret")
        mistyped = bob.get("/why", path="/team/mistyped", operation="set")["notes"]
        unnamed = bob.get("/why", path="/", operation="set")["notes"]
    finally:
        root.set_acls("/", [ROOT])
    assert all(term in mistyped[-1] for term in ("digest:bob ", "another password"))
    assert [note.endswith(" WRITE to pass:root") for note in unnamed] == [True]


def test_a_bad_question_is_refused(ann: Api) -> None:
    assert ann.code("GET", "/why", path="/team", operation="fly") == "bad_request"
    assert ann.code("GET", "/why", path="/", operation="delete") == "bad_request"
    assert ann.code("GET", "/why", path="/team/none") == "no_node"


def test_a_refusal_has_the_question_that_explains_it(ann: Api) -> None:
    refusal = ann.send("POST", "/znode", {"data": None}, path="/team/frozen/new").json
    assert refusal["why"] == {"path": "/team/frozen/new", "operation": "create"}
    assert ann.get("/why", **refusal["why"])["verdict"] == "refused"
    assert ann.send("GET", "/children", path="/").json["why"]["path"] == "/"
    assert "why" not in ann.send("GET", "/sessions").json, (
        "it needs a role, and no ACL explains that"
    )


@pytest.mark.suite("console")
def test_access_denied_leads_to_the_identities_and_the_reason(tab: Tab) -> None:
    tab.open("tree", path="/other")
    denial = tab.page.get_by_role("region", name="Znode")
    expect(denial).to_contain_text("Access denied")
    expect(denial).not_to_contain_text("`")
    expect(denial).not_to_contain_text("digest")
    tab.press(denial.get_by_role("link", name="Why?"))
    tab.shows("Loginpass:ann", "Groupspass:@team", "connectionip:127.0.0.1", "Rolenone")
    tab.shows("Denied", "This needs READ in the ACL of /other")
    expect(tab.main).not_to_contain_text("digest")
    tab.page.get_by_label("Operation").select_option("set")
    tab.enter(tab.page.get_by_label("Path"), "/team/frozen")
    tab.page.keyboard.press("Enter")
    tab.shows("The ACL grants WRITE to pass:root, digest:bob.")


@pytest.mark.suite("console")
def test_names_read_well_and_idle_paths_are_not_ranked(tab: Tab) -> None:
    users = ["CN=app,O=Acme,bob", "sasl:operator,super:", "CN=a\\,b"]
    top = {
        "standalone": True,
        "silent_members": [],
        "read_paths": [{"path": "/idle", "per_s": 0.04, "count": 9}],
        "costly_clients": [
            {"session": hex(n), "user": one, "per_s": 2} for n, one in enumerate(users)
        ],
    }
    tab.page.route("**/api/v1/top*", lambda route: route.fulfill(json=top))
    tab.open("top")
    tab.shows("No recent reads")
    names = ["bob (CN=app,O=Acme)", "sasl:operator (superuser)", "CN=a\\,b"]
    expect(tab.page.locator(".client")).to_have_text(names)
    tab.page.unroute("**/api/v1/top*")


@pytest.mark.suite("console")
def test_a_name_has_a_whole_line_on_a_phone(tab: Tab) -> None:
    row = {"id": "0x1", "address": "10.0.0.7:50312", "user": "alexandra.montgomery@example.org"}
    page = {"standalone": False, "silent_members": [], "total": 1, "matching": 1, "sessions": [row]}
    wide = tab.page.viewport_size
    assert wide is not None
    tab.page.route("**/api/v1/sessions*", lambda route: route.fulfill(json=page))
    tab.page.set_viewport_size({"width": 390, "height": 800})
    tab.open("sessions")
    lines = tab.page.locator(".client bdi").evaluate("name => name.getClientRects().length")
    tab.page.set_viewport_size(wide)
    tab.page.unroute("**/api/v1/sessions*")
    assert lines == 1


# -- undo ----------------------------------------------------------------------------------------


@pytest.mark.suite("console")
def test_the_first_version_returns_without_its_acl(tab: Tab, root: KazooClient) -> None:
    root.create("/team/key", b"first", [ROOT, TEAM, EVE])
    root.set("/team/key", b"typo")
    root.set_acls("/team/key", [ROOT, TEAM])
    tab.open("tree", path="/team/key", tab="history")
    tab.page.locator(".change", has_text="Created").click()
    tab.button("Restore this version…").click()
    dialog = tab.page.get_by_role("dialog")
    expect(dialog.get_by_label("Difference of the data")).to_have_text("\N{MINUS SIGN}typo+first")
    tab.button("Data and ACL").click()
    expect(dialog).to_contain_text("pass:eve gains create, delete, read, write, admin")
    expect(dialog.get_by_label("Difference of the ACL")).to_contain_text("+pass:eve:cdrwa")
    dialog.get_by_role("button", name="Data", exact=True).click()
    expect(dialog.locator(".plan")).to_have_text("Change/team/key data")
    tab.button("Restore").click()
    tab.shows("/team/key: 1 changed.")
    assert (root.get("/team/key")[0], root.get_acls("/team/key")[0]) == (b"first", [ROOT, TEAM])


def test_a_plan_has_the_differences_and_the_acls_of_deleted_znodes(
    root: KazooClient, ann: Api
) -> None:
    root.create("/team/undo", b"old", [ROOT, TEAM, BOB])
    zxid = root.create("/team/undo/gone", acl=[ROOT, EVE, BOB], include_data=True)[1].czxid
    root.delete("/team/undo/gone")
    root.set("/team/undo", b"new")
    root.set_acls("/team/undo", [ROOT, TEAM])
    query = {"path": "/team/undo", "zxid": hex(zxid)}
    (data,) = ann.get("/restore", **query, op="setData")["differences"]
    assert ([side["data"] for side in data["data"]], data["acl"]) == (["bmV3", "b2xk"], None)
    (acl,) = ann.get("/restore", **query, op="setAcl")["differences"]
    assert (acl["data"], acl["acl"][1][-1]["id"]) == (None, "bob:x")
    assert "eve" not in json.dumps(ann.get("/restore", **query))
    plan = ann.user("pass root:secret").get("/restore", **query, scope="missing")
    assert [one["id"] for one in plan["admitted_to_created"]] == ["root", "eve", "bob:x"]


# -- the ACLs of a subtree -----------------------------------------------------------------------


def edit(mode: str, id_: str, perms: str, scheme: str = "pass") -> dict[str, Any]:
    return {"mode": mode, "acl": [{"scheme": scheme, "id": id_, "perms": perms}]}


def planned(api: Api, path: str, body: dict[str, Any]) -> Any:
    answer = api.send("POST", "/subtree/acl/plan", body, path=path)
    assert answer.status == 200, answer.body
    return answer.json


def carried_out(api: Api, plan: Any, body: dict[str, Any], **more: bool) -> Any:
    sent = body | more | {"plan": plan["plan"]}
    return api.send("POST", "/subtree/acl", sent, path=plan["path"]).json


def plant(root: KazooClient, top: str, below: dict[str, list[ACL]]) -> None:
    for name, acl in {"": [ROOT, TEAM], **below}.items():
        root.create(top + name, acl=acl)


def acls_of(root: KazooClient, top: str, *names: str) -> list[list[ACL]]:
    return [root.get_acls(top + name)[0] for name in names]


@pytest.mark.suite("console")
def test_a_new_group_is_added_to_each_acl_that_the_user_may_change(
    tab: Tab, root: KazooClient
) -> None:
    below = {"/a": [TEAM, BOB, ROOT], "/frozen": [ROOT, TEAM_READS], "/shut": [ROOT]}
    plant(root, "/team/app", below | {"/shut/hidden": [ROOT, TEAM], "/frozen/b": [ROOT, TEAM]})
    tab.open("tree", path="/team/app", tab="details")
    tab.press(tab.button("Edit subtree ACLs"))
    expect(tab.page.get_by_label("Scheme")).to_have_value("pass")
    tab.enter(tab.page.get_by_label("ID", exact=True), "@new")
    tab.page.keyboard.press("Enter")
    tab.shows("Change3Unchanged0Skip2", "pass:@new gains read at 3 znodes")
    tab.shows("You lack the admin permission./team/app/frozen", "too./team/app/shut")
    expect(tab.main).not_to_contain_text("hidden")
    assert acls_of(root, "/team/app", "") == [[ROOT, TEAM]]
    tab.press(tab.button("Change 3 ACLs"))
    expect(tab.page.get_by_role("table", name="ACL", exact=True)).to_contain_text("@new")
    assert acls_of(root, "/team/app", *below, "/shut/hidden", "/frozen/b") == [
        [TEAM, BOB, ROOT, NEW_READS], [ROOT, TEAM_READS], [ROOT], [ROOT, TEAM],
        [ROOT, TEAM, NEW_READS],
    ]  # fmt: skip


def test_a_user_is_removed_without_a_password(root: KazooClient, ann: Api) -> None:
    other = make_digest_acl("bob", "other", read=True, write=True)
    plant(root, "/team/left", {"/a": [ROOT, TEAM, BOB], "/b": [ROOT, TEAM, other]})
    body = edit("remove", "bob", "w", "digest")
    plan = planned(ann, "/team/left", body)
    assert (plan["changed"], plan["unchanged"], plan["gains"]["count"]) == (2, 1, 0)
    assert plan["losses"]["entries"] == [
        {"scheme": "digest", "id": "bob:x", "perms": "w", "znodes": 2}
    ]
    assert carried_out(ann, plan, body)["complete"]
    reads = make_digest_acl("bob", "other", read=True)
    assert acls_of(root, "/team/left", "/a", "/b") == [[ROOT, TEAM], [ROOT, TEAM, reads]]


def test_a_lockout_needs_force_and_reaches_every_znode(root: KazooClient, ann: Api) -> None:
    plant(root, "/team/given", {"/a": [TEAM, ROOT], "/a/b": OPEN_ACL_UNSAFE})
    root.create("/team/given/own", acl=[TEAM])
    plan = planned(ann, "/team/given", edit("remove", "@team", "cdrwa"))
    assert plan["skipped"] == {"empty": {"count": 1, "paths": ["/team/given/own"]}}
    body = edit("replace", "root", "cdrwa")
    plan = planned(ann, "/team/given", body)
    assert plan["locked_out"]["count"] == 4
    assert {one["id"] for one in plan["losses"]["entries"]} == {"@team", "anyone"}
    assert carried_out(ann, plan, body)["code"] == "lockout"
    assert carried_out(ann, plan, body, force=True)["changed"] == 4
    assert acls_of(root, "/team/given", "", "/a", "/a/b", "/own") == [[ROOT]] * 4


def test_a_plan_outlasts_new_locks_but_no_other_acl(root: KazooClient, ann: Api) -> None:
    plant(root, "/team/busy", {"/lock-1": [ROOT, TEAM]})
    body = edit("add", "@new", "r")
    plan = planned(ann, "/team/busy", body)
    root.create("/team/busy/secret", acl=[TEAM])
    assert carried_out(ann, plan, body)["code"] == "bad_version"
    for name in ("secret", "lock-1"):
        root.delete(f"/team/busy/{name}")
    root.create("/team/busy/lock-2", acl=[ROOT, TEAM], ephemeral=True)
    assert carried_out(ann, plan, body)["changed"] == 2
    assert planned(ann, "/team/busy", body)["changed"] == 0


def test_a_refusal_leaves_the_znodes_above_it_open(
    server: testing.Server, root: KazooClient, ann: Api
) -> None:
    plant(root, "/team/raced", {"/a": [ROOT, TEAM]})
    body = edit("replace", "root", "cdrwa")
    body |= {"plan": planned(ann, "/team/raced", body)["plan"], "force": True}
    with interrupted(
        server, lambda: ann.send("POST", "/subtree/acl", body, path="/team/raced")
    ) as run:
        root.set_acls_async("/team/raced/a", [ROOT, TEAM, EVE])
        run.until_waiting(2)
    assert run.answer()["code"] == "bad_version"
    assert acls_of(root, "/team/raced", "", "/a") == [[ROOT, TEAM], [ROOT, TEAM, EVE]]


def test_a_bad_edit_is_refused(ann: Api) -> None:
    def code(body: dict[str, Any], path: str = "/team") -> str:
        return ann.code("POST", "/subtree/acl/plan", body, path=path)

    bad = [edit("merge", "a", "r"), edit("add", "a", "z"), edit("add", "a", "r", "none")]
    bad += [edit("remove", "", "r", "auth"), {"mode": "remove", "acl": []}, {"mode": []}]
    assert {code(body) for body in bad} == {"bad_request"}
    assert ann.code("POST", "/subtree/acl", edit("add", "a", "r"), path="/team") == "bad_request"
    paths = ("/team/frozen", "/other", "/zookeeper")
    assert [code(edit("add", "a", "r"), one) for one in paths] == ["no_auth", "no_auth", "refused"]


@pytest.mark.suite("scale")
def test_a_subtree_near_the_limit_is_handed_over_in_several_requests(
    root: KazooClient, ann: Api
) -> None:
    plant(root, "/team/large", {f"/{folder}": [ROOT, TEAM] for folder in range(99)})
    for folder in range(99):
        with root.transaction() as multi:
            for number in range(500):
                multi.create(f"/team/large/{folder}/{number}", acl=[ROOT, TEAM])
    body, began = edit("replace", "root", "cdrwa"), time.monotonic()
    steps = [planned(ann, "/team/large", body)]
    planning_s = time.monotonic() - began
    while not steps[-1].get("complete"):
        steps.append(carried_out(ann, steps[-1], body, force=True))
    times = f"planned in {planning_s:.1f} s, done after {time.monotonic() - began:.1f} s"
    print(f"\n{steps[0]['changed']} ACLs in {len(steps) - 1} requests: {times}")
    assert sum(step["changed"] for step in steps[1:]) == steps[0]["changed"] == 49_600
    assert planned(ann.user("pass root:secret"), "/team/large", body)["unchanged"] == 49_600
