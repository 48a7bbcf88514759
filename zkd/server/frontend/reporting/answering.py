"""A front-end's replies to queries, and its own queries to the other processes."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from zkd.base.bus import queries
from zkd.base.bus.queries import ConsoleQuery, Orders, Query, Reply, Reset, SetTraceMask, Shed
from zkd.base.bus.questions import ANSWER_LIMIT_S, Question
from zkd.server.frontend.reporting import console, statistics
from zkd.server.frontend.shared import Shared
from zkd.telemetry.status.answers import Gathered


def gather(shared: Shared, query: Query, then: Callable[[Gathered], None]) -> None:
    """Ask all processes that clients need; `then` gets what they have answered in time."""
    own = {shared.child.name: reply(shared, query)}
    others = [name for name in shared.child.launches if name not in ("admin", shared.child.name)]

    def hand_over(question: Question) -> None:
        then(Gathered.of(own | question.answers, shared.config.frontends))

    question = shared.questions.ask(query, others, hand_over)
    shared.loop.call_later(ANSWER_LIMIT_S, shared.questions.end, question)


def reply(shared: Shared, query: Query) -> Reply:
    """Answer a question, or carry out an order."""
    if isinstance(query, ConsoleQuery):
        return console.answer(shared, query)
    orders: Orders = {
        Reset: partial(_reset, shared),
        SetTraceMask: partial(_set_trace_mask, shared),
        Shed: partial(_shed, shared),
    }
    return queries.reply(query, partial(statistics.collect, shared), orders)


def _reset(shared: Shared, order: Reset) -> None:
    clients = shared.clients
    if order.scope == "connections":
        for client in clients.connections.values():
            clients.sent_before += client.sent  # the server's total stays
            client.reset_statistics()
    elif order.scope == "server":
        shared.request_metrics.reset()
        shared.replica.event_bytes = 0
        clients.sent_before = -sum(one.sent for one in clients.connections.values())
        shared.metrics.registry.reset()


def _set_trace_mask(shared: Shared, order: SetTraceMask) -> None:
    shared.metrics.trace_mask = order.mask


def _shed(shared: Shared, order: Shed) -> Reply:
    closed = shared.clients.shed(order.percent)
    shared.metrics.shed.value += closed
    left = len(shared.clients.sessions)
    shared.log.info("clients.shed", percent=order.percent, closed=closed, left=left)
    return {"shed": closed}
