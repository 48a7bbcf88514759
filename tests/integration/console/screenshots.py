"""Pictures of each page of the console, from an ensemble of three under load.

    python -m tests.integration.console.screenshots FOLDER [--seconds 90]

Each page is taken in light, in dark and at 390 pixels. The ensemble has had an election and an
expiry by then. The day before in the charts is made up. For the last pictures members are killed.
"""

from __future__ import annotations

import functools
import logging
import math
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from unittest import mock

from kazoo.security import make_digest_acl_credential
from playwright.sync_api import Browser

from tests.harness.admin import MONITORED, ON, port_of
from tests.harness.ensemble import Ensemble, lines, member
from tests.harness.passes import Passes
from tests.harness.servers import free_port
from tests.integration.console.browser import Tab, chromium
from tests.integration.console.shop import CONFIG, Shop
from tests.runner import CommandLine, run_program
from zkd import testing
from zkd.server.admin.console.samples import FIELDS, GAP_MS, MINUTE_MS, SampleFile, SampleStore

SETTINGS = {**MONITORED, "console.write": "true", "slow.request.ms": 100, "tickTime": 1000}
SETTINGS |= {"tenant.shop.paths": "/shop", "tenant.shop.znodes": 50_000}
SETTINGS |= {"tenant.shop.bytes": "2MB", "tenant.shop.watches": 200}
SETTINGS |= {"role.monitor": f"digest:{make_digest_acl_credential('ops', 'secret')}"}
LOOKS = [("phone", 390, "light"), ("dark", 1360, "dark"), ("light", 1360, "light")]
"""The name, the width in pixels and the theme of each picture of a page."""
HEIGHT = 860
Shoot = Callable[[str], None]


def three_members() -> Ensemble:
    """An ensemble whose server lines have the client ports, so that each member can ask all."""
    ensemble = Ensemble(0)
    ports = {sid: free_port() for sid in (1, 2, 3)}
    for sid, line in lines([*ports]).items():
        ensemble.lines[sid] = f"{line};127.0.0.1:{ports[sid]}"
    for sid, port in ports.items():
        ensemble.servers[sid] = member(sid, ensemble.lines, {**SETTINGS, "clientPort": port})
        write_past_day(ensemble.servers[sid].data_dir, sid)
    return ensemble


def write_past_day(data_dir: Path, sid: int) -> None:
    """Write the samples of a day that ended half an hour ago, with one hour of downtime."""
    typical = [2000, 400, 1, 3, 6, 5, 12, 25, 2, 9, 45, 10, 19, 13, 4, 12_000, 250_000_000, 40, 2]
    store, now_ms = SampleStore(), int(time.time() * 1000)
    for ago_ms in range(1440 * MINUTE_MS, 30 * MINUTE_MS, -GAP_MS):
        hours = ago_ms / 60 / MINUTE_MS
        if int(hours) != 7:
            share = 1 + 0.4 * math.sin(hours / 4) + 0.05 * math.sin(hours * 9)
            values = (round(one * share) for one in typical)
            store.record(now_ms - ago_ms, dict(zip(FIELDS, values, strict=True)))
    SampleFile(data_dir, sid).write([], store.peaks)


def shoot_each_look(tab: Tab, folder: Path, name: str) -> None:
    tab.page.mouse.move(0, 0)
    for look, width, theme in LOOKS:
        tab.page.set_viewport_size({"width": width, "height": HEIGHT})
        tab.page.emulate_media(color_scheme=theme)
        tab.loaded()
        tab.page.wait_for_timeout(200)  # a part that has loaded may load more
        tab.loaded()
        tab.page.screenshot(path=folder / f"{name}-{look}.png")


def pages(tab: Tab, shoot: Shoot, shop: Shop) -> None:
    for name, page, parameters in [
        ("ensemble", "ensemble", {"range": "10m"}),
        ("charts", "charts", {}),
        ("tree", "tree", {"path": CONFIG}),
        ("tree-details", "tree", {"path": CONFIG, "tab": "details"}),
        ("tree-history", "tree", {"path": CONFIG, "tab": "history"}),
        ("tree-large", "tree", {"path": "/shop/orders/order-0000000003"}),
        ("tree-search", "tree", {"path": "/shop/config/routes.gz", "q": "rou"}),
        ("forbidden", "tree", {"path": "/vault"}),
        ("sessions", "sessions", {}),
        ("session", "sessions", {"id": shop.session()}),
        ("locks", "locks", {}),
        ("top", "top", {}),
        ("slow", "slow", {}),
        ("charts-day", "charts", {"minutes": "1440"}),
        ("tenants", "tenants", {}),
        ("backups", "backups", {}),
        ("runbooks", "runbooks", {}),
        ("runbook", "runbooks", {"name": "disk-full"}),
    ]:
        tab.open(page, **parameters)
        shoot(name)
    tab.open("sessions", id=shop.session())
    tab.button("Close session").click()
    shoot("session-close")
    tab.open("tree", path="/shop/config/features")
    tab.button("Edit").click()
    tab.page.get_by_label("Data of version").fill("new-checkout=on\nrecommendations=off\n")
    shop.change_features()
    tab.button("Save").click()
    tab.shows("Not saved")
    shoot("tree-conflict")


def tree_tools(tab: Tab, shoot: Shoot) -> None:
    tab.open("tree", path="/shop/orders")
    tab.button("Sort by time").click()
    shoot("tree-sorted")
    tab.open("tree", path=CONFIG, q="true", **{"in": "values"})
    shoot("tree-values")
    for name, path, button in [
        ("tree-export", "/", "Export"),
        ("tree-duplicate", "/shop/config", "Duplicate"),
        ("tree-delete", "/shop/services", "Delete subtree"),
    ]:
        tab.open("tree", path=path)
        tab.button(button).click()
        shoot(name)
        tab.page.keyboard.press("Escape")
    tab.open("tree", path=CONFIG, tab="details")
    tab.button("Edit ACL").click()
    tab.page.get_by_label("admin").uncheck()
    tab.button("Add entry").click()
    tab.page.get_by_label("ID", exact=True).last.fill("checkout")
    tab.page.get_by_label("Password").fill("secret")
    tab.button("Save").click()
    tab.shows("lock yourself out")
    shoot("tree-acl")
    tab.button("Cancel").click()


def undo(tab: Tab, shoot: Shoot, shop: Shop) -> None:
    shop.delete_rules()
    tab.open("tree", path="/shop/pricing", tab="changes")
    shoot("tree-changes")
    tab.page.locator(".run", has_text="Deleted").get_by_role("button", name="Undo").click()
    tab.shows("What other clients have done since is kept")
    shoot("tree-restore")
    tab.button("Restore").click()
    tab.shows("Restored")
    shoot("tree-restored")
    tab.open("tree", path="/shop/pricing/tax", tab="history")
    tab.page.locator(".change", has_text="ACL set").click()
    shoot("tree-history-acl")


def backups(tab: Tab, shoot: Shoot, ensemble: Ensemble) -> None:
    """One member's backup succeeds, and another member's backup fails."""
    with tempfile.TemporaryDirectory() as folder:
        for sid, target in [(1, ["--to", folder]), (2, ["--put", f"cat > {folder}/none/{{name}}"])]:
            command = ["zkd", "backup", "--data", ensemble.servers[sid].data_dir, *target]
            subprocess.run([sys.executable, "-m", *command], check=False, capture_output=True)
    tab.open("backups")
    tab.shows("Good", "Failed")
    shoot("backups-done")


def other_sign_ins(browser: Browser, folder: Path) -> None:
    """The forms of a server that requires a login and has plugins for tokens."""
    with tempfile.TemporaryDirectory() as site, mock.patch.dict(os.environ, PYTHONPATH=site):
        Passes(Path(site), groups={})
        with testing.server({**ON, "admin.reading.auth": "true"}, frontends=1) as server:
            tab = Tab(browser, port_of(server), device_scale_factor=1.5)
            tab.open("ensemble")
            for scheme in ("pass", "digest"):
                tab.page.get_by_label("Scheme").select_option(scheme)
                shoot_each_look(tab, folder, f"sign-in-{scheme}")
            tab.close()


def main(command: CommandLine) -> bool:
    command.add_argument("folder", type=Path)
    command.option("--seconds", 90.0, "of load before the pictures")
    arguments = command.parse_args()
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)  # its servers are killed on purpose
    with three_members() as ensemble:
        former = ensemble.leader()
        ensemble.kill(former)
        leader = ensemble.leader()
        ensemble.start(former)
        ensemble.all_serve()
        port = port_of(ensemble.servers[leader])
        with Shop(ensemble, leader, port) as shop, chromium() as browser:
            warm = time.monotonic() + arguments.seconds
            tab = Tab(browser, port, device_scale_factor=1.5)
            shoot = functools.partial(shoot_each_look, tab, arguments.folder)
            tab.open("runbooks")
            tab.button("Sign in").click()
            shoot("sign-in")
            tab.sign_in("ops", "secret")
            other_sign_ins(browser, arguments.folder)
            time.sleep(max(0, warm - time.monotonic()))
            tree_tools(tab, shoot)
            pages(tab, shoot, shop)
            undo(tab, shoot, shop)
            backups(tab, shoot, ensemble)
            ensemble.kill(former)
            tab.open("ensemble", range="10m")
            tab.shows("Down", "since", "Open the runbook")
            shoot("ensemble-problem")
            for page in ("sessions", "tenants"):
                tab.open(page)
                tab.shows(f"Server {former} is not included")
                shoot(f"{page}-silent")
            tab.open("ensemble", range="10m")
            ensemble.kill(*(set(ensemble.servers) - {former, leader}))
            tab.shows("quorum", "no clients")
            shoot("ensemble-outage")
            tab.open("charts")
            shoot("charts-outage")
            ensemble.kill(leader)
            tab.shows("This server is not responding")
            shoot("server-away")
            assert not tab.errors, tab.errors
    print(f"the pictures are in {arguments.folder}")
    return True


if __name__ == "__main__":
    run_program(main)
