"""Uses an ensemble of three with TLS, and the commands, with the Python that runs this file.

It needs zkd's distribution and the program `openssl`, and no checkout. The CA is a plain
`openssl req -x509`, without the extensions that Python 3.13 asks for by default. Deprecations count
as faults. An exception is a fault of zkd on this Python.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import zkd.testing
from zkd.testing.ports import stable_ports

COMMAND = str(Path(sys.executable).with_name("zkd"))
WITHIN_S = 180.0
FAULT = re.compile(r"Traceback|DeprecationWarning|SyntaxWarning|process\.killed")
CERTIFICATES = """
new='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
openssl req -x509 $new -subj /CN=ca -keyout ca.key -out ca.pem
openssl req $new -subj /CN=member -keyout member.pem -out member.csr
echo subjectAltName=IP:127.0.0.1,DNS:localhost > names
openssl x509 -req -in member.csr -CA ca.pem -CAkey ca.key -set_serial 1 -extfile names >> member.pem
"""
TLS = ("--ca", "ca.pem", "--cert", "member.pem")
EVERY_MODULE = """
import importlib, pkgutil, zkd
for module in pkgutil.walk_packages(zkd.__path__, "zkd."):
    if module.name != "zkd.__main__":
        importlib.import_module(module.name)
"""
PYTEST = """
def test_the_fixture(zookeeper):
    assert zookeeper.client().create("/a") == "/a"
"""


def run(*command: object) -> str:
    """The standard output of a command that must succeed without a warning of Python."""
    words = list(map(str, command))
    done = subprocess.run(words, capture_output=True, text=True, timeout=WITHIN_S, check=False)
    told = f"{' '.join(words)}\n{done.stdout}{done.stderr}"
    assert done.returncode == 0, told
    assert not FAULT.search(done.stderr), told
    return done.stdout


def told(*arguments: object) -> str:
    return run(COMMAND, *arguments)


def use_ensemble() -> None:
    settings: dict[str, object] = {"sslQuorum": True, "4lw.commands.whitelist": "*"}
    for prefix in ("ssl.", "ssl.quorum."):
        settings[f"{prefix}keyStore.location"] = Path("member.pem").absolute()
        settings[f"{prefix}trustStore.location"] = Path("ca.pem").absolute()
    with zkd.testing.ensemble(3, settings=settings | {"client.portUnification": True}) as ensemble:
        hosts = ensemble.hosts
        told("status", hosts, *TLS, "--wait", 60)
        told("shell", "-s", hosts, *TLS, "create", "/app", "one")
        assert "3 of 3 voters are serving" in told("ensemble", hosts, *TLS)
        told("doctor", "digest", hosts, *TLS, "--advance")
        former = ensemble.leader()
        former.stop()
        ensemble.leader().client().set("/app", b"two")
        former.start()
        assert told("shell", "-s", former.hosts, *TLS, "get", "/app") == "two\n"
        for member in ensemble.members.values():
            member.stop()
            assert not FAULT.search(log := member.log.read_text()), log


def use_files() -> None:
    (port,) = stable_ports(1)
    here, hosts = Path.cwd(), f"127.0.0.1:{port}"
    Path("zoo.cfg").write_text(
        f"dataDir={here}/data\nsecureClientPort={port}\nsecureClientPortAddress=127.0.0.1\n"
        f"ssl.keyStore.location={here}/member.pem\nssl.trustStore.location={here}/ca.pem\n"
        f"admin.enableServer=false\nbackup.to={here}/backup\n"
    )
    Path("backup").mkdir()
    told("config", "check", "zoo.cfg")
    told("tls", "check", "zoo.cfg")
    with Path("log").open("w") as log:
        server = subprocess.Popen([COMMAND, "serve", "zoo.cfg"], stdout=log, stderr=log)
    try:
        told("status", hosts, *TLS, "--wait", 60)
        told("shell", "-s", hosts, *TLS, "create", "/app", "one")
        assert "/app" in told("history", "/app", "zoo.cfg")
        assert "/app" in told("sql", "zoo.cfg", "SELECT path FROM znodes")
        told("snapshot", "zoo.cfg", "--output", "tree.zkd")
        told("backup", "zoo.cfg")
        told("backup", "verify", "zoo.cfg")
        told("shell", "-s", hosts, *TLS, "delete", "/app")
        told("restore", "tree.zkd", "zoo.cfg", "--path", "/app")
        assert told("shell", "-s", hosts, *TLS, "get", "/app") == "one\n"
        for name in ("sessions", "requests", "timeline"):
            assert json.loads(told(name, "zoo.cfg", "--json"))
        told("doctor", "bundle", "bundle.tar.gz", "zoo.cfg")
        server.terminate()
        assert server.wait(WITHIN_S) == 0
        assert not FAULT.search(Path("log").read_text())
    except BaseException:
        sys.stderr.write(Path("log").read_text())
        raise
    finally:
        server.kill()
        server.wait()
    told("check", "zoo.cfg")


def main() -> None:
    assert Path(zkd.__file__).is_relative_to(sys.prefix), zkd.__file__
    os.environ["PYTHONWARNINGS"] = "default::DeprecationWarning"
    os.umask(0o077)
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        run("sh", "-ec", CERTIFICATES)
        run(sys.executable, "-c", EVERY_MODULE)
        use_files()
        use_ensemble()
        Path("test_fixture.py").write_text(PYTEST)
        run(sys.executable, "-m", "pytest", "-q", "-W", "error")


if __name__ == "__main__":
    main()
