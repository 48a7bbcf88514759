"""A server's liveness and readiness, with the reason of each check that fails. Pure.

    /livez     would it help to start this server again? no: 200, yes: 503
    /readyz    may new clients be sent to this server? yes: 200, no: 503

A server that looks for a leader, or whose disk is full, is alive and not ready: to start it again
would make it worse. zkd restarts its own processes one by one; only if none of them answers any
more is there something to be done from outside. A server that only refuses to grow the tree stays
ready, because clients must reach it to delete znodes.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from zkd.telemetry.status.reasons import LEADER_ONLY

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.telemetry.status.answers import Gathered

LAG_MAX: Final = 10_000
"""The most committed transactions that a front-end or a member may have left to apply. Beyond
this limit, its clients see an old tree."""
BUSY_S: Final = 5.0
"""How long a probe waits for a process before it fails. A process that answers sooner is busy."""
COUNTER: Final = 0xFFFF_FFFF
FEED: Final = ("region", "fed_by", "data_age_seconds")
"""The fields that say where a member's data come from, and how old they are."""

Answer = tuple[int, dict[str, Any]]
"""HTTP status and JSON object."""


@dataclass(frozen=True, slots=True)
class ReadinessCheck:
    """One thing that must hold. `look` gives the reason why it does not, "" if it does."""

    about: str
    look: Callable[[Gathered, Config], str]


def lag(zxid: int, committed: int) -> int:
    """Count the transactions after `zxid` up to `committed`. If `zxid` is of an earlier epoch, only
    the later epoch counts: a server that serves has all transactions of earlier epochs."""
    return committed & COUNTER if zxid >> 32 < committed >> 32 else max(0, committed - zxid)


def _processes(gathered: Gathered, config: Config) -> str:
    if not gathered.missing:
        return ""
    return f"{', '.join(gathered.missing)} did not respond within {BUSY_S:g} s"


def _quorum(gathered: Gathered, config: Config) -> str:
    peer = gathered.peer
    if peer is None or not config.distributed or (peer["serving"] and not peer["read_only"]):
        return ""
    if gathered.blocker.code == LEADER_ONLY.code:
        return ""
    state = peer.get("state", "") or "beginning"
    return f"the server has no quorum: its state is {state}"


def _serving(gathered: Gathered, config: Config) -> str:
    if gathered.peer is not None and not gathered.peer["serving"]:
        return gathered.old_reads or gathered.blocker.text or "clients are disconnected"
    if gathered.is_refusing:
        return gathered.blocker.text
    closed = [f["name"] for f in gathered.answered if not f["serving"]]
    return f"{', '.join(closed)} is not serving yet" if closed else ""


def _disk(gathered: Gathered, config: Config) -> str:
    storage = gathered.storage
    if storage is None or not storage["full"]:
        return ""
    return f"the log cannot accept writes; {storage['disk_free_bytes']} bytes are free on its disk"


def _lag(gathered: Gathered, config: Config) -> str:
    """A front-end that is still in an earlier epoch does not count as lagging."""
    behind_ms = gathered.peer.get("behind_ms", 0) if gathered.peer is not None else 0
    if behind_ms and behind_ms > config.sync_limit * config.tick_time:
        return f"the server is {behind_ms / 1000:.0f} s behind its leader"
    storage = gathered.storage
    if storage is None:
        return ""
    committed = storage["committed"]
    return ", ".join(
        f"{one['name']} is {count} transactions behind"
        for one in gathered.answered
        if one["applied"] >> 32 == committed >> 32
        and (count := lag(one["applied"], committed)) > LAG_MAX
    )


CHECKS: Final[Mapping[str, ReadinessCheck]] = {
    "processes": ReadinessCheck("All server processes respond within 5 seconds.", _processes),
    "quorum": ReadinessCheck(
        "The server is standalone, a leader, a follower or an observer. Read-only mode fails.",
        _quorum,
    ),
    "serving": ReadinessCheck("The server is serving clients.", _serving),
    "disk": ReadinessCheck("The transaction log accepts writes.", _disk),
    "lag": ReadinessCheck(
        f"Reads are less than {LAG_MAX} transactions old, and at most syncLimit behind the leader.",
        _lag,
    ),
}


def is_alive(gathered: Gathered) -> bool:
    """Whether any process has answered."""
    return bool(gathered.answered or gathered.peer or gathered.storage)


def live(gathered: Gathered) -> Answer:
    """Whether any process still answers; those that do not are named."""
    alive = is_alive(gathered)
    return 200 if alive else 503, {"alive": alive, "silent": gathered.missing}


def ready(gathered: Gathered, config: Config, excluded: Collection[str] = ()) -> Answer:
    """All checks but the `excluded`, with the reason of each that fails."""
    reasons = {
        name: reason
        for name, check in CHECKS.items()
        if name not in excluded and (reason := check.look(gathered, config))
    }
    role = gathered.peer["mode"] if gathered.peer is not None else "unknown"
    checks = {name: reasons.get(name, "ok") for name in CHECKS if name not in excluded}
    answer = {"ready": not reasons, "role": role, "checks": checks}
    peer: Mapping[str, Any] = gathered.peer or {}
    return 503 if reasons else 200, answer | {name: peer[name] for name in FEED if name in peer}
