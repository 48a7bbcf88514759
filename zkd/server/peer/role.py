"""The role of this server, which determines how it handles client requests.

A standalone server has one role all its life. A member of an ensemble gets another one with each
election, and has none in between.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.messages import THROTTLED

if TYPE_CHECKING:
    from zkd.server.peer.frontend_link import FrontEndLink
    from zkd.server.peer.validator import Validator
    from zkd.tree.apply import Applied
    from zkd.zab.outputs import Synced, Touched

NOBODY: Final = (0, 0, 0)
"""In place of a front-end's launch, a connection and its xid: no client waits for an answer."""


class Role:
    """What `Standalone`, `Leader`, `Learner` and `ReadOnly` have in common."""

    leads: bool
    """Does this server lead an ensemble?"""
    read_only: bool
    """Does it serve reads alone, because it has found no leader?"""

    def __init__(self, validator: Validator) -> None:
        self.validator = validator
        self.leads = False
        self.read_only = False

    def handle(self, link: FrontEndLink, items: list[Any]) -> None:
        """Do what the clients of one front-end ask for, in this order. An item: connection, xid,
        opcode, payload (REQUESTS in zkd/base/bus/messages.py)."""
        raise NotImplementedError

    def throttle(self, link: FrontEndLink, items: list[Any]) -> None:
        """Refuse requests that have waited too long. What concerns sessions is done all the
        same."""
        for item in items:
            if item[2] > 0 and item[0] in link.conns:
                self.answer(link, (item[0], item[1], self.validator.zxid, THROTTLED, None))
            else:
                self.handle(link, [item])

    def answer(self, link: FrontEndLink, answer: tuple[Any, ...]) -> None:
        """Answer a request without a transaction, behind what its client has asked before."""
        link.answers.append(answer)

    # -- in an ensemble ------------------------------------------------------------------------

    def begin(self) -> None:
        """Begin to serve: the tree is loaded."""

    def end(self) -> None:
        """The role is over."""

    def resume(self) -> None:
        """Do what had to wait until all outputs of the core's last step were carried out."""

    def answered_by(self, applied: Applied) -> tuple[int, int, int, Any]:
        """Whose request a transaction answers that another server has prepared: the launch of the
        front-end, connection and xid; and the results that the client is sent."""
        return (*NOBODY, applied.results)

    def before_commit(self, zxid: int) -> None:
        """Answer what comes before the commit of `zxid` in its client's order."""

    def synced(self, output: Synced) -> None:
        """A sync of one of this server's clients is through."""

    def touched(self, output: Touched) -> None:
        """A learner reports which sessions it has heard of."""
