"""Debian's slapd on loopback, with accounts and groups that a test changes.

with Slapd() as slapd:
    slapd.add_user("ann", "secret")
    slapd.set_group("ops", "ann")
    server = Server(slapd.settings())  # with installed("zkd-auth-ldap") on PYTHONPATH
"""

from __future__ import annotations

import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Self

from tests.harness.certificates import root
from tests.harness.process_tree import die_with_parent
from tests.harness.servers import free_port
from tests.harness.waiting import until
from zkd.plugins.api import AuthFailed, Origin, Unavailable

with suppress(ImportError):  # `make test` lacks it, and imports the tests that it leaves out
    import ldap
    from ldap.controls.simple import RelaxRulesControl

BASE = "dc=example,dc=org"
PEOPLE = f"ou=people,{BASE}"
GROUPS = f"ou=groups,{BASE}"
SERVICE = f"cn=zkd,{BASE}"
SERVICE_PASSWORD = "the first service password"
POLICY = f"cn=policy,{BASE}"
FAILURES_TO_LOCK = 10
CONFIGURATION = """\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload memberof
moduleload ppolicy
allow bind_anon_dn
TLSCertificateFile {certificate}
TLSCertificateKeyFile {certificate}
database mdb
suffix {base}
rootdn cn=root,{base}
rootpw root
directory {folder}
dbnosync
index objectClass,uid,member eq
{more}
access to attrs=userPassword by anonymous auth
access to * by users read
overlay memberof
overlay ppolicy
ppolicy_default cn=policy,{base}
"""
"""`bind_anon_dn` lets a bind with an empty password succeed."""


class Slapd:
    """A context manager. `url` is plain or StartTLS, and the certificate is valid for `host`.

    `more` has further lines for the database, and `also` has further URLs to listen on.
    """

    def __init__(self, host: str = "127.0.0.1", more: str = "", also: str = "") -> None:
        self._also = also
        self.folder = Path(tempfile.mkdtemp(prefix="zkd-test-slapd-"))
        self._port = free_port()
        self.url = f"ldap://127.0.0.1:{self._port}"
        self.tls_url = f"ldaps://127.0.0.1:{free_port()}"
        # `ca` lacks the root. The name is unique, because a test trusts the CAs of two servers.
        authority = root(self.folder).below(f"Issuing {self._port}")
        self.ca = authority.trusted
        self.secret_file = self.folder / "service-password"
        self.secret_file.touch(0o600)
        self.secret_file.write_text(SERVICE_PASSWORD + "\n")
        certificate = authority.issue("slapd", [host])
        text = CONFIGURATION.format(
            certificate=certificate, base=BASE, folder=self.folder, more=more
        )
        (self.folder / "slapd.conf").write_text(text)

    def _start(self) -> None:
        command = ["/usr/sbin/slapd", "-d", "0", "-f", str(self.folder / "slapd.conf")]
        command += ["-h", f"{self.url} {self.tls_url} {self._also}"]
        self._process = subprocess.Popen(command, preexec_fn=die_with_parent)
        until(self._listens, why="slapd does not listen")
        self._root = ldap.initialize(self.url)
        with suppress(ldap.UNWILLING_TO_PERFORM, ldap.CONFIDENTIALITY_REQUIRED):
            self._root.simple_bind_s(f"cn=root,{BASE}", "root")

    def _stop(self) -> None:
        status = self._process.poll()
        self._root.unbind_ext()
        self._process.kill()
        self._process.wait()
        assert status is None, f"slapd has ended by itself, with the status {status}"

    @contextmanager
    def restarted_with(self, line: str) -> Iterator[None]:
        """Run with a further line for the database."""
        file = self.folder / "slapd.conf"
        usual = file.read_text()
        self._stop()
        file.write_text(usual.replace("dbnosync", f"dbnosync\n{line}"))
        self._start()
        try:
            yield
        finally:
            self._stop()
            file.write_text(usual)
            self._start()

    def __enter__(self) -> Self:
        self._start()
        self.add(BASE, objectClass=["dcObject", "organization"], o="Example")
        self.add(PEOPLE, objectClass="organizationalUnit")
        self.add(GROUPS, objectClass="organizationalUnit")
        self.add(
            POLICY,
            objectClass=["device", "pwdPolicy"],
            pwdAttribute="userPassword",
            pwdLockout="TRUE",
            pwdMaxFailure=str(FAILURES_TO_LOCK),
        )
        self.add(SERVICE, objectClass="person", sn="zkd", userPassword=SERVICE_PASSWORD)
        return self

    def __exit__(self, *_: object) -> None:
        self._stop()
        shutil.rmtree(self.folder)

    def _listens(self) -> bool:
        socket.create_connection(("127.0.0.1", self._port)).close()
        return True

    def settings(self, **others: object) -> dict[str, str]:
        """Return lines of zoo.cfg. In `others`, `_` stands for a dot, and None removes a line."""
        own: dict[str, object] = {"url": self.url, "user_base": PEOPLE, "group_base": GROUPS}
        own |= {"service_dn": SERVICE, "service_password_file": self.secret_file, **others}
        return {
            f"plugin.auth.ldap.{name.replace('_', '.')}": str(value)
            for name, value in own.items()
            if value is not None
        }

    def add(self, dn: str, **attributes: str | list[str]) -> None:
        self._root.add_s(dn, [(name, _values(one)) for name, one in attributes.items()])

    def change(self, dn: str, **attributes: str | list[str]) -> None:
        changes = [(ldap.MOD_REPLACE, name, _values(one)) for name, one in attributes.items()]
        self._root.modify_ext_s(dn, changes, [RelaxRulesControl()])

    def accepts(self, dn: str, password: str) -> bool:
        link = ldap.initialize(self.url)
        try:
            link.simple_bind_s(dn, password)
        except ldap.INVALID_CREDENTIALS:
            return False
        finally:
            link.unbind_ext()
        return True

    def delete(self, dn: str) -> None:
        self._root.delete_s(dn)

    def read(self, dn: str, attribute: str) -> Any:
        return self._root.read_s(dn, attrlist=[attribute]).get(attribute, [])

    def add_user(self, name: str, password: str) -> None:
        self.add(user_dn(name), objectClass="inetOrgPerson", cn="-", sn="-", userPassword=password)

    def lock(self, name: str) -> None:
        self.change(user_dn(name), pwdAccountLockedTime="000001010000Z")

    def set_group(self, name: str, *users: str, base: str = GROUPS) -> None:
        """Create a group, or replace its members."""
        dn, members = f"cn={name},{base}", [SERVICE, *map(user_dn, users)]
        with suppress(ldap.ALREADY_EXISTS):
            self.add(dn, objectClass="groupOfNames", member=SERVICE)
        self.change(dn, member=members)

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """Stop the process. The kernel still accepts connections."""
        self._process.send_signal(signal.SIGSTOP)
        threads = Path(f"/proc/{self._process.pid}/task")
        until(lambda: all(") T " in one.read_text() for one in threads.glob("*/stat")))
        try:
            yield
        finally:
            self._process.send_signal(signal.SIGCONT)


def user_dn(name: str) -> str:
    return f"uid={ldap.dn.escape_dn_chars(name)},{PEOPLE}"


def _values(value: str | list[str]) -> list[bytes]:
    return [one.encode() for one in ([value] if isinstance(value, str) else value)]


ANN = "ann:ann's: pässword"
TEMPLATE = {"user_base": None, "user_dn": f"uid={{user}},{PEOPLE}"}
NO_SERVICE = {"service_dn": None, "service_password_file": None}


def login(provider, credential=ANN):
    return provider.authenticate(credential.encode(), Origin("127.0.0.1", 50000))


def ids(login):
    return [one for _, one in login.identities]


def metric(provider, name):
    return next(one.samples for one in provider.metrics() if one.name == f"zkd_ldap_{name}")


def outcome(provider, credential=ANN):
    try:
        return ids(login(provider, credential))
    except (AuthFailed, Unavailable) as error:
        return type(error)
