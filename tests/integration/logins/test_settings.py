"""A plugin with declared settings in a real server: errors, secrets, reloads, metrics, closing."""

from __future__ import annotations

import json
import os
import re
import signal
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.errors import assert_facts
from tests.harness.process_tree import processes
from tests.harness.waiting import until
from tests.integration.logins.club import KEY, WORD, Site

EVERYWHERE = {"frontend 1", "frontend 2", "peer", "admin"}


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    yield from Site(tmp_path_factory.mktemp("club")).serve()


@pytest.fixture
def served(shared: Site) -> Iterator[Site]:
    yield shared
    shared.secret.write_text(WORD)
    shared.configure()
    done = shared.log.read_text().count("reload.done")
    os.kill(shared.pid, signal.SIGHUP)
    until(lambda: shared.log.read_text().count("reload.done") > done, why=shared.log.read_text)
    assert WORD not in shared.log.read_text()


def test_every_command_reports_a_misspelt_setting(tmp_path: Path) -> None:
    site = Site(tmp_path)
    site.write(f"{KEY}wrod={WORD}", "plugin.auth.clup.x=1")
    for command, status in (("config check", 1), ("plugins", 1), ("serve", 2)):
        found, text = site.zkd(*command.split(), site.config)
        assert found == status, text
        assert_facts(text, f"{KEY}wrod", " word?", "auth.clup")
        assert " plugin.auth.club.*?" in text
        assert "Traceback" not in text


def test_the_check_explains_settings_and_reports_the_hooks_error(tmp_path: Path) -> None:
    site = Site(tmp_path)
    site.configure(name="root")
    status, text = site.zkd("config", "check", "--json", site.config)
    report = json.loads(text)
    (error,) = (one for one in report["findings"] if one["level"] == "error")
    assert status == 1
    assert error["what"] == f"{KEY}name: root cannot use ***"
    assert (error["mend"], error["where"]) == ("choose another name", f"{site.config}:12")
    rows = {row["key"]: (row["value"], row["meaning"]) for row in report["keys"]}
    assert rows[f"{KEY}name"] == ("root", "The only member.")
    assert rows[f"{KEY}word.file"] == (str(site.secret), "The members' password.")


def test_the_doctor_finds_a_secret_file_that_is_open_or_closed() -> None:
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        site = Site(Path(folder))
        (site.folder / "data").mkdir(0o700)

        def found() -> list[tuple[str, bool]]:
            rows = json.loads(site.zkd("doctor", "files", site.config, "--json")[1])["files"]
            return [(one["what"], one["starts"]) for one in rows if one["path"] == str(site.secret)]

        site.folder.chmod(0o755)
        assert found() == []
        site.secret.chmod(0o644)
        ((exposed, starts),) = found()
        assert ("secret" in exposed, starts) == (True, True)
        site.configure("authProvider.1=plugin:club")
        assert found() == [(exposed, False)]
        if os.geteuid() == 0:  # only root checks the files for another user
            site.secret.chmod(0o600)
            os.chown(site.folder / "data", 54321, 54321)
            ((what, _),) = found()
            assert f"{KEY}word.file" in what.replace(exposed, "")


def test_an_unconfigured_plugin_is_off_unless_it_is_required(tmp_path: Path) -> None:
    site = Site(tmp_path)
    site.write()
    status, text = site.zkd("plugins", "--json", site.config)
    assert status == 0
    assert [row["state"] for row in json.loads(text) if row["plugin"] == "auth.club"] == ["off"]
    site.write("authProvider.1=plugin:club")
    status, text = site.zkd("config", "check", site.config)
    assert status == 1
    assert re.search(f"{re.escape(KEY)}word: .*required.*missing", text)


def test_a_reload_reaches_every_process_also_if_only_a_secret_file_has_changed(
    served: Site,
) -> None:
    served.secret.write_text("barracuda\r\n")
    status, text = served.reload()
    assert (status, json.loads(text)) == (0, {"changed": [], "needs_restart": []})
    assert served.noted("reload ann") == EVERYWHERE
    assert served.accepts("ann:barracuda")
    assert not served.accepts(f"ann:{WORD}")
    assert "barracuda" not in served.log.read_text()


def test_restarted_processes_have_the_reloaded_settings_and_counters_stay(served: Site) -> None:
    served.configure(name="bob")
    assert json.loads(served.reload()[1]) == {"changed": [f"{KEY}name"], "needs_restart": []}
    until(lambda: served.metric("zkd_club_providers") == len(EVERYWHERE))
    before = served.metric("zkd_club_logins_total")
    assert before is not None
    assert served.accepts(f"bob:{WORD}")
    until(lambda: served.metric("zkd_club_logins_total") == before + 1)
    for name, pid in processes(served.pid).items():
        if name.startswith("frontend"):
            os.kill(pid, signal.SIGKILL)
    until(lambda: served.log.read_text().count("process.died") == 2)
    assert served.accepts(f"bob:{WORD}")
    until(lambda: served.metric("zkd_club_logins_total") == before + 2)
    assert "club_misnamed" not in served.get(served.scrape, "/metrics")


def test_a_reload_that_fails_in_one_process_changes_nothing(served: Site) -> None:
    served.configure("maxClientCnxns=77", name="bob", mode="peer fails")
    status, text = served.reload()
    assert status == 2
    assert re.search(r"auth\.club \(acme-club 1\.0\) .*reload", text)
    assert "RuntimeError: cannot use ***" in text
    until(lambda: served.noted("reload ann") == EVERYWHERE - {"peer"}, why=served.notes.read_text)
    assert served.accepts(f"ann:{WORD}")
    served.configure("maxClientCnxns=77", nmae="bob")
    assert re.search(r"nmae(?s:.*)\bname\b", served.reload()[1])
    served.configure("maxClientCnxns=77", name="bob", mode="restart")
    expected = {"changed": ["maxClientCnxns"], "needs_restart": ["plugin.*"]}
    assert json.loads(served.reload()[1]) == expected


def test_a_secret_from_a_file_appears_nowhere(served: Site) -> None:
    assert not served.accepts("crash")
    assert not served.accepts("ann:wrong")
    until(lambda: "cannot use ***" in served.log.read_text())
    for login in ("crash", "ann:wrong", f"ann:{WORD}"):
        for path in ("/commands/system_properties", "/commands/snapshot?streaming=false"):
            assert WORD not in served.get(served.admin, path, login)


def test_the_support_bundle_has_no_secret(served: Site) -> None:
    assert not served.accepts("crash")
    bundle = served.folder / "bundle.tar.gz"
    served.zkd("doctor", served.config, "--bundle", bundle, "--log", served.log)
    with tarfile.open(bundle) as archive:
        files = filter(None, map(archive.extractfile, archive))
        content = b"".join(file.read() for file in files).decode(errors="replace")
    assert "cannot use ***" in content
    assert WORD not in content


def test_clients_are_served_while_a_reload_hangs(served: Site) -> None:
    served.configure(mode="hang")
    os.kill(served.pid, signal.SIGHUP)
    assert served.accepts(f"ann:{WORD}")
    assert "10 s in reload" not in served.log.read_text()
    refusal = re.compile(r"reload\.refused.* 10 s in reload")
    until(lambda: refusal.search(served.log.read_text()), 30)


def test_every_process_closes_its_provider_and_does_not_wait_long(tmp_path: Path) -> None:
    site = Site(tmp_path)
    for _ in site.serve():
        pass
    assert site.noted("close") == EVERYWHERE
    assert " 0.3 s in close" in site.log.read_text()
