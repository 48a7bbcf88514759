"""The console in Chromium: charts, outages, members, tenants, backups and the sign-in form."""

from __future__ import annotations

import contextlib
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from kazoo.security import make_digest_acl_credential
from playwright.sync_api import Browser, Locator, expect

from tests.harness.admin import ON, Api, port_of
from tests.harness.certificates import Authority
from tests.harness.ensemble import Ensemble
from tests.harness.servers import free_port, write_config
from tests.harness.waiting import until
from tests.integration.console.browser import Tab, chromium
from zkd import testing
from zkd.config.properties import parse
from zkd.server.admin.console.samples import FIELDS, MINUTE_MS, SampleFile, SampleStore

pytestmark = pytest.mark.needs("chromium")

SECURE = Path(__file__).parents[3] / "conf" / "secure.cfg"
TENANT = {"tenant.shop.paths": "/shop", "tenant.shop.znodes": 4, "tenant.shop.watches": 10}
OPS = f"digest:{make_digest_acl_credential('ops', 'secret')}"
RECORD_LABELS = """
    const fillText = CanvasRenderingContext2D.prototype.fillText;
    const clearRect = CanvasRenderingContext2D.prototype.clearRect;
    CanvasRenderingContext2D.prototype.clearRect = function (...all) {
        this.canvas.labels = [];
        clearRect.apply(this, all);
    };
    CanvasRenderingContext2D.prototype.fillText = function (text, ...rest) {
        this.canvas.labels.push(text);
        fillText.call(this, text, ...rest);
    };
"""


def write_past(data_dir: Path) -> None:
    """Write the samples of a run that began 20 hours ago with a peak, and lasted 10 hours."""
    store, began_ms = SampleStore(), int(time.time() * 1000) - 20 * 60 * MINUTE_MS
    for step in range(2400):
        values = dict.fromkeys(FIELDS, 2) | {"reads_per_s": 2 if step else 7770}
        store.record(began_ms + 15_000 * step, values)
    data_dir.mkdir(parents=True, exist_ok=True)
    SampleFile(data_dir, 0).write([], store.peaks)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Server]:
    role = {"role.backup": f"digest:{make_digest_acl_credential('ops', 'secret')}"}
    server = testing.Server(
        {**ON, **TENANT, **role, "admin.serverPort": free_port(), "frontends": 1}
    )
    with contextlib.closing(server):
        write_past(server.data_dir)
        server.start()
        yield server


@contextlib.contextmanager
def console(browser: Browser, port: int) -> Iterator[Tab]:
    """A tab in which no script may fail."""
    with contextlib.closing(Tab(browser, port, viewport={"width": 1280, "height": 800})) as tab:
        yield tab
        assert tab.errors == []


@pytest.fixture
def tab(browser: Browser, server: testing.Server) -> Iterator[Tab]:
    with console(browser, port_of(server)) as tab:
        yield tab


def row(tab: Tab, table: str, text: str) -> Locator:
    rows = tab.page.get_by_role("table", name=table, exact=True).get_by_role("row")
    return rows.filter(has_text=text)


def zkd(*arguments: object) -> int:
    command = [sys.executable, "-m", "zkd", *map(str, arguments)]
    return subprocess.run(command, check=False).returncode


@pytest.mark.suite("console")
def test_charts_reach_back_a_day_with_several_times_and_whole_counts(tab: Tab) -> None:
    tab.page.add_init_script(RECORD_LABELS)
    tab.open("charts")
    tab.press(tab.button("24 h"))
    tab.shows("the highest value of each minute")
    tab.reach(tab.page.get_by_role("img", name="Requests"))
    tab.page.keyboard.press("Home")
    tab.page.keyboard.press("ArrowRight")
    tab.shows("Reads 7.77k")
    canvas = tab.page.get_by_role("img", name="Sessions. The").locator("canvas")

    def labels(form: str) -> list[str]:
        drawn = canvas.evaluate("(one) => one.labels ?? []")
        return [one for one in drawn if re.fullmatch(form, one)]

    until(lambda: labels("[^:]*") == ["0", "1", "2"], why=lambda: labels(".*"))
    until(lambda: len(labels(r"\d\d:\d\d")) >= 3, why=lambda: labels(".*"))
    tab.press(tab.button("10 min"))
    tab.shows("second by second")
    until(lambda: len(labels(".*:.*")) >= 3)


@pytest.mark.suite("console")
def test_samples_outlast_a_restart_which_is_a_gap(server: testing.Server) -> None:
    api = Api(port_of(server))
    saved = until(
        lambda: [one for one in SampleFile(server.data_dir, 0).read() if one.values[0] < 2]
    )
    server.stop()
    stopped_ms = time.time() * 1000
    server.start()
    until(lambda: api.get("/series", since_ms=int(stopped_ms))["samples"])
    assert saved[0].as_object() in api.get("/series")["samples"]
    day = api.get("/series", minutes=1440)["samples"]
    assert day[0]["reads_per_s"] == 7770
    assert next(one for one in day if one["time_ms"] > stopped_ms)["after_gap"]
    assert api.code("GET", "/series", minutes=1441) == "bad_request"


@pytest.mark.suite("console")
def test_a_tenant_is_shown_against_its_limits(tab: Tab, server: testing.Server) -> None:
    client = server.client()
    client.create("/shop/a/b", b"12345", makepath=True)
    client.get("/shop/a", watch=lambda event: None)
    tab.open("tenants")
    for text in ("1 of 10", "3 of 4", "5 B"):
        expect(row(tab, "Tenants", "shop")).to_contain_text(text)


@pytest.mark.suite("console")
def test_backups_go_from_the_commands_to_a_result(
    tab: Tab, server: testing.Server, tmp_path: Path
) -> None:
    tab.open("backups")
    tab.shows("No backup is set up", "zkd backup -s /etc/zkd/zoo.cfg", "systemctl restart zkd")
    assert zkd("snapshot", "--data", server.data_dir) == 0
    put = f"cat > {tmp_path}/unmounted/{{name}}"
    assert zkd("backup", "--data", server.data_dir, "--put", put) != 0
    api = Api(port_of(server))
    until(lambda: api.get("/backups")["members"][0]["backup"])
    tab.page.reload()
    tab.shows("The last backup of this server failed", "no success yet", "1 file")
    expect(row(tab, "Backups", "This server")).to_contain_text(re.compile(r"Failed \d.* ago"))
    assert "unmounted" not in tab.page.content()
    expect(tab.main).not_to_contain_text("`")
    (own,) = api.user("digest ops:secret").get("/backups")["members"]
    assert "unmounted" in own["backup"]["error"]


@contextlib.contextmanager
def secure_sample(authority: Authority, folder: Path, more: dict[str, object]) -> Iterator[int]:
    """Run conf/secure.cfg with more settings, and yield the port of its admin server."""
    port, own = free_port(), authority.issue("server")
    settings = {entry.key: entry.value for entry in parse(SECURE.read_text())[0]} | more
    settings |= {"dataDir": folder / "data", "frontends": 1}
    settings |= {"secureClientPort": free_port(), "admin.serverPort": port}
    for prefix in ("ssl.", "ssl.quorum."):
        settings[f"{prefix}keyStore.location"] = own
        settings[f"{prefix}trustStore.location"] = authority.trusted
    write_config(folder / "zoo.cfg", settings)
    command = [sys.executable, "-m", "zkd", "serve", folder / "zoo.cfg"]
    with open(folder / "log", "wb") as log, subprocess.Popen(command, stderr=log) as process:
        try:
            until(lambda: b"server.ready" in (folder / "log").read_bytes())
            yield port
        finally:
            process.terminate()


@pytest.mark.suite("console")
def test_a_certificate_is_offered_first_where_clients_need_one(
    browser: Browser, tmp_path: Path
) -> None:
    authority = Authority(tmp_path)
    https: dict[str, object] = {"admin.forceHttps": "true", "admin.needClientAuth": "true"}
    with secure_sample(authority, tmp_path, https | {"role.admin": "x509:CN=ops,O=zkd"}) as port:
        origin, pem = f"https://127.0.0.1:{port}", authority.issue("ops")
        own = [{"origin": origin, "certPath": pem, "keyPath": pem}]
        tab = Tab(browser, port, client_certificates=own, ignore_https_errors=True)
        with contextlib.closing(tab):
            tab.origin = origin
            tab.open("ensemble")
            tab.shows("your browser's client certificate")
            tab.press(tab.button("Sign in"))
            tab.shows("Standalone")


@pytest.mark.suite("console")
def test_the_secure_sample_explains_its_sign_in(browser: Browser, tmp_path: Path) -> None:
    with (
        secure_sample(Authority(tmp_path), tmp_path, {"role.monitor": OPS}) as port,
        console(browser, port) as tab,
    ):
        tab.open("ensemble")
        tab.shows("This connection has no client certificate", "role.monitor", "admin.forceHttps")
        tab.sign_in("ops", "mistyped")
        tab.shows("Access denied")
        expect(tab.page.locator(".user")).to_contain_text("unverified")
        tab.press(tab.button("Sign out"))
        tab.shows("Sign in to zkd")
        tab.sign_in("ops", "secret")
        tab.shows("Standalone")
        expect(tab.page.locator(".user")).to_have_text("ops")


@pytest.mark.suite("console")
def test_an_ensemble_from_health_to_an_outage(browser: Browser, tmp_path: Path) -> None:
    """The console runs on a follower, and the server lines have no client ports."""
    with Ensemble(3, **ON, **TENANT, frontends=1) as three:
        leader = three.leader()
        own, other = (sid for sid in three.servers if sid != leader)
        ports = {sid: port_of(server) for sid, server in three.servers.items()}
        client = three.client(other)
        client.create("/shop")
        client.get("/shop", watch=lambda event: None)
        assert zkd("backup", "--data", three.servers[other].data_dir, "--to", tmp_path) == 0
        with console(browser, ports[own]) as tab:
            dot = tab.page.locator(".server .dot")
            tab.open("tenants")
            tab.shows("1 of 10", f"on server {other}", "1 of 4")
            tab.open("backups")
            expect(row(tab, "Backups", f"Server {other}")).to_contain_text("Good")
            expect(row(tab, "Backups", f"Server {own}")).to_contain_text("Not set up")
            tab.open("ensemble")
            expect(tab.page.locator(".disk .bar")).to_have_count(3)
            for sid in (leader, other):
                link = row(tab, "Members", f"Server {sid}").get_by_role("link")
                expect(link).to_have_attribute("href", f"http://127.0.0.1:{ports[sid]}/console/")
            expect(dot).to_have_attribute("aria-label", "serving")

            client.stop()
            began_ms = time.time() * 1000
            three.kill(other)
            expect(row(tab, "Members", f"Server {other}")).to_contain_text(
                re.compile("Down.*since")
            )
            tab.open("tenants")
            tab.shows(f"Server {other} is not included")
            tab.open("ensemble")
            three.kill(leader)
            both_down = re.compile(r"quorum.*\b{}\b.*\b{}\b".format(*sorted((leader, other))))
            expect(tab.page.locator(".health .notice:visible").first).to_contain_text(both_down)
            tab.shows("no clients", "Since ")
            expect(tab.page.locator(".health .notice:visible")).to_have_count(1)
            expect(dot).to_have_attribute("aria-label", "not serving")
            tab.open("charts")
            expect(tab.main).to_contain_text(both_down)

        def beginnings() -> list[int] | None:
            found = Api(port_of(three.servers[own])).get("/overview")
            members = {one["id"]: one["absent_since_ms"] for one in found["members"]}
            times = [members[leader], members[own], found["problems"][0]["since_ms"]]
            return times if all(times) else None

        before = until(beginnings)
        assert all(began_ms < time_ms for time_ms in before)
        three.servers[own].stop()
        three.servers[own].log.write_text("")
        three.start(own)
        assert until(beginnings) == before
