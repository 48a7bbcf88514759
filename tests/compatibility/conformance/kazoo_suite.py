"""Run kazoo's own integration tests against zkd, or against Apache ZooKeeper to compare.

    python -m tests.compatibility.conformance.kazoo_suite [--server zkd|apache] [pytest's arguments]

The tests come from the folder or bare repository in KAZOO_CHECKOUT, else from kazoo's source
archive; none of it is kept here. They run in a venv of their own (kazoo's tests need packages that
zkd does not) and start servers for each test class through `java`: for zkd a script of that name in
front of PATH hands over to kazoo_java.py. Each class gets one server alone, those of ENSEMBLE three
in a second run. A bare folder to work in is kept in the user's cache, so that a second run need not
fetch anything.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.harness import apache as debian
from tests.harness import kerberos
from tests.runner import CommandLine, run_program

ROOT = Path(__file__).resolve().parents[3]
KAZOO = "kazoo==2.11.0"
# X509.add_extensions, which kazoo's harness calls for its certificates, is gone from later ones.
PACKAGES = (
    "pytest", "pytest-timeout", "objgraph", "gevent", "eventlet", "pyjks", "pyopenssl<24.3",
    "pure-sasl", "kerberos",
)  # fmt: skip
REALM = "KAZOOTEST.ORG"
"""The Kerberos realm of kazoo's tests, here one of ours."""
TIMEOUT_S = 180
PORTS = 23400

ENSEMBLE = (
    "kazoo/tests/test_client.py::TestClient::test_update_host_list",
    "kazoo/tests/test_gevent_handler.py::TestGeventClient::test_update_host_list",
    "kazoo/tests/test_eventlet_handler.py::TestEventletClient::test_update_host_list",
    "kazoo/tests/test_connection.py::TestReadOnlyMode",
    "kazoo/tests/test_client.py::TestReconfig",
)


def cache() -> Path:
    """Where the venv and the unpacked tests stay between runs."""
    base = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
    folder = Path(base) / "zkd-kazoo-suite"
    folder.mkdir(parents=True, exist_ok=True)
    return folder


def python(folder: Path) -> Path:
    """The interpreter of a venv with what kazoo's tests import."""
    executable = folder / "venv" / "bin" / "python"
    installed = folder / "venv" / "packages"
    if not installed.exists() or installed.read_text() != " ".join(PACKAGES):
        subprocess.run([sys.executable, "-m", "venv", folder / "venv"], check=True)
        install = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", *PACKAGES]
        subprocess.run([executable, *install], check=True)
        installed.write_text(" ".join(PACKAGES))
    return executable


def realm_environment(realm: kerberos.Realm) -> dict[str, str]:
    """What kazoo's tests want to know of a realm, with the key tables that they name."""
    realm.keytab("zookeeper/127.0.0.1", name="server")
    realm.keytab("client", name="client")
    return realm.environ | {"KRB5_TEST_ENV": str(realm.folder)}


def checkout(folder: Path) -> Path:
    """A folder that holds kazoo/tests: the one named, or an archive of it unpacked."""
    named = os.environ.get("KAZOO_CHECKOUT")
    if named and (Path(named) / "kazoo" / "tests").is_dir():
        return Path(named)
    target = folder / ("checkout" if named else KAZOO)
    shutil.rmtree(target, ignore_errors=True)
    target.mkdir()
    if named:
        archive = subprocess.run(
            ["git", "-C", named, "archive", "HEAD"], check=True, capture_output=True
        )
        subprocess.run(["tar", "x", "-C", target], input=archive.stdout, check=True)
        return target
    with tempfile.TemporaryDirectory() as downloads:
        fetch = ["-m", "pip", "download", "--quiet", "--no-deps", "--no-binary", "kazoo"]
        subprocess.run([python(folder), *fetch, "--dest", downloads, KAZOO], check=True)
        (archive_file,) = Path(downloads).iterdir()
        subprocess.run(["tar", "xf", archive_file, "-C", target], check=True)
    return next(target.iterdir())


def environment(server: str, size: int, source: Path, scratch: Path) -> dict[str, str]:
    """What the tests see: which server to start, and how."""
    env = os.environ | {
        "PYTHONPATH": str(source),
        "ZOOKEEPER_VERSION": "3.8.0",
        "ZOOKEEPER_CLUSTER_SIZE": str(size),
        "ZOOKEEPER_PORT_OFFSET": str(PORTS),
        "ZOOKEEPER_CLASSPATH": debian.classpath() if server == "apache" else "unused",
    }
    # With CI, test_read_only waits until all servers have its znode. One server runs test_build
    # too, which would then compare the server's version with ZOOKEEPER_VERSION.
    env["CI"] = "true" if size > 1 else ""
    if server == "zkd":
        launcher = scratch / "java"
        run = (
            f"PYTHONPATH={ROOT} exec {sys.executable} -m tests.compatibility.conformance.kazoo_java"
        )
        launcher.write_text(f'#!/bin/sh\n{run} "$@"\n')
        launcher.chmod(0o755)
        env["PATH"] = f"{scratch}{os.pathsep}{env['PATH']}"
    return env


def main(command: CommandLine) -> bool:
    command.option("--server", "zkd", "the kind of server", choices=("zkd", "apache"))
    chosen, rest = command.parse_known_args()
    named = [argument for argument in rest if argument.startswith("kazoo/")]
    folder = cache()
    source = checkout(folder)
    options = [
        "-q", "-W", "ignore", "-o", "log_cli=false", "-p", "no:cacheprovider",
        f"--timeout={TIMEOUT_S}", "-ra", *rest,
    ]  # fmt: skip
    if named:
        together = all(test.startswith(ENSEMBLE) for test in named)
        runs = {3 if together else 1: options}
    else:
        alone = [f"--deselect={test}" for test in ENSEMBLE]
        runs = {1: [*options, *alone, "kazoo/tests"], 3: [*options, *ENSEMBLE]}
    codes = []
    with tempfile.TemporaryDirectory() as scratch, kerberos.realm(Path(scratch), REALM) as realm:
        of_realm = realm_environment(realm)
        for size, pytest_arguments in runs.items():
            env = environment(chosen.server, size, source, Path(scratch)) | of_realm
            pytest = [python(folder), "-m", "pytest", *pytest_arguments]
            # kazoo writes a jaas.conf; zkd does not start if all may read its secrets.
            done = subprocess.run(pytest, cwd=source, env=env, umask=0o077, check=False)
            codes.append(done.returncode)
    return not any(codes)


if __name__ == "__main__":
    run_program(main)
