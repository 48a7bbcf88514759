"""An audit sink that sends the lines of `audit.json` to syslog, through /dev/log or over UDP.

The facility is authpriv. Failures have the priority warning, and other events have the priority
notice (syslog(3), RFC 3164).

Settings: `plugin.audit.syslog.address` (/dev/log, or HOST:PORT), `.tag` (zkd-audit).
"""

from __future__ import annotations

import socket
from typing import Final

from zkd.plugins.api import AuditEvent, AuditSink, Config, hookimpl, settings
from zkd.plugins.support import destinations
from zkd_audit_json import json_line

AUTHPRIV: Final = 10 << 3
WARNING: Final = 4
NOTICE: Final = 5


class Syslog(AuditSink):
    """A sink that sends each event immediately. A failed send raises OSError and loses the
    event.
    """

    name = "syslog"

    def __init__(self, address: str, tag: str) -> None:
        self._address = address
        self._tag = tag
        self._socket: socket.socket | None = None

    def write(self, event: AuditEvent) -> None:
        priority = AUTHPRIV | (WARNING if event.result == "failure" else NOTICE)
        data = f"<{priority}>{self._tag}: {json_line(event)}".encode("ascii", "replace")
        try:
            self._connected().send(data)
        except OSError:  # it may have been started anew
            self.close()
            self._connected().send(data)

    def _connected(self) -> socket.socket:
        if self._socket is None:
            if self._address.startswith("/"):
                self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
                self._socket.connect(self._address)
            else:
                host, _, port = self._address.rpartition(":")
                family, place = destinations(host, int(port))[0]
                self._socket = socket.socket(family, socket.SOCK_DGRAM)
                self._socket.connect(place)
        return self._socket

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None


@hookimpl
def zkd_audit_sinks(config: Config) -> list[AuditSink]:
    own = settings(config, "audit.syslog")
    return [Syslog(own.get("address", "/dev/log"), own.get("tag", "zkd-audit"))]
