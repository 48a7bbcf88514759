"""The parts of one front-end, for the functions that serve a client with several of them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from zkd.server.frontend.connections.admission import Admission
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.connections.clients import Clients
from zkd.server.frontend.connections.newcomers import Newcomers
from zkd.server.frontend.connections.word_answers import WordAnswers
from zkd.server.frontend.flow.rate_limits import RateLimits
from zkd.server.frontend.flow.tenants import Tenants
from zkd.server.frontend.flow.unread import Unread
from zkd.server.frontend.logins.login_life import Logins
from zkd.server.frontend.other_frontends import OtherFrontEnds
from zkd.server.frontend.reading.replica import Replica
from zkd.server.frontend.reporting.audit import Audit
from zkd.server.frontend.reporting.callers import CallerReports
from zkd.server.frontend.reporting.counters import Counters
from zkd.server.frontend.reporting.metrics import FrontEndMetrics
from zkd.server.frontend.reporting.request_metrics import RequestMetrics
from zkd.server.frontend.reporting.slow_requests import SlowRequests
from zkd.server.frontend.reporting.traces import Traces
from zkd.server.frontend.writing.from_peer import FromPeer
from zkd.server.frontend.writing.grant import Grant
from zkd.server.frontend.writing.renewals import Renewals
from zkd.server.frontend.writing.resumption import Resumption
from zkd.server.frontend.writing.to_peer import ToPeer

if TYPE_CHECKING:
    from zkd.base.bus.questions import Questions
    from zkd.config import Config
    from zkd.plugins.auth import AuthRegistry
    from zkd.server.child import Child
    from zkd.telemetry.logs import Log
    from zkd.telemetry.logs.malformed import MalformedRequests


class Shared:
    """Filled by `FrontEnd` (process.py), which also keeps what may change."""

    child: Child
    config: Config
    log: Log
    loop: asyncio.AbstractEventLoop
    tasks: set[asyncio.Task[None]]
    """Tasks of `start_task` that are not done."""
    auth: AuthRegistry
    logins: Logins
    admission: Admission
    rates: RateLimits
    tenants: Tenants
    clients: Clients
    unread: Unread
    grant: Grant
    renewals: Renewals
    resumption: Resumption
    newcomers: Newcomers
    replica: Replica
    to_peer: ToPeer
    from_peer: FromPeer
    other_frontends: OtherFrontEnds
    questions: Questions
    counters: Counters
    metrics: FrontEndMetrics
    request_metrics: RequestMetrics
    slow_requests: SlowRequests
    traces: Traces
    word_answers: WordAnswers
    malformed: MalformedRequests
    audit: Audit | None
    callers: CallerReports

    serving: bool
    """Clients get their sessions here."""
    lapsed: Callable[[], bool]
    """To be called when the grant is over or leases are due: closes the clients whose leases have
    ended, and waits for a new grant. True if none has come; then all clients have been closed."""
    board: Any
    """The zxid that each front-end of the server has applied, in shared memory."""
    slot: int
    """The place of this front-end there."""
    has_others: bool
    """The server has other front-ends."""
    handlers: dict[int, Callable[[Shared, Client, int, bytes], None]]
    """What answers each opcode that is no write (reads.py)."""
    login_schemes: frozenset[str]
    """A client has to log in by one of these schemes; empty: it need not."""
    undecided: dict[Client, float]
    """Connections that lack the answer of an auth plugin, and when it is asked again."""
    frame_max: int
    """The greatest length of a request: jute.maxbuffer."""
    slow_ms: float
    """A request that has taken longer is logged."""


def start_task(shared: Shared, work: Coroutine[Any, Any, None]) -> None:
    """Have the loop do this, and keep it alive until it is done."""
    task = shared.loop.create_task(work)
    shared.tasks.add(task)
    task.add_done_callback(shared.tasks.discard)
