"""docs/runbooks/logins-fail.md: an outage or a wrong setting is seen before anybody logs in."""

from __future__ import annotations

import os
from contextlib import contextmanager

import pytest

from tests.harness.admin import Api, port_of
from tests.harness.errors import assert_error
from tests.harness.monitoring import Scraped, exporting
from tests.harness.plugins import installed
from tests.harness.preloads import DAY_S, Clocks
from tests.harness.servers import free_port, write_config
from tests.harness.waiting import until
from tests.integration.logins.identity_provider import IdentityProvider
from tests.integration.logins.slapd import BASE, SERVICE_PASSWORD, Slapd
from zkd import testing

WEB = {"admin.enableServer": "true", "admin.serverPort": 0}


@pytest.fixture(autouse=True)
def plugins(monkeypatch):
    directories = [installed(f"zkd-auth-{name}") for name in ("ldap", "oidc")]
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(map(str, directories)))
    for directory in directories:
        monkeypatch.syspath_prepend(directory)


@contextmanager
def down(provider):
    provider.fault = "down"
    yield
    provider.fault = ""


@pytest.fixture
def check(run_zkd, tmp_path):
    def check(settings, *options):
        lines = {"dataDir": tmp_path / "data", "clientPort": free_port(), **settings}
        write_config(tmp_path / "zoo.cfg", lines)
        return run_zkd("config", "check", tmp_path / "zoo.cfg", "-q", *options)

    return check


@pytest.mark.needs("ldap")
def test_an_outage_is_a_problem_until_it_ends(run_zkd, check):
    port = free_port()
    with Slapd() as slapd, IdentityProvider() as provider:
        settings = slapd.settings(recheck="1s", timeout="1s") | provider.settings(refresh="1s")
        with testing.server(settings | WEB | exporting(port)) as server:
            api, metrics = Api(port_of(server)), Scraped(server, port)

            def problems():
                found = api.get("/overview")["problems"]
                return [one for one in found if one["code"] == "login_trouble"]

            def troubled(scheme):
                return metrics.samples()[f'zkd_auth_trouble{{scheme="{scheme}"}}']

            def wait_until_untroubled(scheme):
                until(
                    lambda: not troubled(scheme) and not problems(),
                    why=lambda: f"{scheme}: {problems()}\n{server.log.read_text()}",
                )

            for scheme, address, outage in (
                ("ldap", slapd.url, slapd.frozen()),
                ("oidc", provider.issuer, down(provider)),
            ):
                wait_until_untroubled(scheme)
                with outage:
                    (problem,) = until(problems)
                    assert address in problem["text"]
                    assert api.get(f"/runbooks/{problem['runbook']}")
                    assert troubled(scheme)
                    status, said = run_zkd("doctor", "-s", server.hosts)
                    assert status == 0
                    assert f"scheme {scheme}" in said
                    status, said = check(settings, "--connect")
                    assert status == 1
                    assert address in said
                wait_until_untroubled(scheme)


@pytest.mark.needs("ldap")
@pytest.mark.parametrize("scheme", ["ldap", "oidc"])
def test_a_provider_is_checked_after_a_clock_is_set_back(tmp_path, monkeypatch, scheme):
    """Some builds of Python, such as conda-forge's, time a wait for a lock by the wall clock."""
    port, clocks = free_port(), Clocks(tmp_path, [1])
    with Slapd() as slapd, IdentityProvider() as provider:
        settings, outage = {
            "ldap": (slapd.settings(timeout="1s"), slapd.frozen()),
            "oidc": (provider.settings(refresh="3s"), down(provider)),
        }[scheme]
        for variable in clocks.prefix(1)[1:]:
            monkeypatch.setenv(*variable.split("=", 1))
        with testing.server(settings | exporting(port)) as server:
            metrics = Scraped(server, port)

            def troubled():
                return metrics.samples()[f'zkd_auth_trouble{{scheme="{scheme}"}}']

            until(lambda: not troubled())
            clocks.set(1, -DAY_S)
            with outage:
                until(troubled)
            until(lambda: not troubled())


@pytest.mark.needs("ldap")
def test_the_check_asks_the_directory_only_on_request(check):
    with Slapd() as slapd:
        slapd.add_user("ann", "secret")
        slapd.set_group("ops", "ann")
        status, said = check(slapd.settings(), "--connect")
        assert status == 0, said
        wrong = slapd.settings(group_base=f"ou=nowhere,{BASE}")
        assert check(wrong)[0] == 0
        status, said = check(wrong, "--connect")
    assert status == 1
    assert "group.base" in said
    assert SERVICE_PASSWORD not in said


def test_the_check_says_when_there_is_nothing_to_ask(check):
    status, said = check({}, "--connect", "--json")
    assert status == 0
    assert_error(said, "not_checked", "authProvider")
