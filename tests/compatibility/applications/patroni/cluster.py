"""Patroni's environment, and nodes that each consist of Patroni and PostgreSQL."""

from __future__ import annotations

import json
import os
import shutil
import sys
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from tests.compatibility.applications.patroni import host
from tests.compatibility.applications.programs import WITHIN_S
from tests.compatibility.applications.stage import Stage
from tests.harness import maven
from tests.harness.servers import free_port

VERSION = "4.1.5"
PACKAGES = (f"patroni=={VERSION}", "kazoo==2.11.0", "psycopg2-binary==2.9.13")
SYSTEM_PYTHON = "/usr/bin/python3"
"""An interpreter that every user can run."""
SCOPE = "demo"
DYNAMIC = {
    "ttl": 30,
    "loop_wait": 2,
    "retry_timeout": 14,
    "synchronous_mode": True,
    "synchronous_mode_strict": True,
    "postgresql": {"use_pg_rewind": True, "parameters": {"shared_buffers": "16MB"}},
}


def postgresql() -> Path:
    """The directory with the programs of Debian's newest installed PostgreSQL server."""
    servers = list(Path("/usr/lib/postgresql").glob("*/bin/postgres"))
    if not servers:
        raise maven.BuildFailed("PostgreSQL is not installed: run `make suite NAME=applications`")
    return max(servers, key=lambda server: float(server.parts[-3])).parent


def install() -> Path:
    """The virtual environment with Patroni."""

    def build(target: Path) -> None:
        maven.run(SYSTEM_PYTHON, "-m", "venv", "--without-pip", target)
        pip = (sys.executable, "-m", "pip", "--python", target / "bin/python")
        maven.run(*pip, "install", "--quiet", *PACKAGES)

    postgresql()
    inputs = (os.path.realpath(SYSTEM_PYTHON), *PACKAGES)
    return maven.cached("patroni", " ".join(inputs).encode(), build)


def python_for(stage: Stage) -> str:
    """The interpreter of a copy of the environment. Other users cannot reach root's cache."""
    stage.directory.chmod(0o711)
    copy = shutil.copytree(install(), stage.directory / "environment", symlinks=True)
    return str(copy / "bin/python")


class Node:
    """A started Patroni and the PostgreSQL server that it manages."""

    def __init__(self, stage: Stage, python: str, name: str) -> None:
        self.name = name
        self.port = free_port()
        self._api_port = free_port()
        directory = stage.place(name)
        os.chown(directory, *host.account())
        file = directory / "patroni.yml"
        file.write_text(json.dumps(self._configuration(directory, stage.hosts)))
        command = [sys.executable, "-m", host.__name__, python, "-I", "-m", "patroni", str(file)]
        environment = {"HOME": str(directory), "PYTHONPATH": str(Path(__file__).parents[4])}
        self.program = stage.start(name, command, environment)

    def _configuration(self, directory: Path, hosts: str) -> dict[str, Any]:
        api, server = f"127.0.0.1:{self._api_port}", f"127.0.0.1:{self.port}"
        return {
            "scope": SCOPE,
            "name": self.name,
            "zookeeper": {"hosts": hosts.split(",")},
            "restapi": {"listen": api, "connect_address": api},
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": DYNAMIC, "initdb": ["data-checksums", "no-sync", {"locale": "C"}]},
            "postgresql": {
                "listen": server,
                "connect_address": server,
                "bin_dir": str(postgresql()),
                "data_dir": str(directory / "data"),
                "pgpass": str(directory / "pgpass"),
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "replicator"},
                },
                "pg_hba": [
                    "host all postgres 127.0.0.1/32 trust",
                    "host replication replicator 127.0.0.1/32 trust",
                ],
                "basebackup": [{"checkpoint": "fast"}, "no-sync"],
                "parameters": {"unix_socket_directories": ""},
            },
        }

    def request(self, method: str, path: str, body: object = None) -> tuple[int, str]:
        """The status and the text of the REST API's answer."""
        connection = HTTPConnection("127.0.0.1", self._api_port, timeout=WITHIN_S)
        try:
            connection.request(method, path, None if body is None else json.dumps(body))
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()

    def has_role(self, role: str) -> bool:
        """Whether the health check `primary`, `replica` or `synchronous` succeeds."""
        return self.request("GET", f"/{role}")[0] == 200
