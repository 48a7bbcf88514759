"""The base class of roles. A member gets a new role with each election, and has none in between."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.messages import THROTTLED, Answer

if TYPE_CHECKING:
    from zkd.server.peer.sessions import FrontEndLink
    from zkd.server.peer.validator import Validator
    from zkd.tree.state import Applied
    from zkd.zab.outputs import Synced, Touched

NOBODY: Final = (0, 0, 0)
"""The (front-end launch, connection, xid) of a transaction for which no local client waits."""


class PeerRole:
    """Handles client requests as a standalone server, leader, learner or read-only server."""

    leads: bool
    """Whether this server leads an ensemble."""
    read_only: bool
    """Whether this server serves only reads, because it has found no leader."""

    def __init__(self, validator: Validator) -> None:
        self.validator = validator
        self.leads = False
        self.read_only = False

    def handle(self, link: FrontEndLink, items: list[Any]) -> None:
        """Handle the requests of one front-end, in order. Each item is a connection number, an xid,
        an opcode and a payload (`RequestsMessage`)."""
        raise NotImplementedError

    def throttle(self, link: FrontEndLink, items: list[Any]) -> None:
        """Answer requests with THROTTLED, but handle handshakes, logins and closes as usual."""
        for item in items:
            number, xid, op, _ = item
            if op > 0 and number in link.conns:
                self.answer(link, (number, xid, self.validator.zxid, THROTTLED, None))
            else:
                self.handle(link, [item])

    def answer(self, link: FrontEndLink, answer: Answer) -> None:
        """Queue an answer that needs no transaction, behind its client's earlier requests."""
        link.answers.append(answer)

    # -- in an ensemble ------------------------------------------------------------------------

    def begin(self) -> None:
        """Set up the role, once the tree is loaded and before clients are served."""

    def end(self) -> None:
        """Clean up at the end of the role."""

    def resume(self) -> None:
        """Handle the requests that were queued while the Zab core's outputs were being executed."""

    def answered_by(self, applied: Applied) -> tuple[int, int, int, Any]:
        """Return (launch, connection, xid, results) for the client that waits for the transaction
        `applied`. The first three are NOBODY if no client of this server waits."""
        return (*NOBODY, applied.results)

    def before_commit(self, zxid: int) -> None:
        """Queue the answers that waited for the commit of `zxid`, before front-ends learn of it."""

    def synced(self, output: Synced) -> None:
        """Answer a client's sync, which the Zab core has completed."""

    def touched(self, output: Touched) -> None:
        """Keep alive the sessions that a learner reports as active."""
