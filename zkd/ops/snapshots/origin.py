"""Identifies a configured server for its archives."""

from __future__ import annotations

import socket
from contextlib import closing, suppress
from typing import Final

from zkd.base.errors import OperatorError
from zkd.config.model import Config
from zkd.ops.archive.manifest import Origin
from zkd.ops.archive.recording import seal
from zkd.ops.archive.server import ServerTimeline
from zkd.storage.database import leaving_no_trace

_LOCAL: Final = ("localhost", "::1", "0.0.0.0", "::")


def origin_of(config: Config) -> Origin:
    """The server of a configuration on this machine. A loopback address of a member is written with
    the name of this machine: other machines have the same one. So is a wildcard address."""
    here = socket.gethostname()
    members = []
    for line in config.membership.servers.values() if config.distributed else ():
        for address in line.addresses:
            is_local = address.host in _LOCAL or address.host.startswith("127.")
            host = f"{here}/{address.host}" if is_local else address.host
            members.append(f"{host}:{address.quorum_port}")
    return Origin(here, str(config.data_dir.resolve()), config.my_id or 0, tuple(sorted(members)))


def seal_history(config: Config, *, may_be_short: bool = False) -> None:
    """Put the end of a stopped server's log into its history, before its log or identity is
    replaced. Missing or damaged files and a full disk are no error: they may be the reason.
    `may_be_short`: transactions may have followed the end of the log."""
    if config.history_retain:
        with (
            suppress(OperatorError, OSError),
            leaving_no_trace(),
            closing(
                ServerTimeline(config.data_dir, config.data_log_dir, omit=config.history_omit)
            ) as timeline,
        ):
            timeline.is_complete &= not may_be_short
            seal(timeline, origin_of(config))
