"""Debian's Samba as a domain controller that serves only LDAP.

Samba's ports are fixed, so it runs in a network namespace. All its files are in one folder.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.harness.certificates import Authority
from tests.harness.network import Namespace
from tests.harness.process_tree import die_with_parent, kill_tree
from tests.harness.waiting import until

with suppress(ImportError):  # as in slapd.py
    import ldap

REALM = "corp.example.org"
BASE = "dc=corp,dc=example,dc=org"
GROUPS = f"ou=groups,{BASE}"
ENABLED, DISABLED = "512", "514"
_ADMIN_PASSWORD = "An admin's password 1"


class Samba:
    """The administrator's connection to the domain."""

    def __init__(self, host: str, ca: Path) -> None:
        self.ca = ca
        self._admin = ldap.initialize(f"ldaps://{host}")
        self._admin.set_option(ldap.OPT_REFERRALS, 0)
        self._admin.set_option(ldap.OPT_X_TLS_CACERTFILE, str(ca))
        self._admin.set_option(ldap.OPT_X_TLS_NEWCTX, 0)
        self._admin.simple_bind_s(f"Administrator@{REALM}", _ADMIN_PASSWORD)

    def add(self, dn: str, **attributes: str | list[str]) -> None:
        self._admin.add_s(dn, [(name, _values(name, one)) for name, one in attributes.items()])

    def change(self, dn: str, **attributes: str | list[str]) -> None:
        changes = [(ldap.MOD_REPLACE, name, _values(name, one)) for name, one in attributes.items()]
        self._admin.modify_s(dn, changes)

    def delete(self, dn: str) -> None:
        self._admin.delete_s(dn)

    def read(self, dn: str, attribute: str) -> list[bytes]:
        return self._admin.read_s(dn, attrlist=[attribute]).get(attribute, [])

    def add_user(self, name: str, password: str) -> str:
        """Create an account whose DN does not contain its name as it is, and return the DN."""
        dn = f"cn=Dr. {name},cn=Users,{BASE}"
        own = {"sAMAccountName": name, "unicodePwd": password, "userAccountControl": ENABLED}
        self.add(dn, objectClass="user", **own)
        return dn

    def add_group(self, name: str, *members: str) -> str:
        self.add(dn := f"cn={name},{GROUPS}", objectClass="group", member=list(members))
        return dn


@contextmanager
def running(space: Namespace, host: str, folder: Path) -> Iterator[Samba]:
    """Provision a domain and start its controller, which has the address `host` in `space`."""
    authority = Authority(folder)
    certificate = authority.issue("dc1", [host])
    certificate.chmod(0o600)
    options = {"server services": "ldap", "log file": folder / "log", "tls cafile": ""}
    options |= {"tls keyfile": certificate, "tls certfile": certificate}
    for name in ("pid directory", "ncalrpc dir", "winbindd socket directory"):
        options[name] = folder / name.split()[0]
    (empty := folder / "empty.conf").touch()
    command = ["samba-tool", "domain", "provision", f"--targetdir={folder}", "--dns-backend=NONE"]
    command += [f"--realm={REALM}", "--domain=CORP", "--host-name=dc1", f"--host-ip={host}"]
    command += [f"--adminpass={_ADMIN_PASSWORD}", f"--configfile={empty}"]
    command += [f"--option={name}={value}" for name, value in options.items()]
    done = subprocess.run([*space.prefix, *command], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    command = ["/usr/sbin/samba", "-F", "--no-process-group", "--model=single"]
    command += [f"--configfile={folder}/etc/smb.conf"]
    command += [f"--option={name}={value}" for name, value in options.items()]
    process = subprocess.Popen([*space.prefix, *command], preexec_fn=die_with_parent)

    def connected() -> Samba | None:
        try:
            return Samba(host, authority.trusted)
        except ldap.SERVER_DOWN:
            assert process.poll() is None, (folder / "log").read_text()
            return None

    try:
        with space.inside():
            samba = until(connected, 60)
        samba.add(GROUPS, objectClass="organizationalUnit")
        yield samba
    finally:
        kill_tree(process.pid)
        process.wait()


def _values(name: str, value: str | list[str]) -> list[bytes]:
    if name == "unicodePwd":
        return [f'"{value}"'.encode("utf-16-le")]
    return [one.encode() for one in ([value] if isinstance(value, str) else value)]
