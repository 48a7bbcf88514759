"""A plugin with declared settings in a real server: errors, secrets, reloads, metrics, closing."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import tarfile
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import AuthFailedError

from tests.harness.process_tree import processes
from tests.harness.servers import free_port
from tests.harness.waiting import until

CLUB = """
import os, setproctitle, time
from zkd.plugins.api import *

zkd_settings = [
    Setting("word", "The members' password.", required=True, secret=True),
    Setting("name", "The only member.", default="ann"),
    Setting("mode", "What reload does.", default="ok"),
    Setting("notes", "Where calls are noted."),
]

def process():
    return setproctitle.getproctitle().removeprefix("zkd: ").partition(" [")[0]

class Club(AuthProvider):
    scheme = "club"
    logins = 0

    def __init__(self, config):
        self.own = read_settings(config, "auth.club", zkd_settings)

    def note(self, what):
        if self.own["notes"]:
            with open(self.own["notes"], "a") as file:
                file.write(f"{what} {process()}\\n")

    def authenticate(self, data, origin):
        if data == b"crash":
            raise RuntimeError(f"cannot use {self.own['word']}")
        if data.decode() != f"{self.own['name']}:{self.own['word']}":
            raise AuthFailed(f"the password is {self.own['word']}")
        self.logins += 1
        return [("club", self.own["name"])]

    def is_valid(self, acl_id):
        return True

    def reload(self, config):
        new = read_settings(config, "auth.club", zkd_settings)
        if new["mode"] == "peer fails" and process() == "peer":
            raise RuntimeError(f"cannot use {new['word']}")
        if new["mode"] == "hang":
            time.sleep(60)
        if new["mode"] == "restart":
            return False
        self.own = new
        self.note(f"reload {new['name']}")
        return True

    def metrics(self):
        return [
            MetricFamily("zkd_club_logins_total", "counter", "logins", "how", {"ok": self.logins}),
            MetricFamily("zkd_club_providers", "gauge", "providers", samples={"": 1}),
            MetricFamily("club_misnamed", "gauge", "faulty", samples={"": 1}),
        ]

    def close(self):
        self.note("close")
        time.sleep(60)

@hookimpl
def zkd_auth_providers(config):
    club = Club(config)
    if club.own["name"] == "root":
        raise SettingError("name", f"root cannot use {club.own['word']}", "choose another name")
    return [club]
"""
KEY = "plugin.auth.club."
WORD = "swordfish"
EVERYWHERE = {"frontend 1", "frontend 2", "peer", "admin"}


class Site:
    """A directory with the plugin and a configuration, and the commands that use them."""

    def __init__(self, folder: Path) -> None:
        info = folder / "site" / "acme_club-1.0.dist-info"
        info.mkdir(parents=True)
        (info / "METADATA").write_text("Metadata-Version: 2.1\nName: acme-club\nVersion: 1.0\n")
        (info / "entry_points.txt").write_text("[zkd.plugins]\nauth.club = acme_club\n")
        (info.parent / "acme_club.py").write_text(CLUB)
        self.folder, self.config, self.log = folder, folder / "zoo.cfg", folder / "log"
        self.secret, self.notes = folder / "word", folder / "notes"
        self.port, self.admin, self.scrape = free_port(), free_port(), free_port()
        path = os.pathsep.join(filter(None, (str(info.parent), os.environ.get("PYTHONPATH"))))
        self.env = {**os.environ, "PYTHONPATH": path, "RUNTIME_DIRECTORY": str(folder)}
        self.pid = 0
        self.secret.touch(0o600)
        self.secret.write_text(f"{WORD}\n")
        self.configure()

    def write(self, *lines: str) -> None:
        own = (
            f"dataDir={self.folder}/data", f"clientPort={self.port}", "clientPortAddress=127.0.0.1",
            "frontends=2", f"admin.serverPort={self.admin}", "admin.serverAddress=127.0.0.1",
            "metrics.exporters=prometheus", f"metricsProvider.httpPort={self.scrape}",
            "metricsProvider.httpHost=127.0.0.1",
        )  # fmt: skip
        self.config.write_text("\n".join((*own, *lines, "")))

    def configure(self, *lines: str, **own: str) -> None:
        own = {"word.file": str(self.secret), "notes": str(self.notes), **own}
        self.write(*lines, *(f"{KEY}{name}={value}" for name, value in own.items()))

    def zkd(self, *arguments: object) -> tuple[int, str]:
        command = [sys.executable, "-m", "zkd", *map(str, arguments)]
        done = subprocess.run(command, env=self.env, capture_output=True, text=True, timeout=60)
        assert WORD not in done.stdout + done.stderr
        return done.returncode, done.stdout + done.stderr

    def reload(self) -> tuple[int, str]:
        self.notes.write_text("")
        return self.zkd("reload", self.pid, "--json")

    def noted(self, what: str) -> set[str]:
        return set(re.findall(rf"(?m)^{what} (.*)$", self.notes.read_text()))

    def accepts(self, credential: str) -> bool:
        with closing(KazooClient(f"127.0.0.1:{self.port}")) as client:
            client.start()
            try:
                client.add_auth("club", credential)
            except AuthFailedError:
                return False
            finally:
                client.stop()
        return True

    def get(self, port: int, path: str, login: str = "") -> str:
        headers = {"Authorization": f"club {login}"} if login else {}
        request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers=headers)
        try:
            with urllib.request.urlopen(request, timeout=30) as response:
                return str(response.read().decode())
        except urllib.error.HTTPError as error:
            with error:
                return error.read().decode()
        except OSError:
            return ""

    def metric(self, name: str) -> float | None:
        found = re.search(rf"(?m)^{name}(?:\{{.*\}})? (\S+)$", self.get(self.scrape, "/metrics"))
        return float(found[1]) if found else None

    def serve(self) -> Iterator[Site]:
        with self.log.open("wb") as log:
            command = [sys.executable, "-m", "zkd", "serve", str(self.config)]
            process = subprocess.Popen(command, env=self.env, stdout=log, stderr=log)
        try:
            self.pid = process.pid
            until(lambda: "server.ready" in self.log.read_text(), why=self.log.read_text)
            # The admin process loads auth plugins for its first login.
            until(lambda: self.get(self.admin, "/commands/snapshot", "nobody:0"))
            yield self
        finally:
            process.terminate()
            process.wait(20)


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
        assert f"{KEY}wrod: unknown setting" in text
        assert "did you mean word?" in text
        assert "no plugin auth.clup is installed" in text
        assert "did you mean plugin.auth.club.*?" in text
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
        exposed = "any user on this machine can read a file that contains secrets"
        assert found() == [(exposed, True)]
        site.configure("authProvider.1=plugin:club")
        assert found() == [(exposed, False)]
        if os.geteuid() == 0:  # only root checks the files for another user
            site.secret.chmod(0o600)
            os.chown(site.folder / "data", 54321, 54321)
            ((what, _),) = found()
            assert what.endswith(f"cannot read {KEY}word.file")


def test_an_unconfigured_plugin_is_off_unless_it_is_required(tmp_path: Path) -> None:
    site = Site(tmp_path)
    site.write()
    status, text = site.zkd("plugins", "--json", site.config)
    assert status == 0
    assert [row["state"] for row in json.loads(text) if row["plugin"] == "auth.club"] == ["off"]
    site.write("authProvider.1=plugin:club")
    status, text = site.zkd("config", "check", site.config)
    assert status == 1
    assert f"{KEY}word: the setting is required, but missing" in text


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
    assert "keeps its current settings: plugin auth.club (acme-club 1.0) failed to reload" in text
    assert "RuntimeError: cannot use ***" in text
    until(lambda: served.noted("reload ann") == EVERYWHERE - {"peer"}, why=served.notes.read_text)
    assert served.accepts(f"ann:{WORD}")
    served.configure("maxClientCnxns=77", nmae="bob")
    assert "did you mean name?" in served.reload()[1]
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


@pytest.mark.slow("logins")
def test_the_support_bundle_has_no_secret(served: Site) -> None:
    assert not served.accepts("crash")
    bundle = served.folder / "bundle.tar.gz"
    served.zkd("doctor", served.config, "--bundle", bundle, "--log", served.log)
    with tarfile.open(bundle) as archive:
        files = filter(None, map(archive.extractfile, archive))
        content = b"".join(file.read() for file in files).decode(errors="replace")
    assert "cannot use ***" in content
    assert WORD not in content


@pytest.mark.slow("logins")
def test_clients_are_served_while_a_reload_hangs(served: Site) -> None:
    served.configure(mode="hang")
    os.kill(served.pid, signal.SIGHUP)
    assert served.accepts(f"ann:{WORD}")
    assert "did not return within 10 s in reload" not in served.log.read_text()
    refusal = re.compile(r"reload\.refused.*did not return within 10 s in reload")
    until(lambda: refusal.search(served.log.read_text()), 30)


def test_every_process_closes_its_provider_and_does_not_wait_long(tmp_path: Path) -> None:
    site = Site(tmp_path)
    for _ in site.serve():
        pass
    assert site.noted("close") == EVERYWHERE
    assert "did not return within 0.3 s in close" in site.log.read_text()
