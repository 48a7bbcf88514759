"""A throwaway Kerberos realm: Debian's krb5-kdc on a free loopback port, all files in one folder.

    with realm(folder) as kdc:
        keytab = kdc.keytab("zookeeper/localhost")
        with environment(kdc.environ): ...

Nothing of /etc is read or written: programs find the realm by `environ`.
"""

from __future__ import annotations

import os
import socket
import subprocess
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path

from zkd.testing.ports import HOST, stable_ports

REALM = "ZKD.TEST"
"""The realm's name, unless a test wants another."""
READY_WITHIN_S = 30.0
PATH = f"{os.environ.get('PATH', '')}:/usr/sbin:/usr/local/sbin"

_CLIENT = """\
[libdefaults]
  default_realm = {realm}
  dns_lookup_kdc = false
  dns_lookup_realm = false
  dns_canonicalize_hostname = false
  rdns = false
  udp_preference_limit = 1
[realms]
  {realm} = {{
    kdc = 127.0.0.1:{port}
  }}
[domain_realm]
  localhost = {realm}
"""
_KDC = """\
[kdcdefaults]
  kdc_listen = 127.0.0.1:{port}
  kdc_tcp_listen = 127.0.0.1:{port}
[realms]
  {realm} = {{
    database_name = {folder}/principal
    key_stash_file = {folder}/stash
    acl_file = {folder}/acl
  }}
[logging]
  kdc = FILE:{folder}/kdc.log
"""


def missing() -> str | None:
    """Why zkd and kazoo cannot use Kerberos here, or None."""
    for module in ("gssapi", "kerberos"):  # zkd's, and kazoo's
        if find_spec(module) is None:
            return f"the Python package {module} is not installed"
    return None


@dataclass(frozen=True, slots=True)
class Realm:
    """A running KDC."""

    folder: Path
    name: str = REALM

    @property
    def config(self) -> Path:
        """Its krb5.conf."""
        return self.folder / "krb5.conf"

    @property
    def environ(self) -> dict[str, str]:
        """With these a program belongs to the realm; no tickets of the user's are touched."""
        return {
            "KRB5_CONFIG": str(self.config),
            "KRB5RCACHEDIR": str(self.folder),
            "KRB5CCNAME": f"FILE:{self.folder}/tickets",
        }

    def keytab(self, *principals: str, name: str = "") -> Path:
        """A key table of these principals, which are made if they are not there."""
        path = self.folder / f"{name or principals[0].replace('/', '-')}.keytab"
        for principal in principals:
            self._admin(f"addprinc -randkey {principal}")
            self._admin(f"ktadd -k {path} {principal}")
        return path

    def _admin(self, query: str) -> None:
        _run(self.folder, "kadmin.local", "-r", self.name, "-q", query)


def _run(folder: Path, *command: str) -> None:
    env = os.environ | {
        "PATH": PATH,
        "KRB5_CONFIG": str(folder / "krb5.conf"),
        "KRB5_KDC_PROFILE": str(folder / "kdc.conf"),
    }
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}: {done.stderr}"


def _listened_on(port: int) -> bool:
    """By a connection: an attempt to bind the port could be what keeps the KDC from it."""
    try:
        socket.create_connection((HOST, port), READY_WITHIN_S).close()
    except OSError:
        return False
    return True


@contextmanager
def realm(folder: Path, name: str = REALM) -> Iterator[Realm]:
    """Run a KDC on `folder` until the context ends."""
    (port,) = stable_ports(1)
    for file, text in (("krb5.conf", _CLIENT), ("kdc.conf", _KDC)):
        (folder / file).write_text(text.format(realm=name, port=port, folder=folder))
    _run(folder, "kdb5_util", "create", "-s", "-r", name, "-P", "of no use to anybody")
    env = os.environ | {
        "PATH": PATH,
        "KRB5_CONFIG": str(folder / "krb5.conf"),
        "KRB5_KDC_PROFILE": str(folder / "kdc.conf"),
        "KRB5RCACHEDIR": str(folder),
    }
    process = subprocess.Popen(["krb5kdc", "-n", "-r", name], env=env)
    try:
        end = time.monotonic() + READY_WITHIN_S
        while not _listened_on(port):
            assert process.poll() is None, "the KDC has ended"
            assert time.monotonic() < end, "the KDC does not listen"
            time.sleep(0.02)  # between two looks
        yield Realm(folder, name)
    finally:
        process.terminate()
        process.wait()


@contextmanager
def environment(values: Mapping[str, str]) -> Iterator[None]:
    """These variables, for this process and those that it starts meanwhile."""
    before = {name: os.environ.get(name) for name in values}
    os.environ.update(values)
    try:
        yield
    finally:
        for name, value in before.items():
            if value is None:
                del os.environ[name]
            else:
                os.environ[name] = value
