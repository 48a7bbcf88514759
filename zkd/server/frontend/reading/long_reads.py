"""A long read of one connection, in steps between the other work of a front-end's loop."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from time import monotonic
from typing import Any

from zkd.base.defects import DEFECTS
from zkd.server.frontend.connections import replies
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.connections.states import CLOSED, HELD, OPEN
from zkd.server.frontend.shared import Shared
from zkd.tree.errors import ClientRefusal


class LongRead:
    """A read of the tree as it is when `start` is called. The reply has the zxid of that moment.

    Until the reply is queued, the view's reader stays where it is, no further request of the
    connection is handled, and nothing is sent on the connection: events of later changes follow the
    reply, so the client receives all zxids in ascending order. A client sets its watches again with
    the zxid of its last reply. If that were newer than what the reply shows, the client would miss
    the changes in between.

    `finish` ends the read at once. It is called when the answer to a later request of the same
    connection has arrived (`takes_long` did not foresee this read): that answer has to wait for
    this reply.
    """

    def __init__(
        self,
        shared: Shared,
        client: Client,
        path: str,
        steps: Iterator[Any],
        take: Callable[[Any], None],
        end: Callable[[], bytes],
    ) -> None:
        """`take` each step's result, then `end`, which returns the body of the reply."""
        self.shared = shared
        self.client = client
        self.path = path
        self.steps = steps
        self.take = take
        self.end = end
        self.xid = self.op = self.zxid = 0
        self.began = 0.0
        self.over = False
        self.holding = False

    def start(self, xid: int, op: int) -> None:
        """Take the head of the line and begin."""
        client = self.client
        client.flush()
        if client.state == CLOSED:  # the client did not read what it had asked for
            return
        client.muted = True
        self.xid, self.op, self.zxid = xid, op, self.shared.replica.applied
        self.began = monotonic()
        client.busy(xid, op, self)
        if client.state == OPEN:
            self.holding = True
            client.hold()
        self.shared.replica.view.holds += 1
        self._next()

    def _next(self) -> None:
        if not self.over and self._step():
            self.client.heard = monotonic()  # it is silent because it is not listened to
            self.shared.clients.touched.add(self.client)
            self.shared.loop.call_soon(self._next)

    def finish(self) -> None:
        """Do all the rest now."""
        while self._step():
            pass

    def _step(self) -> bool:
        """One step; True if there is more to do."""
        if self.client.state != CLOSED:
            try:
                for result in self.steps:
                    self.take(result)
                    return True
                self._reply(0, self.end())
            except ClientRefusal as e:  # what is stored there is damaged
                self._reply(e.code, b"")
            except DEFECTS as defect:
                self.client.fail(defect)
            took_ms = (monotonic() - self.began) * 1000
            if took_ms > self.shared.slow_ms:
                self.shared.slow_requests.add(self.client, self.op, self.path, took_ms)
        self.over = True
        self.shared.replica.view.holds -= 1
        self.client.done()
        if self.holding and self.client.state == HELD:
            self.client.resume()
            self.client.flush()
        return False

    def _reply(self, err: int, body: bytes) -> None:
        """Queue the reply before the events that have been queued since `start`."""
        client = self.client
        client.sent += 1
        client.note(self.xid, self.zxid, (monotonic() - self.began) * 1000)
        self.shared.counters.reply_sizes.append(16 + len(body))
        if self.shared.counters.tracing:
            reply = (self.zxid, err, 16 + len(body))
            self.shared.traces.answered(client, self.xid, self.op, self.path, self.began, reply)
        client.out[:0] = (replies.header(len(body), self.xid, self.zxid, err), body)
        client.muted = False
