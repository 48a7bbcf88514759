"""zkd.base.bus.bus and zkd.base.bus.open_queries: one process asks the others, whatever carries the
messages."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from zkd.base.bus.bus import Bus
from zkd.base.bus.messages import KeepMessage, QueryMessage, decode
from zkd.base.bus.open_queries import OpenQueries, OpenQuery
from zkd.base.bus.places import TRANSPORTS, listen
from zkd.base.bus.queries import Statistics

LIMIT_S = 30.0
LAUNCHES = {"admin": 1, "peer": 2, "storage": 3}


@pytest.fixture(params=TRANSPORTS)
def buses(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[dict[str, Bus]]:
    with ExitStack() as closer:
        found = {}
        for name, launch in LAUNCHES.items():
            listener = listen(tmp_path, name, launch)
            bus = Bus(name, launch, tmp_path, listener, request.param)
            bus.launches = LAUNCHES
            found[name] = closer.enter_context(closing(bus))
        yield found


def take(bus: Bus) -> bytes:
    """The next frame; an inbox also wakes when somebody has only connected."""
    end = time.monotonic() + LIMIT_S
    while time.monotonic() < end:
        if frame := bus.inbox.recv(LIMIT_S):
            return bytes(frame)
    raise TimeoutError


def answer(bus: Bus) -> None:
    """Take one QUERY and answer it with the name of the process."""
    message = decode(take(bus))
    assert isinstance(message, QueryMessage)
    bus.answer(message, lambda query: {"name": bus.name, "parts": query.parts})


def test_a_query_ends_with_the_last_answer(buses: dict[str, Bus]) -> None:
    asker = buses["admin"]
    open_queries, ended = OpenQueries(asker), list[OpenQuery]()
    pending = open_queries.ask(Statistics(["sizes"]), ["peer", "storage"], ended.append)
    for name in ("peer", "storage"):
        assert not ended
        answer(buses[name])
        open_queries.take_reply(decode(take(asker)))
    assert ended == [pending]
    assert pending.answers == {n: {"name": n, "parts": ["sizes"]} for n in ("peer", "storage")}
    assert open_queries.next_deadline() == float("inf")


def test_who_does_not_answer_is_missing(buses: dict[str, Bus]) -> None:
    asker = buses["admin"]
    open_queries, ended = OpenQueries(asker), list[OpenQuery]()
    pending = open_queries.ask(Statistics(), ["peer", "storage"], ended.append)
    answer(buses["peer"])
    open_queries.take_reply(decode(take(asker)))
    open_queries.end_late()
    assert not ended  # there is still time
    pending.deadline = 0.0
    open_queries.end_late()
    assert [one.missing for one in ended] == [{"storage"}]
    answer(buses["storage"])  # too late, and no harm
    open_queries.take_reply(decode(take(asker)))
    assert len(ended) == 1


def test_a_query_to_nobody_ends_at_once(buses: dict[str, Bus]) -> None:
    ended = list[OpenQuery]()
    OpenQueries(buses["admin"]).ask(Statistics(), [], ended.append)
    assert len(ended) == 1


def test_frames_arrive_in_their_order(buses: dict[str, Bus]) -> None:
    outbox = buses["peer"].connect("storage", LAUNCHES["storage"])
    outbox.send(KeepMessage(0))
    outbox.send_frames([b"1", b"2"])
    outbox.send_frame(b"3")
    assert decode(take(buses["storage"])) == KeepMessage(0)
    assert [take(buses["storage"]) for _ in range(3)] == [b"1", b"2", b"3"]
    outbox.close()


def descriptors() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


def test_single_messages_share_a_socket_and_keep_their_order(
    buses: dict[str, Bus], monkeypatch: pytest.MonkeyPatch
) -> None:
    sender, opened = buses["admin"], []
    connect = sender.connect_queue
    monkeypatch.setattr(sender, "connect_queue", lambda *to: opened.append(to) or connect(*to))
    for number in range(300):
        sender.send("peer", 2, KeepMessage(number))
    assert [decode(take(buses["peer"])).zxid for _ in range(300)] == list(range(300))
    assert opened == [("peer", 2)]


def test_no_socket_stays_for_a_command_or_an_ended_process(
    buses: dict[str, Bus], tmp_path: Path
) -> None:
    sender, before = buses["admin"], descriptors()
    with closing(Bus("console 9", 1, tmp_path)) as command:
        sender.send("console 9", 1, KeepMessage(0))
        assert take(command)
    sender.send("peer", 2, KeepMessage(0))
    assert take(buses["peer"])
    sender.launches = LAUNCHES | {"peer": 4}
    sender.stay_reachable(tmp_path)
    end = time.monotonic() + LIMIT_S
    while descriptors() > before:
        assert time.monotonic() < end
        buses["peer"].inbox.recv(0.01)


def test_single_messages_follow_a_change_of_the_socket_directory(
    buses: dict[str, Bus], tmp_path: Path
) -> None:
    sender, moved = buses["admin"], tmp_path / "b"
    sender.send("peer", 2, KeepMessage(0))
    assert take(buses["peer"])
    moved.mkdir()
    with closing(Bus("peer", 2, moved)) as receiver:
        sender.stay_reachable(moved)
        sender.send("peer", 2, KeepMessage(1))
        assert decode(take(receiver)).zxid == 1
