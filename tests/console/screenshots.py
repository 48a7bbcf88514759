"""Pictures of each page of the console, from an ensemble of three under load.

    python -m tests.console.screenshots FOLDER [--seconds 90]

Each page is taken in light, in dark and at 390 pixels. The ensemble has had an election and an
expiry by then. For the last pictures a member is killed.
"""

from __future__ import annotations

import argparse
import contextlib
import time
from collections.abc import Callable
from pathlib import Path

from playwright.sync_api import Browser

from tests.console.browser import Tab, chromium
from tests.console.shop import CONFIG, Shop
from tests.harness.admin import ON, port_of
from tests.harness.ensemble import Ensemble

SETTINGS = {**ON, "console.write": "true", "slow.request.ms": 100, "tickTime": 1000}
DESKTOP = {"viewport": {"width": 1360, "height": 860}}
LOOKS = {
    "light": {**DESKTOP, "color_scheme": "light"},
    "dark": {**DESKTOP, "color_scheme": "dark"},
    "phone": {"viewport": {"width": 390, "height": 844}, "device_scale_factor": 2},
}
Shoot = Callable[[str], None]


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


def problem(tab: Tab, shoot: Shoot) -> None:
    tab.open("ensemble", range="10m")
    tab.shows("Open the runbook")
    shoot("ensemble-problem")


def in_each_look(
    browser: Browser, port: int, folder: Path, visit: Callable[[Tab, Shoot], None]
) -> None:
    for look, options in LOOKS.items():
        with contextlib.closing(Tab(browser, port, **options)) as tab:

            def shoot(name: str, tab: Tab = tab, look: str = look) -> None:
                for _ in range(2):  # a part that has loaded may load more
                    tab.page.wait_for_timeout(150)
                    tab.loaded()
                tab.page.screenshot(path=folder / f"{name}-{look}.png")

            tab.open("runbooks")
            tab.button("Sign in").click()
            shoot("sign-in")
            tab.sign_in("ops", "secret")
            visit(tab, shoot)
            assert not tab.errors, tab.errors


def main() -> None:
    parser = argparse.ArgumentParser(description="Pictures of each page of the console.")
    parser.add_argument("folder", type=Path)
    parser.add_argument("--seconds", type=float, default=90, help="of load before the pictures")
    arguments = parser.parse_args()
    with Ensemble(3, **SETTINGS) as ensemble:
        former = ensemble.leader()
        sid = min(set(ensemble.servers) - {former})
        ensemble.kill(former)
        ensemble.leader()
        ensemble.start(former)
        ensemble.all_serve()
        port = port_of(ensemble.servers[sid])
        with Shop(ensemble, sid, port) as shop, chromium() as browser:
            time.sleep(arguments.seconds)
            in_each_look(browser, port, arguments.folder, lambda *both: pages(*both, shop))
            ensemble.kill(max(set(ensemble.servers) - {sid, ensemble.leader()}))
            in_each_look(browser, port, arguments.folder, problem)
    print(f"the pictures are in {arguments.folder}")


if __name__ == "__main__":
    main()
