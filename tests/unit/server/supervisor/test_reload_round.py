"""The outcome of a reload, from the answers of the processes that have plugins."""

from __future__ import annotations

from pathlib import Path

from tests.harness.errors import matches, raises
from zkd.config import Config, load
from zkd.server.supervisor.reloading import ANSWERS_WITHIN_S, ReloadRound
from zkd.server.supervisor.workers import Worker

OLD = {"plugin.auth.a.x": "1", "plugin.auth.a.gone": "1", "plugin.auth.b.x": "1"}
NEW = {"plugin.auth.a.x": "2", "plugin.auth.b.x": "2"}


def begun(new: dict[str, str]) -> ReloadRound:
    workers = [Worker(name, pid=1, launch=1, reloads_plugins=True) for name in ("peer", "admin")]
    return ReloadRound(7, load(None, OLD), load(None, new), [*workers, Worker("storage", pid=1)], 0)


def test_a_plugins_keys_are_in_force_only_if_every_process_has_reloaded_it() -> None:
    reload = begun(NEW)
    for worker, outcome in zip(reload.asked, ("reloaded", "restart"), strict=True):
        assert not reload.is_over(1)
        outcomes = {"auth.a": "reloaded", "auth.b": outcome}
        reload.hear(worker, {"plugins_answer": 7, "outcomes": outcomes})
    assert reload.is_over(1)
    assert reload.in_force == {"plugin.auth.a.x": "2", "plugin.auth.b.x": "1"}
    assert reload.changed_keys == ("plugin.auth.a.gone", "plugin.auth.a.x")
    assert reload.needs_restart == ("plugin.*",)


def test_a_process_that_has_ended_is_not_waited_for() -> None:
    reload = begun(NEW)
    reload.hear(reload.asked[0], {"plugins_answer": 7, "outcomes": {}})
    reload.asked[1].launch = 2
    assert reload.is_over(1)
    assert reload.refusal is None


def test_silence_refuses_the_reload_and_an_earlier_rounds_answer_does_not_count() -> None:
    reload = begun(NEW)
    for worker, number in zip(reload.asked, (7, 6), strict=True):
        reload.hear(worker, {"plugins_answer": number, "outcomes": {"auth.a": "reloaded"}})
    assert reload.is_over(ANSWERS_WITHIN_S + 1)
    assert matches(reload.refusal, "timeout", "admin", f"{ANSWERS_WITHIN_S:.0f} s")
    assert reload.in_force == OLD


def test_keys_that_do_not_fit_in_a_message_are_refused() -> None:
    with raises("too_large", "plugin.*"):
        begun({"plugin.auth.a.x": "x" * 70_000})


def test_only_the_content_of_the_dynamic_file_can_require_a_restart(tmp_path: Path) -> None:
    def with_file(name: str, port: int) -> Config:
        lines = (f"server.{n}=127.0.0.{n}:{port}:3888\n" for n in (1, 2, 3))
        (tmp_path / name).write_text("".join(lines))
        paths = {"dataDir": str(tmp_path), "dynamicConfigFile": str(tmp_path / name)}
        return load(None, paths | {"initLimit": "10", "syncLimit": "5"})

    (tmp_path / "myid").write_text("1")
    old = with_file("first", 2888)
    assert ReloadRound(1, old, with_file("same", 2888), [], 0).needs_restart == ()
    assert ReloadRound(1, old, with_file("other", 2889), [], 0).needs_restart == ("server.N",)


SASL = {"sessionRequireClientSASLAuth": "true"}
LDAP = {"enforce.auth.enabled": "true", "enforce.auth.schemes": "ldap"}


def of_logins(old: dict[str, str], new: dict[str, str]) -> ReloadRound:
    return ReloadRound(1, load(None, old), load(None, new), [], 0, ("sasl", "digest"))


def test_required_logins_are_reloaded_beside_a_key_that_needs_a_restart() -> None:
    reload = of_logins({}, SASL | {"forceSync": "no", "ssl.quorum.crl": "true"})
    assert reload.changed_keys == (*SASL,)
    assert reload.needs_restart == ("forceSync", "ssl.quorum.crl")


def test_a_required_login_is_not_lifted_before_what_replaces_it() -> None:
    reload = of_logins(SASL | {"skipACL": "yes"}, {})
    assert (reload.changed_keys, reload.needs_restart) == ((), ("skipACL", *SASL))
    assert of_logins(SASL, {}).changed_keys == (*SASL,)


def test_required_logins_wait_for_the_port_or_the_plugin_that_replaces_them() -> None:
    reload = of_logins(SASL, {"ssl.clientAuth": "want", "maxCnxns": "7"})
    assert (reload.changed_keys, reload.needs_restart) == (("maxCnxns",), ("ssl.clientAuth", *SASL))
    reload = of_logins({}, LDAP | {"plugin.auth.ldap.url": "ldap://127.0.0.1"})
    assert reload.changed_keys == ()
    assert set(reload.needs_restart) >= LDAP.keys()


def test_a_scheme_that_the_server_lacks_is_neither_required_nor_tried() -> None:
    for new in (LDAP, {"enforce.auth.trial": "sasl,ldap"}):
        with raises("", "ldap") as caught:
            of_logins({}, new | {"forceSync": "no"})
        assert caught.value.where == list(new)[-1]
