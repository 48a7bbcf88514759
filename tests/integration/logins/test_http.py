"""Tokens, the end of logins, sign-in by redirect and roles on the admin port of a real server."""

from __future__ import annotations

import html
import http.client
import http.server
import json
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest
from kazoo.exceptions import NoAuthError
from kazoo.security import make_acl, make_digest_acl, make_digest_acl_credential
from playwright.sync_api import expect

from tests.harness.admin import ON, Answer, ask, port_of
from tests.harness.passes import LABEL, RECHECK_S, Passes
from tests.harness.waiting import until
from tests.integration.console.browser import Tab, chromium
from zkd import testing
from zkd.server.admin.web.guesses import GUESSES_MAX
from zkd.server.admin.web.logins import EXPIRED, NO_ANSWER

GROUPS = {"ann": ["@staff"], "mon": ["@watch"], "bak": [], "adm": [], "bob": []}
SCRAPER = make_digest_acl_credential("scraper", "long secret")
SETTINGS = {
    **ON,
    "admin.reading.auth": "true",
    "admin.hosts": "zk.example.com",
    "admin.rateLimiterIntervalInMS": 0,
    "auth.timeout": "2s",
    "console.write": "true",
    "plugin.observer.change_stream.enabled": "true",
    "role.monitor": f"pass:@watch, digest:{SCRAPER}",
    "role.backup": "pass:bak",
    "role.admin": "pass:adm",
}
JSON = {"Content-Type": "application/json"}


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Passes]:
    folder = tmp_path_factory.mktemp("site")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(folder))
        yield Passes(folder, groups=GROUPS, passwords={"ann": "two words"})


@pytest.fixture(scope="module")
def server(installed: Passes) -> Iterator[testing.Server]:
    with testing.server(SETTINGS, frontends=1) as server:
        root = server.client(auth_data=[("digest", "root:secret")])
        acl = [make_digest_acl("root", "secret", all=True), make_acl("pass", "@staff", read=True)]
        root.create("/staff", b"for staff", acl)
        root.set_acls("/", acl)
        until(lambda: ask(port_of(server), "/readyz").status == 200)
        yield server


def test_the_start_warns_that_roles_are_not_required(server: testing.Server) -> None:
    until(lambda: "config.finding key=roles.required" in server.log.read_text())


@pytest.fixture
def passes(installed: Passes) -> Iterator[Passes]:
    yield installed
    installed.change()


@pytest.fixture(scope="module")
def port(server: testing.Server) -> int:
    return port_of(server)


def bearer(user: str, end: float = 0) -> str:
    return f"Bearer pass.{user}.{end}"


def post(port: int, route: str, body: Any, **headers: str) -> Answer:
    sent = json.dumps(body).encode()
    return ask(port, f"/api/v1{route}", method="POST", body=sent, headers=JSON | headers)


def cookie_of(answer: Answer) -> dict[str, str]:
    return {"Cookie": answer.headers["set-cookie"].partition(";")[0]}


def me(port: int, cookie: dict[str, str]) -> Any:
    return ask(port, "/api/v1/me", headers=cookie).json


def stream(port: int, headers: dict[str, str]) -> http.client.HTTPResponse:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    connection.request("GET", "/changes", headers=headers | {"Connection": "close"})
    answer = connection.getresponse()
    assert answer.status == 200
    return answer


def test_a_bearer_token_goes_to_the_provider_that_accepts_it(port: int) -> None:
    for word, scheme in (("Bearer", "pass"), ("bearer ", "ticket"), ("BEARER", "pass")):
        found = ask(port, "/api/v1/me", authorization=f"{word} {scheme}.ann.0").json
        assert found["user"] == "ann"
        assert found["identities"] == [{"scheme": scheme, "id": one} for one in ("ann", "@staff")]
    assert ask(port, "/api/v1/me", authorization="Bearer plain.ann.0").status == 401


def test_a_refusal_names_the_bearer_scheme_and_logs_no_token(
    port: int, server: testing.Server
) -> None:
    assert ask(port, "/commands/stat").headers["www-authenticate"] == 'Bearer realm="zkd"'
    wrong = ask(port, "/commands/stat", authorization="Bearer hidden:token")
    expired = ask(port, "/commands/stat", authorization=bearer("ann", 1))
    for answer in (wrong, expired):
        assert answer.status == 401
        assert answer.headers["www-authenticate"].endswith('error="invalid_token"')
    assert EXPIRED in expired.json["error"]
    assert ask(port, "/commands/srst", authorization=bearer("ann")).status == 200
    until(lambda: "user=ann command=stat_reset" in server.log.read_text())
    assert "hidden" not in server.log.read_text()


def test_a_password_with_a_space_works_on_every_kind_of_route(port: int) -> None:
    header = {"Authorization": "pass ann:two words"}
    for path in ("/commands/stat", "/api/v1/znode?path=/staff"):
        assert ask(port, path, headers=header).status == 200
    stream(port, header).close()


def test_a_back_end_that_does_not_answer_costs_no_guess_and_no_sign_in(
    port: int, passes: Passes
) -> None:
    cookie = cookie_of(post(port, "/login", {"scheme": "pass", "password": "pass.ann.0"}))
    passes.change(down=True)
    for number in range(2 * GUESSES_MAX):
        answer = ask(port, "/commands/stat", authorization=f"pass ann:{number}")
        assert (answer.status, answer.headers["retry-after"]) == (503, "3")
    passes.change(delay_s=4.5)
    assert ask(port, "/commands/stat", authorization="pass ann:late").status == 503
    passes.change(down=True)
    assert me(port, cookie)["user"] == "ann"
    passes.change()
    assert ask(port, "/commands/stat", authorization="pass ann:new").status == 401


def test_expired_tokens_of_one_address_keep_no_valid_token_out(port: int) -> None:
    for end in range(2, 2 + 2 * GUESSES_MAX):
        assert ask(port, "/commands/stat", authorization=bearer("ann", end)).status == 401
    new = bearer("ann", time.time() + 60)
    assert ask(port, "/api/v1/me", authorization=new).json["user"] == "ann"


def test_the_form_takes_a_token_that_the_header_takes(port: int) -> None:
    token = "pass.ann." + "0" * 60_000
    assert ask(port, "/api/v1/me", authorization=f"Bearer {token}").json["user"] == "ann"
    signed = post(port, "/login", {"scheme": "pass", "password": token})
    assert me(port, cookie_of(signed))["user"] == "ann"
    assert post(port, "/login", {"scheme": "digest", "password": token}).status == 413
    assert post(port, "/login", {"scheme": "pass", "password": token + "0" * 9000}).status == 413


def test_a_sign_in_and_a_silent_stream_end_with_their_token(port: int) -> None:
    end = time.time() + 4
    signed = post(port, "/login", {"scheme": "pass", "password": f"pass.ann.{end}"})
    assert signed.json["expires_ms"] == int(end * 1000)
    streams = [stream(port, cookie_of(signed)), stream(port, {"Authorization": bearer("ann", end)})]
    for one in streams:
        one.read()
        assert end <= time.time()
    assert not me(port, cookie_of(signed))["signed_in"]


def test_a_slow_body_changes_nothing_after_its_login_has_ended(
    port: int, server: testing.Server
) -> None:
    snapshot = ask(port, "/commands/snapshot", authorization=bearer("bak")).body
    root = server.client(auth_data=[("digest", "root:secret")])
    root.create("/late", b"early")
    end = time.time() + 2
    requests = [
        ("POST", "/commands/restore", "adm", snapshot),
        ("PUT", "/api/v1/znode?path=/late", "ann", b'{"data": "late", "version": 0}'),
    ]
    connections = [http.client.HTTPConnection("127.0.0.1", port, timeout=10) for _ in requests]
    for connection, (method, path, user, body) in zip(connections, requests, strict=True):
        headers = JSON | {"Authorization": bearer(user, end), "Content-Length": str(len(body))}
        connection.request(method, path, body[:-1], headers)
    until(lambda: time.time() > end)
    for connection, (*_, body) in zip(connections, requests, strict=True):
        with closing(connection):
            connection.send(body[-1:])
            assert connection.getresponse().status == 401
    assert root.get("/late")[0] == b"early"


def test_a_sign_in_and_a_stream_follow_a_lost_group_and_a_revocation(
    port: int, passes: Passes
) -> None:
    cookie = cookie_of(post(port, "/login", {"scheme": "pass", "password": "pass.ann.0"}))
    assert ask(port, "/api/v1/znode?path=/staff", headers=cookie).status == 200
    reading = stream(port, {"Authorization": bearer("ann")})
    passes.change(groups={"ann": []})
    changed = time.monotonic()
    reading.read()
    until(lambda: time.monotonic() > changed + RECHECK_S)
    assert ask(port, "/api/v1/znode?path=/staff", headers=cookie).status == 403
    passes.change(groups={})
    until(lambda: not me(port, cookie)["signed_in"])
    passes.change()
    assert not me(port, cookie)["signed_in"]


# -- roles ---------------------------------------------------------------------------------------

LOWEST = {
    "GET /commands/monitor": "mon",
    "GET /commands/connections": "mon",
    "GET /commands/initial_configuration": "mon",
    "GET /api/v1/overview": "mon",
    "GET /api/v1/sessions": "mon",
    "GET /api/v1/callers": "mon",
    "GET /commands/snapshot?streaming=false": "bak",
    "GET /commands/stat_reset": "adm",
    "GET /commands/set_trace_mask?traceMask=306": "adm",
    "POST /commands/shed_connections": "adm",
    "POST /commands/restore": "adm",
    "DELETE /api/v1/sessions/0x1": "adm",
    "GET /api/v1/znode?path=/staff": None,
    "GET /api/v1/children?path=/": None,
    "GET /api/v1/history?path=/deleted": None,
    "DELETE /api/v1/znode?path=/staff&version=0": None,
}


@pytest.mark.parametrize(("asked", "lowest"), LOWEST.items())
def test_a_role_admits_without_permissions_on_the_root(
    port: int, asked: str, lowest: str | None
) -> None:
    method, path = asked.split()
    users = ["bob", "mon", "bak", "adm"]
    statuses = {one: ask(port, path, method=method, authorization=bearer(one)) for one in users}
    refused = [user for user, answer in statuses.items() if answer.status == 403]
    assert refused == users[: users.index(lowest) if lowest else None]
    assert {answer.status for answer in statuses.values()} <= {200, 400, 403, 404}


def test_a_role_opens_no_znode_and_its_hash_is_not_shown(port: int, server: testing.Server) -> None:
    header = "digest scraper:long secret"
    assert ask(port, "/api/v1/me", authorization=header).json["role"] == "monitor"
    answer = ask(port, "/commands/system_properties", authorization=header)
    assert b"digest:scraper:***" in answer.body
    assert SCRAPER.partition(":")[2].encode() not in answer.body
    assert ask(port, "/commands/stat", authorization="digest scraper:made up").status == 403
    assert "role.monitor" in ask(port, "/api/v1/top", authorization=bearer("bob")).json["error"]
    assert ask(port, "/api/v1/me", authorization=bearer("adm")).json["may_close_sessions"]
    with pytest.raises(NoAuthError):
        server.client(auth_data=[("pass", "pass.adm.0")]).get("/staff")


# -- sign-in by redirect -------------------------------------------------------------------------


def begin(port: int, page: str = "", **headers: str) -> tuple[dict[str, str], Answer]:
    """The query that the identity provider gets, and the server's answer."""
    page = page or f"http://127.0.0.1:{port}/console/#/tree?path=/staff"
    answer = post(port, "/sign-in", {"scheme": "pass", "page": page}, **headers)
    return dict(parse_qsl(urlsplit(answer.json["url"]).query)), answer


def come_back(port: int, cookie: dict[str, str], **query: Any) -> Answer:
    return ask(port, f"/api/v1/sign-in/return?{urlencode(query)}", headers=cookie)


def test_a_state_is_for_one_browser_and_one_use(port: int, passes: Passes) -> None:
    (sent, begun), (_, other) = begin(port), begin(port)
    second_tab, _ = begin(port, **cookie_of(begun))
    assert sent["back"] == f"http://127.0.0.1:{port}/api/v1/sign-in/return"
    for cookie in ({}, cookie_of(other)):
        assert come_back(port, cookie, state=sent["state"], user="ann").status == 401
    answer = come_back(port, cookie_of(begun), state=sent["state"], user="ann")
    assert (answer.status, answer.headers["location"]) == (
        303,
        "../../../console/#/tree?path=/staff",
    )
    assert come_back(port, cookie_of(begun), state=sent["state"], user="ann").status == 401
    assert come_back(port, cookie_of(begun), state=second_tab["state"], user="bob").status == 303
    assert me(port, cookie_of(answer))["user"] == "ann"
    passes.change(groups={})
    until(lambda: not me(port, cookie_of(answer))["signed_in"])


def test_a_sign_in_by_redirect_ends_the_earlier_sign_in(port: int) -> None:
    earlier = cookie_of(post(port, "/login", {"scheme": "pass", "password": "pass.bob.0"}))
    sent, begun = begin(port, **earlier)
    assert me(port, earlier)["user"] == "bob"
    assert come_back(port, cookie_of(begun), state=sent["state"], user="ann").status == 303
    assert not me(port, earlier)["signed_in"]


def test_the_addresses_are_those_of_a_proxy_with_tls_and_a_prefix(port: int) -> None:
    site = "https://zk.example.com"
    sent, begun = begin(port, f"{site}/zk/1/console/#/top", Origin=site)
    assert sent["back"] == f"{site}/zk/1/api/v1/sign-in/return"
    assert (
        "Path=/zk/1/api/v1/sign-in; HttpOnly; SameSite=Lax; Secure" in begun.headers["set-cookie"]
    )
    answer = come_back(port, cookie_of(begun), state=sent["state"], user="ann")
    assert "Path=/zk/1/; HttpOnly; SameSite=Strict; Secure" in answer.headers["set-cookie"]


def test_a_sign_in_begins_only_for_this_console_and_a_scheme_that_has_one(port: int) -> None:
    own = f"http://127.0.0.1:{port}"
    for page in ("https://other.invalid/console/", f"{own}@other.invalid/console/", own, None):
        assert post(port, "/sign-in", {"scheme": "pass", "page": page}).status == 400
    for scheme in ("digest", "unknown"):
        assert post(port, "/sign-in", {"scheme": scheme, "page": f"{own}/console/"}).status == 401


@pytest.mark.parametrize(
    ("query", "down", "status", "text"),
    [
        ({"user": "<i>eve"}, False, 401, "&lt;i&gt;eve is unknown"),
        ({"user": "ann", "end": 1}, False, 401, "past"),
        ({}, False, 401, "scheme pass"),
        ({"user": "ann"}, True, 503, NO_ANSWER),
    ],
)
def test_a_failed_sign_in_is_explained_in_text(
    port: int, passes: Passes, query: dict[str, Any], down: bool, status: int, text: str
) -> None:
    sent, begun = begin(port)
    passes.change(down=down)
    answer = come_back(port, cookie_of(begun), state=sent["state"], **query)
    assert (answer.status, "set-cookie" in answer.headers) == (status, False)
    assert text in answer.body.decode()


class IdentityProvider(http.server.BaseHTTPRequestHandler):
    """Asks for a name, and sends the browser back with it."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        form = f'<form method="post" action="{html.escape(self.path)}">'
        self.wfile.write(f'{form}<label>Name<input name="user"></label></form>'.encode())

    def do_POST(self) -> None:
        query = dict(parse_qsl(urlsplit(self.path).query))
        form = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.send_response(302)
        self.send_header("Location", f"{query['back']}?state={query['state']}&{form}")
        self.end_headers()


@pytest.mark.suite("console")
def test_a_browser_signs_in_at_another_site_and_comes_back_to_its_page(
    port: int, passes: Passes, tmp_path: Path
) -> None:
    with (
        http.server.ThreadingHTTPServer(("127.0.0.1", 0), IdentityProvider) as provider,
        chromium() as browser,
        closing(Tab(browser, port)) as tab,
    ):
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        passes.change(url=f"http://localhost:{provider.server_port}/")  # another site

        def sign_in(name: str) -> None:
            tab.press(tab.button(LABEL))
            tab.page.get_by_label("Name", exact=True).fill(name)
            tab.page.keyboard.press("Enter")

        try:
            tab.open("tree", path="/staff")
            sign_in("<i>eve")
            tab.shows("Sign-in failed", "<i>eve is unknown")
            tab.page.screenshot(path=tmp_path / "failed.png")
            tab.press(tab.link("Back to the console"))
            sign_in("ann")
            tab.shows("for staff")
        finally:
            provider.shutdown()
        tab.press(tab.button("Sign out"))
        tab.page.get_by_label("Scheme").select_option("ticket")
        expect(tab.page.get_by_label("User")).to_have_count(0)
        tab.page.screenshot(path=tmp_path / "sign-in.png")
        tab.enter(tab.page.get_by_label("Token"), "ticket.bob.0 ")
        tab.page.keyboard.press("Enter")
        expect(tab.page.locator(".account")).to_contain_text("bob")
        assert tab.errors == []
