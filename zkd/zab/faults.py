"""The errors of the core, by the party at fault."""

from __future__ import annotations


class PeerFault(Exception):
    """Another server has broken the protocol. The core closes that connection and logs the text."""


class DriverFault(AssertionError):
    """The driver has violated its duties (docs/development/zab.md). The process must end."""


class Diverged(PeerFault):
    """The leader's history cannot continue this server's data. The core halts (`Halt`)."""
