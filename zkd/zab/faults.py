"""The errors of the core, by the party at fault.

`PeerFault`: another server broke the protocol; its connection is closed, nothing else happens.
`DriverFault`: our own process used the core wrongly; it must not go on.
"""

from __future__ import annotations


class PeerFault(Exception):
    """What a peer sent has no meaning in its phase. The text is for the log."""


class DriverFault(AssertionError):
    """The driver handed in what its duties (docs/development/zab.md) rule out."""


class Diverged(PeerFault):
    """The leader's history cannot continue this server's data. The core halts (`Halt`)."""
