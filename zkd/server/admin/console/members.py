"""The state of all members, from four-letter commands and from questions."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from zkd.base.errors import OperatorError
from zkd.base.system.known_names import Known
from zkd.base.system.network import SocketAddress, destinations
from zkd.config.servers import Endpoint, ServerLine
from zkd.ops.client.words import NOT_SERVING, REFUSED, ask, knows_info, parse_mntr, parse_srvr
from zkd.ops.local import members
from zkd.ops.local.members import Replies
from zkd.ops.reasons import reason_fields
from zkd.server.admin.console.cached import Cached, Refreshed
from zkd.server.admin.console.errors import ApiError
from zkd.telemetry.status.contacts import Contacts
from zkd.telemetry.status.reasons import LEADER_ONLY, REASON, reasons_in

ANSWER_WITHIN_S: Final = 1.5
ANSWER_BYTES_MAX: Final = 1 << 20
SRVR_EVERY_S: Final = 2.0
MNTR_EVERY_S: Final = 30.0
_OF_SRVR: Final = {
    "mode": "role", "zxid": "zxid", "latency_avg_ms": "latency_ms", "connections": "connections",
    "region": "region", "data_age_seconds": "data_age_seconds",
}  # fmt: skip
"""The facts of `srvr` that the console shows, with the names of their fields."""


def srvr_facts(srvr: str) -> dict[str, Any]:
    """The fields of a member from its answer to `srvr`; none if the word was refused."""
    facts = parse_srvr(srvr)
    fields = {field: facts[name] for name, field in _OF_SRVR.items() if name in facts}
    if NOT_SERVING in srvr:
        reason = next(iter(reasons_in(srvr, REASON)), None)
        role = "leader" if reason and reason.code == LEADER_ONLY.code else "looking"
        return fields | {"role": role, "serving": False} | reason_fields("reason", reason)
    if "mode" not in facts:
        return {}
    return fields | {"serving": True, "version": facts.get("version", "").partition(",")[0]}


def _of_mntr(text: str | None, *names: str) -> dict[str, Any]:
    return {name: fact for name, fact in parse_mntr(text or "")[0].items() if name in names}


class MemberProbes:
    """Asks other members, each at most once in SRVR_EVERY_S. It is safe for threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._places: dict[Endpoint, Known[list[SocketAddress]]] = {}
        self._answers: dict[tuple[Endpoint, str], Refreshed[tuple[float, str | None]]] = {}

    def facts(self, lines: list[ServerLine], *, feeds: bool = False) -> dict[int, dict[str, Any]]:
        """The fields that each of these members has given, by its id. `feeds`: also ask who feeds
        each member, and how old its data are."""
        with ThreadPoolExecutor(max(1, len(lines)), thread_name_prefix="member") as threads:
            endpoints = map(ServerLine.client_endpoint, lines)
            results = threads.map(partial(self._facts, feeds), endpoints)
            return {line.id: facts for line, facts in zip(lines, results, strict=True)}

    def _facts(self, feeds: bool, endpoint: Endpoint | None) -> dict[str, Any]:
        if endpoint is None:
            return {}
        _, srvr = self._answer(endpoint, "srvr", SRVR_EVERY_S)
        if srvr is None:
            return {"role": "down", "serving": False}
        facts = srvr_facts(srvr)
        if feeds and facts.get("serving") and knows_info(srvr):
            _, text = self._answer(endpoint, "info", SRVR_EVERY_S)
            if text is not None and REFUSED in text:
                _, text = self._answer(endpoint, "mntr", SRVR_EVERY_S)
            facts |= _of_mntr(text, "region", "fed_by", "data_age_seconds")
        if facts.get("serving"):
            asked, mntr = self._answer(endpoint, "mntr", MNTR_EVERY_S)
            facts |= _of_mntr(mntr, "uptime_ms", "disk_free_bytes", "disk_total_bytes")
            if "uptime_ms" in facts:
                facts["uptime_ms"] += int((time.monotonic() - asked) * 1000)
        return facts

    def _answer(self, endpoint: Endpoint, word: str, age_s: float) -> tuple[float, str | None]:
        with self._lock:
            look_up = partial(destinations, endpoint.host, endpoint.port)
            places = self._places.setdefault(endpoint, Known(look_up, fresh_s=0))
            fresh = Refreshed(partial(_timed_answer, places, word))
            cached = self._answers.setdefault((endpoint, word), fresh)
        return cached.get(age_s)


def _timed_answer(places: Known[list[SocketAddress]], word: str) -> tuple[float, str | None]:
    """Return the time of asking and the answer, which is None if none has come in time."""
    asked = time.monotonic()
    for place in places.get(ANSWER_WITHIN_S) or ():
        with suppress(OSError):
            host, port = place.address[:2]
            return asked, ask(host, port, word, ANSWER_WITHIN_S, None, ANSWER_BYTES_MAX)
    return asked, None


# -- the members' answers to questions, which all viewers of the console share ---------------------

EVERY_S: Final = {"contacts": 5.0, "tenants": 2.0, "backups": 5.0}
"""How long the answers to each topic are used."""
WITHIN_S: Final = 1.5


class Reports:
    """Asks all members. It is safe for threads, and its methods block."""

    def __init__(self, runtime_dir: Callable[[], Path], reported: Callable[[], Replies]) -> None:
        """`reported` returns the members' recent replies for the verdict."""
        self._runtime_dir = runtime_dir
        self._reported = reported
        self._replies = {topic: Cached(partial(self._ask, topic)) for topic in EVERY_S}
        self._contacts: dict[int, Contacts] = {}

    def get(self, topic: str) -> Replies:
        """Return recent answers. Raises ApiError if no member can be asked."""
        return self._replies[topic].get(EVERY_S[topic])

    def contacts(self) -> dict[int, Contacts]:
        """Return the last report of each member that has ever answered. A former leader's report
        remains the only record of who left during its term. Times are by this server's clock."""
        with suppress(ApiError):
            replies = self.get("contacts")
            ahead_ms = replies.clocks_ahead_ms()
            self._contacts = self._contacts | {
                sid: Contacts.of_object(answer).earlier_by(ahead_ms.get(sid, 0))
                for sid, answer in replies.answers.items()
            }
        return self._contacts

    def _ask(self, topic: str) -> Replies:
        """Ask the members about a topic. Only the members that have just answered are asked for
        contacts, so that the overview does not wait for a silent member."""
        only = self._reported().answers.keys() if topic == "contacts" else None
        return ask_members(self._runtime_dir(), topic, None, WITHIN_S, only)


def ask_members(
    sockets: Path,
    topic: str,
    arguments: Any,
    timeout_s: float = members.TIMEOUT_S,
    only: Collection[int] | None = None,
) -> Replies:
    """Ask the members as `members.ask` does, but raise ApiError."""
    try:
        return members.ask(sockets, topic, arguments, timeout_s=timeout_s, only=only)
    except OperatorError as error:
        raise ApiError("unavailable", f"The members cannot be asked: {error.what}.") from None
