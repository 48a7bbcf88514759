"""The exceptions of the Zab state machine, by the party at fault."""

from __future__ import annotations

from typing import Final

CLOSED: Final = "closed"
PEER_CLOSED: Final = "the peer has closed the connection"
LEADER_CLOSED: Final = "the leader has closed the connection"
"""The reasons for a connection's orderly end."""


class PeerFault(Exception):
    """Another server has broken the protocol. The core closes that connection and logs the text."""


class DriverFault(AssertionError):
    """The caller of the Zab state machine has broken its contract. The process must end."""


class Diverged(PeerFault):
    """The leader's history conflicts with this server's data. The state machine stops (`Halt`)."""
