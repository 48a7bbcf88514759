"""The loader: what is imported where, and that nothing a plugin does comes out of it."""

from __future__ import annotations

import logging
import re
import sys
from importlib.metadata import EntryPoint
from pathlib import Path
from typing import Any

import pytest

from tests.harness.errors import assert_facts, raises
from zkd.base.errors import OperatorError
from zkd.plugins import hookspecs, loader
from zkd.plugins.api import KINDS

GOOD_AUTH = """
    from zkd.plugins.api import AuthProvider, hookimpl

    class Token(AuthProvider):
        scheme = "token"
        def authenticate(self, data, origin):
            return [("token", data.decode())]
        def is_valid(self, acl_id):
            return bool(acl_id)

    @hookimpl
    def zkd_auth_providers(config):
        return [Token()]
"""


def refusal(points: list[EntryPoint], role: Any = "frontend", **options: Any) -> str:
    plugins = loader.load({}, role, points, **options)
    assert plugins.auth == []
    (refused,) = plugins.refused
    return refused.reason


def test_a_plugin_is_found_by_its_metadata_and_loaded(make_plugin: Any) -> None:
    plugins = loader.load({}, "frontend", make_plugin("auth.token", GOOD_AUTH))
    assert [loaded.item.scheme for loaded in plugins.auth] == ["token"]
    assert str(plugins.auth[0].source) == "plugin auth.token (acme-auth-token 1.2)"
    assert not plugins.auth[0].source.shipped


def test_plugins_of_other_processes_are_not_imported(make_plugin: Any) -> None:
    points = make_plugin("auth.token", GOOD_AUTH)
    for role in ("admin", "snapshot"):
        assert loader.load({}, role, points).auth == []
    assert points[0].value not in sys.modules
    loader.load({}, "peer", points)
    assert points[0].value in sys.modules


@pytest.mark.parametrize("pattern", ["auth.token", "auth.*", "observer.x, *.token"])
def test_a_disabled_plugin_is_not_imported(make_plugin: Any, pattern: str) -> None:
    points = make_plugin("auth.token", GOOD_AUTH)
    config = {"plugins.disabled": pattern}
    assert loader.load(config, "frontend", points).refused == []
    assert points[0].value not in sys.modules
    assert [plugin.enabled for plugin in loader.installed(config, points)] == [False]


def test_an_exporter_is_imported_only_if_the_configuration_names_it(make_plugin: Any) -> None:
    points = make_plugin("metrics.statsd", "raise ValueError('imported')")
    assert loader.load({}, "admin", points).refused == []
    (refused,) = loader.load({"metrics.exporters": "statsd"}, "admin", points).refused
    assert refused.reason == "ValueError: imported"


def test_an_audit_sink_is_imported_only_with_audit_enable_and_its_name(make_plugin: Any) -> None:
    points = make_plugin("audit.kafka", "raise ValueError('imported')")
    named = {"audit.impl.class": "plugin:kafka"}
    assert loader.load(named, "frontend", points).refused == []
    assert loader.load({"audit.enable": "true"}, "frontend", points).refused[0].source.plugin == (
        "audit.log"
    )
    (refused,) = loader.load({"audit.enable": "true", **named}, "frontend", points).refused
    assert refused.reason == "ValueError: imported"


def test_a_named_exporter_that_is_not_installed_is_refused_in_the_log() -> None:
    (refused,) = loader.load({"metrics.exporters": "statsd"}, "admin", []).refused
    assert refused.source.plugin == "metrics.statsd"
    assert "metrics.exporters" in refused.reason


@pytest.mark.parametrize(
    ("code", "reason"),
    [
        ("1/0", "ZeroDivisionError: division"),
        ("import sys; sys.exit(3)", "SystemExit: 3"),
        ("import no_such_module", "ModuleNotFoundError: 'no_such_module'"),
        ("x = 1", "zkd_auth_providers"),
        ("zkd_hookspec_version = 2", "version 2 1"),
    ],
)
def test_a_plugin_that_cannot_be_imported_is_named_and_refused(
    make_plugin: Any, caplog: pytest.LogCaptureFixture, code: str, reason: str
) -> None:
    with caplog.at_level(logging.ERROR):
        assert_facts(refusal(make_plugin("auth.token", code)), *reason.split())
    assert_facts(caplog.text, "auth.token (acme-auth-token 1.2)", *reason.split())


def hook(body: str, signature: str = "config", name: str = "zkd_auth_providers") -> str:
    return (
        "from zkd.plugins.api import AuthProvider, hookimpl\n"
        f"@hookimpl\ndef {name}({signature}):\n    {body}\n"
    )


@pytest.mark.parametrize(
    ("code", "part"),
    [
        (hook("return []", "config, colour"), "colour"),
        (hook("return []", name="zkd_auth_provider"), "unknown hook 'zkd_auth_provider'"),
        (hook("1/0"), "ZeroDivisionError"),
        (hook("return 7"), "zkd_auth_providers 7 list"),
        (hook("return ['digest']"), "zkd_auth_providers 'digest' AuthProvider"),
        (hook("return [AuthProvider]"), "zkd_auth_providers <class AuthProvider"),
        (hook("return [AuthProvider()]"), "abstract"),
        (GOOD_AUTH.replace('"token"', "None"), "Token.scheme None"),
        (GOOD_AUTH.replace('scheme = "token"', 'scheme = "a b"'), "Token.scheme 'a b'"),
        (GOOD_AUTH.replace('scheme = "token"', "scheme = property(lambda s: 1 / 0)"), "ZeroDiv"),
        (hook("class E(Exception): __str__ = None\n    raise E"), "E"),
    ],
)
def test_a_hook_that_is_wrong_raises_or_returns_rubbish_is_refused(
    make_plugin: Any, code: str, part: str
) -> None:
    assert_facts(refusal(make_plugin("auth.token", code)), *part.split())


@pytest.mark.parametrize("where", ["at import", "in the hook"])
def test_a_plugin_that_blocks_is_given_up(make_plugin: Any, where: str) -> None:
    block = "import time\nwhile True: time.sleep(0.01)"
    code = block if where == "at import" else hook("import time\n    while True: time.sleep(0.01)")
    reason = refusal(make_plugin("auth.token", code), limit_s=0.1)
    assert "0.1 s" in reason


def test_one_bad_plugin_leaves_the_others_alone(make_plugin: Any) -> None:
    make_plugin("auth.bad", "1/0")
    points = make_plugin("auth.token", GOOD_AUTH)
    plugins = loader.load({}, "frontend", points)
    assert [loaded.item.scheme for loaded in plugins.auth] == ["token"]
    assert [refused.source.plugin for refused in plugins.refused] == ["auth.bad"]


@pytest.mark.parametrize("name", ["token", "colour.token", "auth.", "auth.a b"])
def test_an_entry_point_with_a_name_of_no_kind_is_refused(make_plugin: Any, name: str) -> None:
    assert re.search(r"KIND\.NAME .*auth, observer", refusal(make_plugin(name, GOOD_AUTH)))


def test_of_two_plugins_with_one_name_the_second_is_refused(make_plugin: Any) -> None:
    make_plugin("auth.token", GOOD_AUTH, dist="acme-a")
    plugins = loader.load({}, "frontend", make_plugin("auth.token", GOOD_AUTH, dist="acme-b"))
    assert [loaded.source.distribution for loaded in plugins.auth] == ["acme-a"]
    assert re.search(r"auth\.token \(acme-a 1\.2\)", plugins.refused[0].reason)


@pytest.mark.parametrize("value", ["plugin:token", "plugin:auth.token", " plugin:token "])
def test_a_named_auth_plugin_that_is_missing_stops_the_start(value: str) -> None:
    with raises("plugin_missing", "auth.token") as caught:
        loader.load({"authProvider.1": value}, "peer", [])
    assert caught.value.where == "authProvider.1"
    assert "zkd plugins" in caught.value.mend
    with pytest.raises(OperatorError):
        loader.check_required({"authProvider.1": value}, [])


def test_a_named_auth_plugin_that_is_disabled_or_broken_stops_the_start(make_plugin: Any) -> None:
    points = make_plugin("auth.token", "1/0")
    config = {"authProvider.token": "plugin:token"}
    with raises("plugin_unusable", "division by zero"):
        loader.load(config, "frontend", points)
    with raises("plugin_disabled", "plugins.disabled"):
        loader.load({**config, "plugins.disabled": "auth.token"}, "frontend", points)
    loader.check_required(config, points)


def test_apaches_classes_name_plugins_and_other_classes_are_refused() -> None:
    package = "org.apache.zookeeper.server.auth."
    config = {"authProvider.1": package + "SASLAuthenticationProvider"}
    assert loader.required_auth(config) == {"auth.sasl": "authProvider.1"}
    with pytest.raises(OperatorError, match=r"(?s)com\.acme\.Auth .*=plugin:NAME"):
        loader.required_auth({"authProvider.2": "com.acme.Auth"})


def test_the_shipped_plugins_are_found_like_anybodys() -> None:
    names = {plugin.source.plugin for plugin in loader.installed({}) if plugin.source.shipped}
    assert names == {
        "auth.digest",
        "auth.ensemble",
        "auth.ip",
        "auth.sasl",
        "auth.x509",
        "observer.change_stream",
        "observer.commit_counter",
        "snapshot.apache",
        "snapshot.zkd",
        "metrics.otlp",
        "metrics.prometheus",
        "metrics.statsd",
        "audit.log",
        "audit.json",
        "audit.syslog",
        "traces.otlp",
    }


def test_every_kind_has_a_hook_a_class_a_process_and_a_section_in_the_docs() -> None:
    pages = (Path(__file__).parents[3] / "docs" / "plugins.md").read_text()
    assert set(hookspecs.HOOK_OF_KIND) == set(hookspecs.CLASS_OF_KIND) == set(KINDS)
    assert {kind for kinds in loader.KINDS_OF_ROLE.values() for kind in kinds} == set(KINDS)
    for kind in KINDS:
        name = hookspecs.HOOK_OF_KIND[kind]
        assert f"## `{name}`" in pages
        text = getattr(hookspecs, name).__doc__
        for promise in ("Runs in:", "May block:", "If ", "Built in:"):
            assert promise in text
