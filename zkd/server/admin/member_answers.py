"""Answers the questions of other members and of local commands (zkd/ops/local/members.py).

A topic's function runs in a thread of the admin process. It gets the arguments as they were read
from JSON, and returns what can be written as JSON. It only reads, returns no secret, and does not
ask other members. ACLs are applied by the member that has asked. OperatorError, ApiError and
TimeoutError become a `Silence` with their text; any other exception is also logged.

Members of different releases ask each other, so arguments and answers may only grow. Each answer
has its shape in zkd/ops/local/member_shapes.py.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from threading import BoundedSemaphore
from typing import Any, Final

from zkd.base.bus.bus import Bus
from zkd.base.bus.messages import QueryMessage
from zkd.base.bus.queries import AskMembers
from zkd.base.errors import OperatorError
from zkd.base.jute import member_questions as wire
from zkd.base.jute.codec import Malformed
from zkd.server.admin import author_answers, member_reports
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.member_reports import MemberState, facts
from zkd.telemetry.logs import Log

TOPICS: Final[dict[str, Callable[[MemberState, Any], Any]]] = {
    "authors": author_answers.authors,
    "callers": author_answers.callers,
    "backups": member_reports.backups,
    "contacts": member_reports.contacts,
    "credentials": member_reports.credentials,
    "tenants": member_reports.tenants,
    "id": lambda state, _: state.config.my_id or 0,
    "series": lambda state, asked: state.views.series(asked),
    "facts": facts,
    "session_page": lambda state, asked: state.views.session_page(asked),
    "connections": lambda state, asked: state.views.connections(asked),
    "caller_table": lambda state, asked: state.views.caller_table(asked),
    "top": lambda state, asked: state.views.top(asked),
    "slow_requests": lambda state, asked: state.views.slow_requests(asked),
    "events": lambda state, asked: state.views.events(asked),
}


THREADS: Final = 4
QUESTIONS_MAX: Final = 32
"""The questions that use or wait for a thread."""


class Answering:
    """Gives each `AskMembers` exactly one REPLY."""

    def __init__(self, state: MemberState, bus: Bus, log: Log) -> None:
        self._state = state
        self._bus = bus
        self._log = log
        self._threads = ThreadPoolExecutor(THREADS, thread_name_prefix="answers")
        self._room = BoundedSemaphore(QUESTIONS_MAX)

    def take(self, message: QueryMessage, query: AskMembers) -> None:
        """Handle the QUERY of a question, in the main thread."""
        is_meant = query.only is None or (self._state.config.my_id or 0) in query.only
        if query.body == wire.PING or not is_meant:
            self._reply(message, wire.pack_answer(None))
        elif self._room.acquire(blocking=False):
            self._threads.submit(self._work, message, query.body)
        else:
            text = f"it is busy with {QUESTIONS_MAX} other questions, which is the limit"
            self._reply(message, wire.pack_silence("refused", text))

    def _work(self, message: QueryMessage, question: bytes) -> None:
        try:
            body = self._answer(question)
        except (OperatorError, ApiError, TimeoutError, Malformed) as error:
            text = error.what if isinstance(error, OperatorError) else str(error)
            body = wire.pack_silence("error", text)
        except Exception as error:  # noqa: BLE001  the thread's main loop
            self._log.exception("question.failed", error)
            body = wire.pack_silence("error", "it failed to answer; see its log")
        self._room.release()
        self._reply(message, body)

    def _answer(self, question: bytes) -> bytes:
        topic, arguments = wire.read_question(question)
        if topic not in TOPICS:
            return wire.pack_silence("older", f"its release of zkd cannot report {topic!r}")
        answer = TOPICS[topic](self._state, arguments)
        try:
            return wire.pack_answer(answer, compress=self._state.config.quorum_compression)
        except ValueError as error:
            return wire.pack_silence("error", f"its answer is too large: {error}")

    def _reply(self, message: QueryMessage, body: bytes) -> None:
        config = self._state.config
        own_id = config.my_id or 0
        members = sorted(config.membership.servers.keys() - {own_id}) if config.distributed else []
        self._bus.reply(message, {"server_id": own_id, "members": members, "body": body})
