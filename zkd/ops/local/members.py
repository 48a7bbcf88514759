"""Asks all members of an ensemble through the server on this machine.

    ask --> admin process: the own answer
        --> peer --> election port of each other member --> its admin process

zkd/server/admin/member_answers.py has the topics, and member_shapes.py the shapes of their answers.
A standalone server is its only member. If a process of the asking server is frozen, each question
waits for its timeout.

The peers pass the bodies on without reading them. docs/development/quorum-protocol.md, "Questions
between members", has the bytes, the limits and the kinds of silence.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

from zmq import ZMQError

from zkd.base.bus.queries import AskMembers, Reply
from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.base.jute.election import WaitReport
from zkd.base.jute.member_questions import TIMEOUT_S_MAX, Silence, pack_question, read_answer
from zkd.ops.local.member_shapes import fault_of
from zkd.ops.local.processes import asking, living, not_running
from zkd.telemetry.status.clocks import clocks_ahead_ms, describe_clock

__all__ = ["Replies", "Silence", "ask"]

TIMEOUT_S: Final = 2.0
SLACK_S: Final = 1.0
"""How much longer the peer process is waited for than the members."""


@dataclass(frozen=True, slots=True)
class Replies:
    """The result of a question. Each member that was asked is in `answers` or in `silent`."""

    own_id: int = 0
    """The ID of the server on this machine; 0 for a standalone server without an ID."""
    answers: dict[int, Any] = field(default_factory=dict)
    """By server ID, in ascending order."""
    silent: dict[int, Silence] = field(default_factory=dict)
    connected: frozenset[int] = frozenset()
    """The silent members to which the server on this machine has an election connection."""
    waits: dict[int, WaitReport] = field(default_factory=dict)
    """What the silent members that are slow have last reported, without being asked."""

    def silent_json(self) -> list[dict[str, Any]]:
        """The value of the JSON field `silent_members`."""
        return [{"id": sid, **silence._asdict()} for sid, silence in self.silent.items()]

    def clocks_ahead_ms(self) -> dict[int, int]:
        """How far each member's clock is ahead of the own server's, if it differs noticeably."""
        return clocks_ahead_ms(self.answers, self.own_id)

    def warnings(self) -> list[str]:
        """One line for each silent member and each differing clock, for the standard error of a
        command."""
        silent, clocks = self.silent.items(), self.clocks_ahead_ms().items()
        return [
            *(f"warning: server {sid} did not answer: {silence.text}" for sid, silence in silent),
            *(f"warning: the {describe_clock(sid, ahead_ms)}" for sid, ahead_ms in clocks),
        ]


def ask(
    sockets: Path,
    topic: str,
    arguments: Any = None,
    *,
    timeout_s: float = TIMEOUT_S,
    only: Collection[int] | None = None,
    late: set[str] | None = None,
) -> Replies:
    """Ask all members, or the members in `only`, and wait for their answers. Any thread may call
    this function, except the main thread of the admin process.

    `sockets` is `Target.sockets` in a command, and `Site.runtime_dir()` in the admin process.
    Arguments and answers pass through JSON, also for the own server: tuples become lists, and keys
    become strings. Raises OperatorError if the server is not running, or does not respond at all.

    A command that asks repeatedly passes the same set as `late`. The local processes that miss the
    timeout are added to it, and the processes in it are not asked.
    """
    try:
        body = pack_question(topic, arguments, compress=False)
    except ValueError as error:
        raise OperatorError(f"the question to the members is too large: {error}") from None
    timeout_s = min(timeout_s, TIMEOUT_S_MAX)
    query = AskMembers(body, timeout_s, None if only is None else sorted(only))
    launches = living(sockets, "admin", "peer")
    if not launches:
        raise not_running(sockets)
    late = set() if late is None else late
    launches = {name: launch for name, launch in launches.items() if name not in late}
    replies = _wait(sockets, launches, query) if launches else {}
    late.update(launches.keys() - replies.keys())
    if not replies:
        mend = "see the server's log; try again if a process has just restarted"
        raise OperatorError("no response from: admin, peer", str(sockets), mend, code="no_answer")
    return checked(_replies(replies.get("admin"), replies.get("peer"), query), topic, arguments)


def ask_others(
    ask_peer: Callable[[AskMembers], Reply | None],
    topic: str,
    arguments: Any,
    only: Collection[int],
) -> Replies:
    """Ask the other members in `only` through an open link to the peer, which is much cheaper than
    the sockets that `ask` creates. `ask_peer` returns None if the peer does not respond."""
    query = AskMembers(pack_question(topic, arguments, compress=False), TIMEOUT_S, sorted(only))
    if (peer := ask_peer(query)) is None:
        return Replies(silent=dict.fromkeys(only, Silence("error", "the peer does not respond")))
    return checked(_replies(None, peer, query), topic, arguments)


def checked(replies: Replies, topic: str, arguments: Any) -> Replies:
    """The replies with a silence in the place of each answer that lacks the shape of its topic."""
    answers, silent = {}, dict(replies.silent)
    for sid, answer in replies.answers.items():
        if fault := fault_of(topic, arguments, answer):
            silent[sid] = _invalid(fault)
        else:
            answers[sid] = answer
    return replace(replies, answers=answers, silent=dict(sorted(silent.items())))


def _wait(sockets: Path, launches: dict[str, int], query: AskMembers) -> dict[str, Reply]:
    """The replies of the local processes that respond in time, by their names."""
    try:
        with asking(sockets, launches, query) as wait:
            replies = wait(query.timeout_s, {"admin"})
            is_alone = replies.get("admin", {}).get("members") == []
            return replies if is_alone else wait(query.timeout_s + SLACK_S, {"peer"})
    except (OSError, ZMQError) as error:
        raise OperatorError(f"the server cannot be asked: {error}", str(sockets)) from None


def _replies(admin: Reply | None, peer: Reply | None, query: AskMembers) -> Replies:
    """Join the replies of both processes."""
    own_id = (admin or {}).get("server_id") or (peer or {}).get("server_id") or 0
    results: dict[int, Any] = {}
    if peer is None and admin is not None:
        text = f"the peer process of server {own_id} does not respond, so it was not asked"
        results = dict.fromkeys(admin["members"], Silence("error", text))
    elif peer is not None:
        results = {sid: _read(body) for sid, body in peer.get("bodies", {}).items()}
    if admin is None:
        results[own_id] = Silence("timeout", f"it did not respond within {query.timeout_s:g} s")
    else:
        results[own_id] = _read(admin["body"])
    replies = Replies(own_id)
    for sid, result in sorted(results.items()):
        if query.only is None or sid in query.only:
            (replies.silent if isinstance(result, Silence) else replies.answers)[sid] = result
    connected = frozenset((peer or {}).get("connected", ()))
    reported = (peer or {}).get("waits", {})
    waits = {sid: WaitReport(*reported[sid]) for sid in replies.silent if sid in reported}
    return replace(replies, connected=connected.intersection(replies.silent), waits=waits)


def _read(body: bytes) -> Any:
    try:
        return read_answer(body)
    except Malformed as error:
        return _invalid(error)


def _invalid(why: object) -> Silence:
    return Silence("error", f"its answer is invalid: {why}")
