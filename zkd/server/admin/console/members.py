"""The state of other members, which the console gets with four-letter commands."""

from __future__ import annotations

import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final

from zkd.base.system.known_names import Known
from zkd.base.system.network import Place, destinations
from zkd.config.servers import Endpoint, ServerLine
from zkd.ops.client.own_answers import knows_info, parse_feed
from zkd.ops.client.words import NOT_SERVING, REFUSED, ask, values_in
from zkd.server.admin.console.cached import Cached

ANSWER_WITHIN_S: Final = 1.5
ANSWER_BYTES_MAX: Final = 1 << 20
SRVR_EVERY_S: Final = 2.0
MNTR_EVERY_S: Final = 30.0


def srvr_facts(text: str) -> dict[str, Any]:
    """The fields of a member in an answer to `srvr`; none if the word was refused."""
    if NOT_SERVING in text:
        return {"role": "looking", "serving": False}
    values = values_in(text, ":")
    try:
        return {
            "role": values["Mode"],
            "serving": True,
            "zxid": hex(int(values["Zxid"], 16)),
            "latency_ms": _finite(values["Latency min/avg/max"].split("/")[1]),
            "version": values["Zookeeper version"].partition(",")[0],
            "connections": int(values["Connections"]),
        }
    except (KeyError, IndexError, ValueError):
        return {}


def mntr_facts(text: str) -> dict[str, Any]:
    """The fields of a member in an answer to `mntr`; none if the word was refused."""
    values = values_in(text)
    found: dict[str, Any] = {}
    with contextlib.suppress(KeyError, ValueError):
        found["uptime_ms"] = int(values["zk_uptime"])
        free = (int(text) for key, text in values.items() if key.endswith("zkd_disk_free_bytes"))
        found["disk_free_bytes"] = min(free)
    return found


def _finite(text: str) -> float | None:
    number = float(text)
    return number if 0 <= number < float("inf") else None


class Members:
    """Asks other members, each at most once in SRVR_EVERY_S. It is safe for threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._places: dict[Endpoint, Known[list[Place]]] = {}
        self._answers: dict[tuple[Endpoint, str], Cached[tuple[float, str | None]]] = {}

    def facts(self, lines: list[ServerLine], *, feeds: bool = False) -> dict[int, dict[str, Any]]:
        """The fields that each of these members has given, by its id. `feeds`: also ask who feeds
        each member, and how old its data are."""
        with ThreadPoolExecutor(max(1, len(lines)), thread_name_prefix="member") as threads:
            found = threads.map(partial(self._facts, feeds), map(ServerLine.client_endpoint, lines))
            return {line.id: facts for line, facts in zip(lines, found, strict=True)}

    def _facts(self, feeds: bool, endpoint: Endpoint | None) -> dict[str, Any]:
        if endpoint is None:
            return {}
        _, srvr = self._answer(endpoint, "srvr", SRVR_EVERY_S)
        if srvr is None:
            return {"role": "down", "serving": False}
        found = srvr_facts(srvr) | parse_feed(srvr)
        if feeds and found.get("serving") and knows_info(srvr):
            _, text = self._answer(endpoint, "info", SRVR_EVERY_S)
            if text is not None and REFUSED in text:
                _, text = self._answer(endpoint, "mntr", SRVR_EVERY_S)
            found |= parse_feed(text or "")
        if found.get("serving"):
            asked, mntr = self._answer(endpoint, "mntr", MNTR_EVERY_S)
            found |= mntr_facts(mntr or "")
            if "uptime_ms" in found:
                found["uptime_ms"] += int((time.monotonic() - asked) * 1000)
        return found

    def _answer(self, endpoint: Endpoint, word: str, age_s: float) -> tuple[float, str | None]:
        with self._lock:
            look_up = partial(destinations, endpoint.host, endpoint.port)
            places = self._places.setdefault(endpoint, Known(look_up, fresh_s=0))
            cached = self._answers.setdefault(
                (endpoint, word), Cached(partial(_timed_answer, places, word))
            )
        return cached.get(age_s)


def _timed_answer(places: Known[list[Place]], word: str) -> tuple[float, str | None]:
    """Return the time of asking and the answer, which is None if none has come in time."""
    asked = time.monotonic()
    for place in places.get(ANSWER_WITHIN_S) or ():
        with contextlib.suppress(OSError):
            host, port = place.address[:2]
            return asked, ask(host, port, word, ANSWER_WITHIN_S, None, ANSWER_BYTES_MAX)
    return asked, None
