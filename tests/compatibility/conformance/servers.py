"""The servers that are compared: zkd, Apache ZooKeeper 3.9.6, and 3.8.0 from Debian's package.

The same zoo.cfg goes to all kinds, so a difference between two servers is never one of
configuration. `running(kind)` is how a `--a apache39 --b zkd` becomes a server.
"""

from __future__ import annotations

import os
from collections.abc import Mapping

from tests.harness import apache
from tests.harness.servers import Server

REFERENCE = apache.Reference.kind
"""The kind that zkd is compared with by default."""
SUPER_PASSWORD = "super:test"
SUPER_DIGEST = "super:D/InIHSb7yEEbrWz8b9l71RjZJU="

# Ticks are long so that no session expires while a comparison is held up by a busy machine; the
# container manager is as good as off because it deletes at moments of its own.
SETTINGS: dict[str, str] = {
    "tickTime": "10000",
    "clientPortAddress": "127.0.0.1",
    "maxClientCnxns": "0",
    "admin.enableServer": "false",
    "4lw.commands.whitelist": "*",
    "extendedTypesEnabled": "true",
    "DigestAuthenticationProvider.superDigest": SUPER_DIGEST,
    "znode.container.checkIntervalMs": "100000000",
    "frontends": "1",
}


class DebiansApache(apache.Apache):
    """Apache ZooKeeper 3.8.0, with little memory and a log that says whom it dropped."""

    flags = ("-Xmx256m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=info")


class NewerApache(apache.Reference):
    """Apache ZooKeeper 3.9.6, or the release whose jars APACHE_ZK_CLASSPATH names."""

    flags = (*DebiansApache.flags, *os.environ.get("APACHE_ZK_JVMFLAGS", "").split())

    def classpath(self) -> str:
        return apache.chosen_classpath()


KINDS: dict[str, type[Server]] = {kind.kind: kind for kind in (DebiansApache, NewerApache, Server)}


def missing(kind: str) -> str | None:
    """Why a server of this kind cannot run here, or None."""
    return apache.missing() if kind == DebiansApache.kind else None


def running(kind: str, settings: Mapping[str, str] | None = None) -> Server:
    """A fresh server of that kind in a folder of its own, gone at the end."""
    return KINDS[kind](SETTINGS | dict(settings or {}))
