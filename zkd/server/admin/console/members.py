"""What the console learns of other members by four-letter words on their client ports."""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final

from zkd.config.servers import Endpoint, ServerLine
from zkd.server.admin.console.cached import Cached

ANSWER_WITHIN_S: Final = 1.5
ANSWER_BYTES_MAX: Final = 1 << 20
SRVR_EVERY_S: Final = 2.0
MNTR_EVERY_S: Final = 30.0
WILDCARDS: Final = frozenset({"0.0.0.0", "::", "0:0:0:0:0:0:0:0", ""})
NOT_SERVING: Final = "not currently serving"


def client_endpoint(line: ServerLine) -> Endpoint | None:
    """The client port without TLS of a member; None if its server line names none."""
    if line.client is None:
        return None
    host = line.addresses[0].host if line.client.host in WILDCARDS else line.client.host
    return Endpoint(host, line.client.port)


def srvr_facts(text: str) -> dict[str, Any]:
    """The fields of a member in an answer to `srvr`; none if the word was refused."""
    if NOT_SERVING in text:
        return {"role": "looking", "serving": False}
    values = {key: value for key, _, value in (one.partition(": ") for one in text.splitlines())}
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
    values = {key: value for key, _, value in (one.partition("\t") for one in text.splitlines())}
    found: dict[str, Any] = {}
    with contextlib.suppress(KeyError, ValueError):
        found["uptime_ms"] = int(values["zk_uptime"])
        free = (int(text) for key, text in values.items() if key.endswith("zkd_disk_free_bytes"))
        found["disk_free_bytes"] = min(free)
    return found


def _finite(text: str) -> float | None:
    number = float(text)
    return number if 0 <= number < float("inf") else None


def _ask(endpoint: Endpoint, word: bytes) -> str | None:
    """The answer to a four-letter word; None if there is none in time."""
    deadline, answer = time.monotonic() + ANSWER_WITHIN_S, b""
    try:
        with socket.create_connection((endpoint.host, endpoint.port), ANSWER_WITHIN_S) as link:
            link.sendall(word)
            while part := link.recv(1 << 16):
                answer += part
                if len(answer) > ANSWER_BYTES_MAX or time.monotonic() > deadline:
                    break
    except OSError:
        return None
    return answer.decode(errors="replace")


class Members:
    """Asks other members, each at most once in SRVR_EVERY_S. It is safe for threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._answers: dict[tuple[Endpoint, bytes], Cached[tuple[float, str | None]]] = {}

    def facts(self, lines: list[ServerLine]) -> dict[int, dict[str, Any]]:
        """The fields that each of these members has given, by its id."""
        with ThreadPoolExecutor(max(1, len(lines)), thread_name_prefix="member") as threads:
            found = threads.map(self._facts, map(client_endpoint, lines))
            return {line.id: facts for line, facts in zip(lines, found, strict=True)}

    def _facts(self, endpoint: Endpoint | None) -> dict[str, Any]:
        if endpoint is None:
            return {}
        _, srvr = self._answer(endpoint, b"srvr", SRVR_EVERY_S)
        if srvr is None:
            return {"role": "down", "serving": False}
        found = srvr_facts(srvr)
        if found.get("serving"):
            asked, mntr = self._answer(endpoint, b"mntr", MNTR_EVERY_S)
            found |= mntr_facts(mntr or "")
            if "uptime_ms" in found:
                found["uptime_ms"] += int((time.monotonic() - asked) * 1000)
        return found

    def _answer(self, endpoint: Endpoint, word: bytes, age_s: float) -> tuple[float, str | None]:
        with self._lock:
            cached = self._answers.setdefault(
                (endpoint, word), Cached(partial(_timed_answer, endpoint, word))
            )
        return cached.get(age_s)


def _timed_answer(endpoint: Endpoint, word: bytes) -> tuple[float, str | None]:
    return time.monotonic(), _ask(endpoint, word)
