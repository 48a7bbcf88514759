"""Connections of the server's own admin process, and of `zkd restore`.

They come by a socket in the runtime directory, which nobody else can enter. So they need not log
in, may do everything, have no limits of an address, and may send REWRITE, which for all others is
an unknown operation. By an auth packet the console exchanges these permissions for the permissions
of its user.
"""

from __future__ import annotations

import json
from typing import Any

from zkd.base.bus.messages import IDENTITIES
from zkd.base.jute.protocol import Op
from zkd.plugins.api import Origin
from zkd.server.frontend.connections.connection import Connection
from zkd.tree.prepare import TRUSTED


class AdminClient(Connection):
    """A connection of the admin process."""

    __slots__ = ()
    trusted = True

    def connection_made(self, transport: Any) -> None:
        self.admitted = True
        self.shared.admission.counter.add("")  # the address of a Unix socket
        super().connection_made(transport)
        self.identities = (TRUSTED,)

    @property
    def origin(self) -> Origin:
        return Origin("127.0.0.1", 0, tls=False)

    def _frame(self, xid: int, frame: bytes) -> None:
        if int.from_bytes(frame[:4], "big") == Op.REWRITE:
            self.shared.to_peer.send_write(self, xid, Op.REWRITE, frame[4:])
        elif int.from_bytes(frame[:4], "big") == Op.AUTH:
            self._act_for(*json.loads(frame[4:]))
        else:
            super()._frame(xid, frame)

    def _act_for(self, host: str, port: int, identities: list[list[str]]) -> None:
        """Take the address and the identities of a user of the console. There is no reply."""
        admission = self.shared.admission
        admission.gone(self.address[0])
        admission.counter.add(host)
        self.address = (host, port)
        self.identities = tuple([(one[0], one[1]) for one in identities])
        self.shared.to_peer.ask(self, 0, IDENTITIES, self.identities)
