"""Questions between election ports, over real sockets."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from election_ports import Group, Raw, security
from net_support import OnLoop, until

from zkd.base.jute import member_questions as wire
from zkd.base.jute.member_questions import Frame, Question, Silence
from zkd.server.peer.wire import questions
from zkd.server.peer.wire.questions import Askers, Asking

VOTE = bytes(44)
BODY = wire.pack_question("id", None)
LONG_S, SHORT_S = 30.0, 0.05


class Member:
    """Answers every question with its own body, unless that body is to wait."""

    def __init__(self) -> None:
        self.askers = Askers(self._answer)
        self.waits: set[bytes] = set()
        self.waiting: list[Callable[[bytes], None]] = []

    def _answer(self, question: Question, then: Callable[[bytes], None]) -> None:
        if question.body in self.waits:
            self.waiting.append(then)
        else:
            then(wire.pack_answer(question.body.decode()))


async def pair(group: Group, **settings: Any) -> tuple[Asking, Member]:
    """Server 1 asks server 2."""
    member, own = Member(), await group.start(1, **settings)
    (await group.start(2, **settings)).admit_asker = member.askers.admit
    return Asking(own, 2, group.members[2], lambda: b"{}"), member


def ask(line: Asking, body: bytes = BODY, timeout_s: float = LONG_S) -> asyncio.Future[Any]:
    answer = asyncio.get_running_loop().create_future()
    line.ask(body, timeout_s, lambda body: answer.set_result(wire.read_answer(body)))
    return answer


async def answered(line: Asking) -> None:
    async with asyncio.timeout(LONG_S):
        while isinstance(await ask(line), Silence):
            await asyncio.sleep(0.005)


def test_questions_leave_the_connection_of_the_election_alone(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Group() as group:
            line, member = await pair(group, security=security(b"password"))
            await group.connect(1, 2)
            group.nets[1].send(2, VOTE)
            await until(lambda: group.events[2].of(1))
            since = group.nets[2].connected_at(1)
            assert await asyncio.gather(ask(line), ask(line, b"b")) == [BODY.decode(), "b"]
            assert len(member.askers.connections) == 1
            assert (group.nets[2].connected_at(1), group.events[2].of(1)) == (since, [VOTE])
            assert group.nets[2].last_notification(1) == VOTE

    on_loop(work())


def test_a_wrong_login_gets_no_answer(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Group() as group:
            _, member = await pair(group, security=security(b"password"))
            for settings in ({"security": security(b"guessed!")}, {}):
                line = Asking(await group.start(3, **settings), 2, group.members[2], lambda: b"{}")
                assert (await ask(line)).reason == "refused"
                await group.stop(3)
            assert not member.askers.connections

    on_loop(work())


def test_a_member_is_asked_again_as_soon_as_it_is_back(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Group() as group:
            line, member = await pair(group)
            member.waits = {b"slow"}
            slow = ask(line, b"slow")
            await until(lambda: member.waiting)
            await group.stop(2)
            assert (await slow).reason == "unreachable"
            silence = await ask(line)
            assert silence.reason == "unreachable"
            assert silence.text.endswith(": Connection refused")
            (await group.start(2)).admit_asker = member.askers.admit
            assert await ask(line) == BODY.decode()

    on_loop(work())


def test_a_silent_member_is_waited_for_only_once(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Group() as group:
            line, member = await pair(group)
            member.waits = {BODY, wire.PING}
            assert (await ask(line, timeout_s=SHORT_S)).reason == "timeout"
            assert ask(line).result().reason == "timeout"
            await until(lambda: member.waiting)
            member.waits = set()
            member.waiting[0](wire.pack_answer("too late"))
            await answered(line)

    on_loop(work())


def test_a_slow_topic_does_not_make_a_member_silent(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Group() as group:
            line, member = await pair(group)
            member.waits = {b"slow"}
            slow = ask(line, b"slow")
            assert await ask(line) == BODY.decode()
            line._timed_out(1, 0.0, LONG_S)
            assert (await slow).reason == "timeout"
            assert await ask(line) == BODY.decode()

    on_loop(work())


def test_a_member_that_hangs_up_is_left_alone_until_it_restarts(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Group() as group:
            line, member = await pair(group)
            group.nets[2].admit_asker = None
            group.nets[1].send(2, VOTE)
            await until(lambda: group.nets[1].connected_at(2))
            assert (await ask(line)).reason == "refused"
            assert ask(line).result().reason == "refused"
            await group.stop(2)
            (await group.start(2)).admit_asker = member.askers.admit
            group.nets[2].send(1, VOTE)
            await until(lambda: group.events[1].of(2))
            assert await ask(line) == BODY.decode()

    on_loop(work())


def test_open_questions_are_limited_and_end_with_the_membership(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Group() as group:
            line, member = await pair(group)
            member.waits = {BODY}
            waiting = [ask(line) for _ in range(questions.OPEN_MAX)]
            assert str(questions.OPEN_MAX) in ask(line).result().text
            await until(lambda: len(member.waiting) == questions.OPEN_MAX)
            line.close()
            assert {one.result().reason for one in waiting} == {"unreachable"}
            await until(lambda: not member.askers.connections)
            member.waiting[0](wire.pack_answer("nobody listens"))

    on_loop(work())


@pytest.mark.parametrize("fault", ["malformed", "unread", "too many"])
def test_a_bad_asker_loses_only_its_own_connection(
    on_loop: OnLoop, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(questions, "CONNECTIONS_MAX", 1 if fault == "too many" else 2)

    async def work() -> None:
        async with Group() as group:
            line, member = await pair(group)
            await answered(line)
            good = set(member.askers.connections)
            raw = await Raw.connect(group.members[2][0][1])
            raw.writer.write(wire.encode_greeting(3))
            if fault == "too many":
                assert await raw.ended()
            else:
                member.waits = {b"large"}
                rest = Question(2, b"{}", b"large").encode()
                raw.writer.write(Frame(wire.QUESTION, 1, rest).encode())
                await until(lambda: member.waiting)
                if fault == "malformed":
                    raw.writer.write(Frame(wire.QUESTION, 2, b"short").encode())
                for _ in range(8 if fault == "unread" else 0):
                    member.waiting[0](bytes(wire.ANSWER_BYTES_MAX))
            await until(lambda: member.askers.connections == good)
            assert await ask(line) == BODY.decode()
            await raw.close()

    on_loop(work())
