"""A server with the plugin `club`, whose settings have a secret and can be reloaded."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from kazoo.client import KazooClient
from kazoo.exceptions import AuthFailedError

from tests.harness.commands import zkd_process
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
        done = zkd_process(*arguments, status=None, env=self.env, timeout=60)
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
