"""The topics that members can ask each other about (zkd/ops/local/members.py).

A topic's function runs in a thread of the admin process. It gets the arguments as they were read
from JSON, and returns what can be written as JSON. It only reads, returns no secret, and does not
ask other members. ACLs are applied by the member that has asked. OperatorError, ApiError and
TimeoutError become a `Silence` with their text; any other exception is also logged.

Members of different releases ask each other, so arguments and answers may only grow. Each answer
has its shape in zkd/ops/local/member_shapes.py.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from zkd.server.admin import author_answers, member_reports
from zkd.server.admin.member_facts import facts
from zkd.server.admin.member_state import MemberState

TOPICS: Final[dict[str, Callable[[MemberState, Any], Any]]] = {
    "authors": author_answers.authors,
    "callers": author_answers.callers,
    "backups": member_reports.backups,
    "contacts": member_reports.contacts,
    "tenants": member_reports.tenants,
    "id": lambda state, _: state.config.my_id or 0,
    "facts": facts,
    "session_page": lambda state, asked: state.views.session_page(asked),
    "connections": lambda state, asked: state.views.connections(asked),
    "top": lambda state, asked: state.views.top(asked),
    "slow_requests": lambda state, asked: state.views.slow_requests(asked),
    "events": lambda state, asked: state.views.events(asked),
}
