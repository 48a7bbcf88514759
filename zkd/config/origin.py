"""Describes the server of a configuration for the manifests of its archives."""

from __future__ import annotations

import socket

from zkd.archive.manifest import Origin
from zkd.config.model import Config


def origin_of(config: Config) -> Origin:
    """The server of a configuration on this machine. A loopback address of a member is written with
    the name of this machine: other machines have the same one."""
    here = socket.gethostname()
    members = []
    for line in config.membership.servers.values() if config.distributed else ():
        for address in line.addresses:
            is_local = address.host in ("localhost", "::1") or address.host.startswith("127.")
            host = f"{here}/{address.host}" if is_local else address.host
            members.append(f"{host}:{address.quorum_port}")
    return Origin(here, str(config.data_dir.resolve()), config.my_id or 0, tuple(sorted(members)))
