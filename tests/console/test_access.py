"""A team's member without a role, under a closed root: identities, denials and ACLs."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl, make_digest_acl
from playwright.sync_api import expect

from tests.console.browser import Tab, chromium
from tests.harness.admin import ON, port_of
from tests.harness.console_api import Api
from tests.harness.passes import Passes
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
    assert found["notes"] == ["the ACL grants WRITE to digest:bob"]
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
    assert "names digest:bob with another password" in mistyped[-1]
    assert unnamed == ["the ACL grants WRITE to pass:root"]


def test_a_bad_question_is_refused(ann: Api) -> None:
    assert ann.code("GET", "/why", path="/team", operation="fly") == "bad_request"
    assert ann.code("GET", "/why", path="/", operation="delete") == "bad_request"
    assert ann.code("GET", "/why", path="/team/none") == "no_node"


def test_a_refusal_has_the_question_that_explains_it(ann: Api) -> None:
    refusal = ann.send("POST", "/znode", {"data": None}, path="/team/frozen/new").json
    assert refusal["why"] == {"path": "/team/frozen/new", "operation": "create"}
    assert ann.get("/why", **refusal["why"])["verdict"] == "refused"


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


def test_names_read_well_and_idle_paths_are_not_ranked(tab: Tab) -> None:
    users = ["CN=app,O=Acme,bob", "sasl:operator,super:", "CN=a\\,b"]
    top = {
        "standalone": True,
        "silent_members": [],
        "read_paths": [{"path": "/idle", "per_s": 0.04, "count": 9}],
        "clients": [{"session": hex(n), "user": one, "per_s": 2} for n, one in enumerate(users)],
    }
    tab.page.route("**/api/v1/top*", lambda route: route.fulfill(json=top))
    tab.open("top")
    tab.shows("No recent reads.")
    names = ["bob (CN=app,O=Acme)", "sasl:operator (superuser)", "CN=a\\,b"]
    expect(tab.page.locator(".client")).to_have_text(names)
    tab.page.unroute("**/api/v1/top*")
