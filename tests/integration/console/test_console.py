"""The console in Chromium, against a real server. Every control is used by the keyboard alone.

The tests are in one file so that they share the browser and the server.
"""

from __future__ import annotations

import contextlib
import functools
import gzip
import http.server
import json
import re
import threading
from collections.abc import Iterator
from itertools import cycle, islice
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl
from playwright.sync_api import Browser, expect

from tests.harness import wire
from tests.harness.admin import ON, OPERATED, Api, ask, port_of
from tests.harness.process_tree import still
from tests.harness.servers import ROOT, free_port
from tests.harness.waiting import until
from tests.integration.console import libraries
from tests.integration.console.browser import Tab, check_clean, chromium
from zkd import testing

pytestmark = pytest.mark.needs("chromium")

MARKUP = "<img src=x onerror=window.ran=1>"
SCRIPT = f"<script>window.ran=1</script>{MARKUP}[a](javascript:window.ran=1)"
DESKTOP = {"width": 1280, "height": 800}
PHONE = {"width": 390, "height": 800}


@pytest.fixture(scope="module")
def port() -> int:
    return free_port()


@pytest.fixture(scope="module")
def server(port: int) -> Iterator[testing.Server]:
    settings = {**OPERATED, "admin.serverPort": port, "console.write": "true"}
    settings |= {"slow.request.ms": 1, "maxSessionTimeout": 60000, "flush.interval": 20}
    settings |= {"tenant.app.paths": "/app", "tenant.app.watches": 1000}
    with testing.server(settings) as server:
        port_of(server)
        yield server


@pytest.fixture(scope="module")
def alice(server: testing.Server, port: int) -> KazooClient:
    """A client that has made the tree, holds a lock and watches a znode."""
    client = server.client(auth_data=[("digest", "alice:secret")], timeout=60)
    client.create("/app/config", b'{"pool": 8, "id": 9007199254740993}', makepath=True)
    client.set("/app/config", b'{"pool": 16, "id": 9007199254740993}')
    client.create("/app/packed", gzip.compress(b"was compressed"))
    client.create("/app/private", b"for bob", [make_digest_acl("bob", "secret", all=True)])
    client.create("/app/jobs")
    jobs = client.transaction()
    for number in range(250):
        jobs.create(f"/app/jobs/job-{number:03}")
    jobs.commit()
    client.create("/zookeeper/quota/app/zookeeper_limits", b"count=1000,bytes=-1", makepath=True)
    client.create("/zookeeper/quota/app/zookeeper_stats", b"count=0,bytes=0")
    client.create("/locks/report/lock-", ephemeral=True, sequence=True, makepath=True)
    client.get("/app/config", watch=lambda event: None)
    until(lambda: ask(port, "/api/v1/locks").json.get("locks"))  # the tree's file has it all
    return client


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def shared_tab(browser: Browser, port: int, alice: KazooClient) -> Iterator[Tab]:
    with contextlib.closing(Tab(browser, port, viewport=DESKTOP)) as tab:
        tab.open("ensemble")
        tab.press(tab.button("Sign in"))
        tab.sign_in("alice", "secret")
        yield tab


@pytest.fixture
def tab(shared_tab: Tab) -> Iterator[Tab]:
    """A tab in which alice is signed in. No script may fail, and no request leave the origin."""
    yield shared_tab
    check_clean(shared_tab)


@pytest.fixture
def visitor(browser: Browser, port: int, alice: KazooClient) -> Iterator[Tab]:
    """A new tab without a sign-in, with the same checks."""
    with contextlib.closing(Tab(browser, port, viewport=DESKTOP)) as tab:
        yield tab
        check_clean(tab)


@pytest.fixture(scope="module")
def modules(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return libraries.install(tmp_path_factory.mktemp("node"))


def session_of(client: KazooClient) -> str:
    return hex(client.client_id[0])


@pytest.mark.suite("console")
def test_the_first_page_shows_the_member_and_leads_to_a_runbook(tab: Tab) -> None:
    tab.press(tab.link("Ensemble"))
    expect(tab.page.get_by_role("table", name="Members")).to_contain_text("Standalone")
    tab.shows("free", "Elections", "Expirations")
    tab.press(tab.link("Runbooks"))
    tab.press(tab.link("Disk full"))
    expect(tab.page.locator("h1")).to_have_text("Disk full")
    runbook = (ROOT / "docs/runbooks/disk-full.md").read_text()
    command = re.search(r"(?m)^\$ .*", runbook)[0]
    expect(tab.page.locator("pre").first).to_contain_text(command)
    tab.press(tab.link("Runbooks"))
    tab.press(tab.link("One client overloads the ensemble"))
    expect(tab.page.get_by_role("cell", name="ops/s").first).to_be_visible()


@pytest.mark.suite("console")
def test_charts_show_values_and_the_arrow_keys_read_them(tab: Tab) -> None:
    tab.press(tab.link("Charts"))
    expect(tab.page.locator("canvas")).to_have_count(10)
    expect(tab.main).to_contain_text(re.compile(r"Memory [\d.]+ MB"))
    tab.reach(tab.page.get_by_role("img", name="Requests"))
    tab.page.keyboard.press("ArrowLeft")
    expect(tab.page.locator(".legend-time").first).to_have_text(re.compile(r"\d\d:\d\d:\d\d"))


@pytest.mark.suite("console")
def test_a_members_samples_keep_their_peaks_and_gaps_on_the_common_time_axis(tab: Tab) -> None:
    rows = [(5, False, 4), (41, False, 9), (45, False, 1), (65, False, 2), (95, True, 3)]
    samples = [{"time_ms": ms, "after_gap": gap, "lag_ms": lag} for ms, gap, lag in rows]
    call = 'async (member) => (await import("./lib/series.js")).resampled(member, 6, 10)'
    peaks = tab.page.evaluate(call, {"time_ms": 100, "samples": samples})
    assert [peak.get("lag_ms") for peak in peaks] == [9, 2, 2, None, None, 3]


@pytest.mark.suite("console")
def test_the_tree_is_walked_paged_filtered_and_searched(tab: Tab) -> None:
    entries, focus = tab.page.locator(".entries a"), tab.page.locator(":focus")
    tab.press(tab.link("Tree"))
    tab.press(entries.filter(has_text="app"))
    expect(focus).to_contain_text("config")
    tab.page.keyboard.press("ArrowDown")
    tab.page.keyboard.press("ArrowRight")
    tab.shows("1–100 of 250")
    expect(focus).to_contain_text("job-000")
    tab.press(tab.button("Next page"))
    tab.shows("101–200 of 250", "job-100")
    tab.enter(tab.page.get_by_role("searchbox", name="Names that start with"), "job-24")
    expect(entries).to_have_count(10)
    tab.enter(tab.page.get_by_role("searchbox", name="Search names"), "PACK")
    tab.page.keyboard.press("Enter")
    tab.press(tab.link("/app/packed"))
    tab.shows("was compressed")
    tab.press(tab.button("Stored"))
    tab.shows("000000  1f 8b 08")


@pytest.mark.suite("console")
def test_a_znode_shows_its_data_stat_acl_quota_and_history(tab: Tab) -> None:
    tab.open("tree", path="/app/config")
    tab.shows('"pool": 16,\n  "id": 9007199254740993')
    tab.press(tab.button("Hex"))
    tab.shows("7b 22 70 6f")
    tab.press(tab.button("Stat and ACL"))
    tab.shows("anyone", "of 1,000", "1 znode, 36 B")
    tab.press(tab.button("History"))
    expect(tab.page.locator(".diff .removed")).to_contain_text('"pool": 8,')
    expect(tab.page.locator(".diff .added")).to_contain_text('"pool": 16,')
    expect(tab.page.locator(".change").first).to_contain_text("alice")
    tab.open("tree", path="/app/jobs", tab="details")
    tab.shows("251 znodes")
    tab.open("tree", path="/app/private")
    tab.shows("Access denied")
    tab.open("tree", path="/app/missing")
    tab.shows("This znode does not exist")


def test_an_edit_does_not_overwrite_another_change_unasked(tab: Tab, alice: KazooClient) -> None:
    alice.create("/edited", b"a=1\r\nb=1\r\n")
    tab.open("tree", path="/edited")
    tab.press(tab.button("Edit"))
    tab.enter(tab.page.get_by_label("Data of version 0"), "a=2\nb=ü\n")
    alice.set("/edited", b"a=1\r\nb=other\r\n")
    tab.press(tab.button("Save"))
    tab.shows("Not saved", "Version 1 was written", "b=other")
    assert alice.get("/edited")[0] == b"a=1\r\nb=other\r\n"
    tab.press(tab.button("Overwrite version 1"))
    tab.shows("Saved as version 2")
    assert alice.get("/edited")[0] == "a=2\r\nb=ü\r\n".encode()


def test_binary_data_are_edited_as_hex(tab: Tab, alice: KazooClient) -> None:
    alice.create("/binary", b"\xff\x00")
    tab.open("tree", path="/binary")
    tab.press(tab.button("Edit"))
    field = tab.page.get_by_label("Data of version 0, as hex")
    tab.enter(field, "ff 0")
    tab.press(tab.button("Save"))
    tab.shows("two hexadecimal digits")
    tab.enter(field, "fe 01")
    tab.press(tab.button("Save"))
    tab.shows("Saved as version 1")
    assert alice.get("/binary")[0] == b"\xfe\x01"


@pytest.mark.suite("console")
def test_a_znode_is_created_and_deleted(tab: Tab, alice: KazooClient) -> None:
    name = "a b+c&d=e#f?%41"
    tab.open("tree", path="/app")
    tab.shows("4 children")
    tab.press(tab.button("New child"))
    tab.enter(tab.page.get_by_label("Name", exact=True), name)
    tab.press(tab.button("Create"))
    expect(tab.page.locator(".znode-head h2")).to_contain_text(name)
    assert alice.exists(f"/app/{name}")
    tab.press(tab.button("Delete"))
    confirm = tab.page.get_by_role("dialog").get_by_role("button", name="Delete")
    expect(confirm).to_have_attribute("aria-disabled", "false")
    tab.press(confirm)
    tab.shows("4 children")
    assert not alice.exists(f"/app/{name}")


@pytest.mark.suite("console")
def test_a_waiter_for_a_lock_is_found_and_its_session_closed(
    tab: Tab, server: testing.Server, alice: KazooClient
) -> None:
    bob = server.client(auth_data=[("digest", "bob:secret")])
    waiter = bob.create("/locks/report/lock-", ephemeral=True, sequence=True)
    bob.get("/app/packed", watch=lambda event: None)
    tab.press(tab.link("Locks"))
    expect(tab.page.get_by_role("row").filter(has_text="Holding")).to_contain_text("alice")
    expect(tab.page.get_by_role("row").filter(has_text="no. 1")).to_contain_text("bob")
    tab.press(tab.link("Sessions"))
    tab.enter(tab.page.get_by_role("searchbox", name="Filter by ID"), "bob")
    expect(tab.page.locator("tbody tr")).to_have_count(1)
    tab.press(tab.link(session_of(bob)))
    tab.shows(waiter, "/app/packed", "127.0.0.1")
    tab.press(tab.button("Close session"))
    tab.shows("This deletes 1 ephemeral znode")
    tab.page.keyboard.press("Escape")
    expect(tab.page.locator("dialog")).to_have_count(0)
    assert alice.exists(waiter)
    tab.press(tab.button("Close session"))
    tab.press(tab.page.get_by_role("dialog").get_by_role("button", name="Close session"))
    tab.shows("The session is closed")
    until(lambda: not alice.exists(waiter))
    bob.stop()


@pytest.mark.suite("console")
def test_a_long_queue_is_cut_and_leads_to_all_waiters(tab: Tab, alice: KazooClient) -> None:
    for _ in range(8):
        alice.create("/queued/lock-", ephemeral=True, sequence=True, makepath=True)
    rows = tab.page.get_by_role("row").filter(has_text="/queued")
    tab.open("locks")
    expect(rows).to_have_count(5)
    tab.press(tab.link("3 more"))
    expect(rows).to_have_count(8)
    alice.delete("/queued", recursive=True)


def test_top_lists_and_slow_requests_name_their_paths(
    tab: Tab, server: testing.Server, alice: KazooClient
) -> None:
    with still(server, "storage"):
        write = alice.create_async("/delayed")
        tab.press(tab.link("Top lists"))
    write.get()
    expect(tab.page.locator(".watched_paths")).to_contain_text("/app/config")
    expect(tab.page.locator(".subtrees")).to_contain_text("/app")
    tab.press(tab.link("Slow requests"))
    row = tab.page.get_by_role("row").filter(has_text="/delayed")
    expect(row.locator(".longest").first).to_contain_text(re.compile(r"\d m?s"))


@pytest.mark.suite("console")
def test_the_costliest_client_leads_to_its_requests(tab: Tab, server: testing.Server) -> None:
    client = server.client()
    client.create("/bulky", bytes(500_000))
    tab.open("top")
    for kind, name in (("paths", "/bulky"), ("clients", session_of(client))):
        first = tab.page.locator(f".costly_{kind} li").first.filter(has_text=name)
        until(lambda first=first: client.get("/bulky") and first.count())
    tab.press(tab.link(session_of(client)))
    row = tab.page.get_by_role("row").filter(has_text="/bulky").first
    expect(row).to_contain_text(re.compile("getData.*500 kB"))
    client.delete("/bulky")
    client.stop()


def test_short_sessions_and_a_crashed_holder_have_names(tab: Tab, server: testing.Server) -> None:
    def logged_in(user: str) -> wire.Client:
        client = wire.Client(server.port, timeout_ms=60_000)
        client.ask(wire.AUTH, wire.auth("digest", f"{user}:secret".encode()))
        return client

    def poll_once() -> bool:
        with logged_in("cron") as client:
            for _ in range(50):
                client.call(wire.EXISTS, wire.watched("/app/nothing/here"))
            client.close()
        return all(tab.page.locator(kind).filter(has_text=text).count() for kind, text in tops)

    tops = [(".users", "cron"), (".costly_clients", "cron"), (".costly_paths", "Missing or hidden")]
    tab.open("top")
    until(poll_once)
    tab.press(tab.page.locator(".users").get_by_role("link", name="cron"))
    tab.shows("digest:cron", "1 of 1")
    with logged_in("crashed") as holder:
        holder.ask(wire.CREATE, wire.create("/crashed-lock", b"", wire.OPEN, 1))
    tab.open("locks", path="/crashed-lock")
    tab.shows("crashed 127.0.0.1:", "Disconnected")
    tab.press(tab.link(hex(holder.session.session)))
    tab.shows("Its last client was crashed 127.0.0.1:")
    resumed = {"session": holder.session.session, "password": holder.session.password}
    wire.Client(server.port, **resumed).close()


@pytest.mark.suite("console")
def test_an_unfinished_count_marks_all_its_figures(visitor: Tab, port: int) -> None:
    size = {"path": "/app", "znodes": 5002, "bytes": 575_000, "complete": False}
    top = Api(port).get("/top") | {"subtrees": [size]}
    visitor.page.route(re.compile(r"/v1/top\?"), lambda route: route.fulfill(json=top))
    visitor.page.route(re.compile(r"/v1/subtree\?"), lambda route: route.fulfill(json=size))
    visitor.open("top")
    visitor.shows("≥ 575 kB", "≥ 5,002")
    visitor.open("tree", path="/app", tab="details")
    visitor.shows("at least 575 kB", "at least 5,002")


def test_what_clients_chose_is_only_text(tab: Tab, server: testing.Server) -> None:
    client = server.client(auth_data=[("digest", f"{MARKUP}:secret")])
    folder = f"/{MARKUP}\u202egpj.exe"
    client.create(folder, b"first")
    client.set(folder, f"{SCRIPT}\x1b[2J".encode())
    client.set_acls(folder, [*client.get_acls(folder)[0], make_digest_acl(MARKUP, "", read=True)])
    client.create(f"{folder}/{MARKUP}lock-", ephemeral=True, sequence=True)
    overseer = json.dumps({"id": f"1-{MARKUP}\u202e-n_0000000000"}).encode()
    client.create(f"{folder}/overseer_elect/leader", overseer, ephemeral=True, makepath=True)
    client.get(folder, watch=lambda event: None)
    api = Api(port_of(server))
    until(lambda: api.pages("/search", "matches", q="overseer_elect"))  # the page searches once
    name = f"{MARKUP}\\u202egpj.exe"
    for page, parameters, texts in [
        ("tree", {"path": folder}, [name, f"{SCRIPT}\\x1b[2J"]),
        ("tree", {"path": folder, "tab": "details"}, [f"digest{MARKUP}"]),
        ("tree", {"path": folder, "tab": "history"}, ["ACL set", f"{MARKUP} 127.0.0.1"]),
        ("tree", {"path": folder, "tab": "changes"}, ["ACL set", name]),
        ("tree", {"q": MARKUP}, [name]),
        ("sessions", {}, ["Identity", MARKUP]),
        ("sessions", {"id": session_of(client)}, ["Identities", name]),
        ("sessions", {"view": "callers"}, ["Last seen", f"digest:{MARKUP}"]),
        ("locks", {}, ["Holding", name, f"Solr overseer: {MARKUP}\\u202e"]),
        ("top", {}, ["Most watched", name]),
        ("sessions", {"id": f"../{MARKUP}"}, ["is not a session ID"]),
    ]:
        tab.open(page, **parameters)
        tab.shows(*texts)
        assert tab.main.locator("img, script, a:not([href^='#/'])").count() == 0
        assert "\u202e" not in tab.page.content()
    assert tab.page.evaluate("window.ran") is None
    client.stop()


def test_markup_in_a_runbook_is_only_text(tab: Tab) -> None:
    markdown = f"{SCRIPT}\n\nA {SCRIPT} ![b](//127.0.0.1:1/b.png) <a href=x>c</a> [d](watches.md)"
    draw = """async (text) => {
        const { Markdown } = await import("./parts/markdown.js");
        const box = document.createElement("div");
        preact.render(preact.h(Markdown, { text }), box);
        const all = [...box.querySelectorAll(".prose *")];
        return [box.textContent, all.map((e) => e.getAttribute("href") ?? e.localName)];
    }"""
    text, elements = tab.page.evaluate(draw, markdown)
    assert text.count(f"<script>window.ran=1</script>{MARKUP}") == 2
    assert elements == ["p", "#/runbooks?name=watches"]


def test_no_module_turns_text_into_markup_or_code() -> None:
    own = [path for path in libraries.STATIC.rglob("*.js") if libraries.VENDOR not in path.parents]
    forbidden = re.compile(r"(?i:inner|outer|adjacent)HTML|document\.write|\beval\(|new Function")
    assert own
    assert [path.name for path in own if forbidden.search(path.read_text())] == []


@pytest.fixture
def other_origin(tmp_path: Path) -> Iterator[str]:
    """An empty page on another port. The browser sends the console's cookie from there too."""
    (tmp_path / "index.html").write_text("<!doctype html><title>Other</title><body>")
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=str(tmp_path))
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as site:
        threading.Thread(target=site.serve_forever, args=[0.01], daemon=True).start()
        yield f"http://127.0.0.1:{site.server_port}/"
        site.shutdown()


def test_a_page_of_another_origin_can_neither_read_nor_change(
    tab: Tab, other_origin: str, alice: KazooClient
) -> None:
    attempts = """async (origin) => {
        const api = `${origin}/api/v1/`, body = '{"data": "aGk=", "version": -1}';
        const headers = { "Content-Type": "application/json" };
        const ask = (route, options) => fetch(api + route, { credentials: "include", ...options })
            .then((response) => response.text(), () => "");
        const frame = document.createElement("iframe");
        frame.src = `${origin}/console/`;
        await new Promise((done) => document.body.append(Object.assign(frame, { onload: done })));
        return Promise.all([
            ask("znode?path=/app/config"),
            ask("znode?path=/app/config", { mode: "no-cors" }),
            ask("znode?path=/app/config", { method: "PUT", headers, body }),
            ask("znode?path=/app/config&version=1", { method: "DELETE" }),
            ask("znode?path=/planted", { method: "POST", headers, body }),
            ask("znode?path=/planted", { method: "POST", mode: "no-cors", body }),
            ask("logout", { method: "POST", mode: "no-cors", body: "{}" }),
        ]);
    }"""
    before = alice.get("/app/config")
    with tab.page.context.new_page() as page:
        page.goto(other_origin)
        assert page.evaluate(attempts, tab.origin) == [""] * 7
        assert page.frames[1].locator("#console").count() == 0
    assert alice.get("/app/config") == before
    assert not alice.exists("/planted")
    assert tab.page.evaluate("fetch('../api/v1/me').then((r) => r.json())")["signed_in"]


def views(alice: KazooClient) -> list[tuple[str, dict[str, str], str]]:
    """Each page with its parameters, and a text that it has when it is complete."""
    return [
        ("ensemble", {}, "Elections"),
        ("charts", {}, "Read latency"),
        ("tree", {"path": "/app/config"}, '"pool"'),
        ("tree", {"path": "/app/config", "tab": "details"}, "1 znode"),
        ("tree", {"path": "/app/config", "tab": "history"}, '"pool"'),
        ("tree", {"path": "/app/jobs"}, "job-000"),
        ("tree", {"q": "pool", "in": "values"}, "/app/config"),
        ("tree", {"path": "/app", "tab": "changes"}, "Undo"),
        ("sessions", {}, "Identity"),
        ("sessions", {"id": session_of(alice)}, "Identities"),
        ("locks", {}, "Holding"),
        ("top", {}, "Most watched"),
        ("slow", {}, "Time in each hop"),
        ("tenants", {}, "Requests/s"),
        ("backups", {}, "No backup is set up"),
        ("runbooks", {}, "Disk full"),
        ("runbooks", {"name": "disk-full"}, "Symptoms"),
        ("access", {"path": "/app/config", "operation": "set"}, "Allowed"),
    ]


@pytest.mark.needs("node")
@pytest.mark.suite("console")
@pytest.mark.parametrize("first", [0, 1])
def test_each_page_is_accessible_in_both_themes_and_fits_a_phone(
    tab: Tab, alice: KazooClient, modules: Path, visitor: Tab, first: int
) -> None:
    """The two looks alternate from page to page, so the two variants check each page in both."""
    looks = islice(cycle([("dark", PHONE), ("light", DESKTOP)]), first, None)
    axe = (modules / "axe-core/axe.min.js").read_text()
    findings = """async () => {
        const { violations } = await axe.run({ resultTypes: ["violations"], preload: false });
        return violations.filter(({ impact }) => ["serious", "critical"].includes(impact))
            .map(({ id, nodes }) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`);
    }"""

    def check(own: Tab) -> None:
        theme, size = next(looks)
        own.page.set_viewport_size(size)
        own.page.emulate_media(color_scheme=theme)
        expect(own.page.locator("html")).to_have_attribute("data-theme", theme)
        assert own.page.evaluate(findings) == [], (own.page.url, theme)
        assert own.page.evaluate("document.documentElement.scrollWidth") <= size["width"]
        for current in own.page.locator(".side [aria-current]").all():
            expect(current).to_be_in_viewport()
        own.page.set_viewport_size(DESKTOP)

    tab.page.evaluate(axe)
    for page, parameters, text in views(alice):
        tab.open(page, **parameters)
        tab.shows(text)
        tab.loaded()
        check(tab)
    tab.open("sessions", id=session_of(alice))
    tab.press(tab.button("Close session"))
    check(tab)
    tab.page.keyboard.press("Escape")
    for path, button, text in [
        ("/app", "Edit ACL", "Add entry"),
        ("/app", "Edit subtree ACLs", "Add entry"),
        ("/app", "Export", "left out"),
        ("/app", "Duplicate", "New path"),
        ("/locks", "Delete subtree", "to confirm"),
    ]:
        tab.open("tree", path=path, tab="details")
        tab.button(button).click()
        tab.shows(text)
        check(tab)
        tab.page.keyboard.press("Escape")
    tab.open("tree", path="/app/config")
    tab.press(tab.button("Edit"))
    tab.page.get_by_label("Data of version").press("Control+f")
    tab.shows("Valid JSON")
    check(tab)
    tab.press(tab.button("Cancel"))
    tab.open("tree", path="/app/config", tab="changes")
    tab.press(tab.button("Undo…").first)
    expect(tab.page.locator(".plan")).to_be_visible()
    check(tab)
    tab.page.keyboard.press("Escape")
    visitor.open("ensemble")
    visitor.press(visitor.button("Sign in"))
    visitor.page.evaluate(axe)
    check(visitor)


@pytest.mark.suite("console")
def test_a_hidden_tab_asks_nothing(visitor: Tab) -> None:
    """A headless browser hides no tab, so the test sets what the page reads."""
    hide = """(value) => {
        Object.defineProperty(document, "hidden", { value, configurable: true });
        document.dispatchEvent(new Event("visibilitychange"));
    }"""
    visitor.page.clock.install()
    visitor.open("charts")
    visitor.shows("Read latency")
    visitor.page.evaluate(hide, True)
    visitor.page.clock.fast_forward(60_000)
    asked = len(visitor.requests)
    for _ in range(5):
        visitor.page.clock.fast_forward(60_000)
    assert visitor.requests[asked:] == []
    with visitor.page.expect_request(re.compile("/series")):
        visitor.page.evaluate(hide, False)


@pytest.mark.suite("console")
def test_a_strict_server_shows_nothing_before_a_sign_in_and_offers_no_change(
    browser: Browser,
) -> None:
    port = free_port()
    settings = {**ON, "admin.serverPort": port, "admin.reading.auth": "true"}
    with testing.server(settings) as server, contextlib.closing(Tab(browser, port)) as tab:
        acl = [make_digest_acl("alice", "secret", all=True)]
        server.client().create("/plan", b"confidential", acl)
        port_of(server)
        tab.open("tree", path="/plan")
        tab.shows("Sign in to zkd")
        assert {url for url in tab.requests if "/api/" in url} == {f"{tab.origin}/api/v1/me"}
        tab.sign_in("alice", "secret")
        tab.shows("confidential", "Read-only: console.write is disabled")
        assert tab.page.get_by_role("button", name=re.compile("Edit|Delete|New")).count() == 0
        tab.press(tab.button("Sign out"))
        tab.shows("Sign in to zkd")
        assert "confidential" not in tab.page.content()

        tab.sign_in("alice", "secret")
        tab.shows("confidential")
        server.stop()
        tab.press(tab.button("History"))
        tab.shows("This server is not responding", "Version 0")
        server.start()
        tab.shows("Sign in to zkd")  # a sign-in ends with the server
        check_clean(tab)


@pytest.mark.needs("node")
@pytest.mark.suite("console")
def test_the_libraries_are_those_of_their_packages(modules: Path) -> None:
    files = [path for path in libraries.VENDOR.rglob("*") if path.is_file()]
    found = {str(path.relative_to(libraries.VENDOR)): path.read_bytes() for path in files}
    assert found == libraries.vendor_files(modules)
    assert "resolved" not in (libraries.PINS / "package-lock.json").read_text()
