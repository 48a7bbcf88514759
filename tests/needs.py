"""What a test may need beyond Python, make and gcc: the names in `@pytest.mark.needs(...)`.

`make test` leaves such tests out, and `make test-rest` runs them. As a program, this module prints
the Debian packages for that, so it imports only the standard library.
"""

from __future__ import annotations

import functools
import os
import pkgutil
import shutil
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Need:
    packages: str = ""
    """The Debian packages that provide it. What only a suite needs, that suite installs."""
    programs: str = ""
    """The programs that must be installed."""
    is_root: bool = False
    probe: str = ""
    """A function that returns why this machine still does not meet the need, or None."""


NEEDS = {
    "root": Need(is_root=True),
    "namespaces": Need("iproute2", "ip tc ss", True, "tests.harness.network:missing"),
    "disks": Need("e2fsprogs", "mkfs.ext4", True, "tests.harness.disks:missing"),
    "fuse": Need(is_root=True, probe="tests.harness.slow_disk:missing"),
    "systemd": Need("systemd", "systemd-analyze"),
    "boot": Need("systemd procps", is_root=True, probe="tests.project.systemd.machine:missing"),
    "git": Need("git", "git", probe="tests.harness.releases:missing"),
    "index": Need(),  # pip's package index, while the test runs
    "java": Need("default-jdk-headless maven", "java javac keytool mvn"),
    "apache": Need("zookeeper", "java", probe="tests.harness.apache:missing"),
    "c-client": Need("libzookeeper-mt-dev"),
    "openssl-headers": Need("libssl-dev"),
    "go": Need("golang-go", "go"),
    "node": Need("npm", "node npm"),
    "chromium": Need("chromium", "chromium"),
    "curl": Need("curl", "curl"),
    "faketime": Need("faketime", "faketime"),
    "prometheus": Need("prometheus", "prometheus promtool"),
    "restic": Need("restic", "restic"),
    "rclone": Need("rclone", "rclone"),
    "ldap": Need("slapd", "slapd"),
    "kerberos": Need(
        "krb5-kdc krb5-admin-server krb5-user", "krb5kdc", probe="tests.harness.kerberos:missing"
    ),
    "alertmanager": Need(programs="amtool"),
    "rsyslog": Need(programs="rsyslogd"),
    "debhelper": Need(programs="dh lintian"),
    "ansible": Need(programs="ansible-playbook"),
    "image": Need(programs="buildah debootstrap micromamba", is_root=True),
    "helm": Need(programs="helm"),
    "kubernetes": Need(programs="etcd kube-apiserver kube-controller-manager kubectl"),
}


@functools.cache
def missing(name: str) -> str | None:
    """Return why this machine does not meet a need, or None."""
    need = NEEDS[name]
    if need.is_root and os.geteuid() != 0:
        return "the user is not root"
    for program in need.programs.split():
        if shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin:/sbin") is None:
            return f"{program} is not installed"
    return pkgutil.resolve_name(need.probe)() if need.probe else None


def hide_programs(directory: Path) -> None:
    """Make the needs' programs fail, so that an undeclared need shows on every machine."""
    for name, need in NEEDS.items():
        for program in need.programs.split():
            message = f"{program}: mark this test with needs('{name}')"
            (directory / program).write_text(f'#!/bin/sh\necho "{message}" >&2\nexit 127\n')
            (directory / program).chmod(0o755)
    os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"


if __name__ == "__main__":
    print(*sorted({package for need in NEEDS.values() for package in need.packages.split()}))
