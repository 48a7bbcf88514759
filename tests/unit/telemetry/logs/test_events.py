"""The timeline from the events of the log to its file and back, without processes."""

from __future__ import annotations

import re
import time
import tracemalloc
from pathlib import Path

import pytest

from tests.harness.errors import assert_facts
from zkd import cli
from zkd.cli.timeline import as_markdown
from zkd.ops.diagnosis.events import merged
from zkd.telemetry.logs import event_file
from zkd.telemetry.logs.event_feed import KINDS, Feed
from zkd.telemetry.logs.event_file import FILE_NAME, EventFileWriter, Queue
from zkd.telemetry.status import events as timeline
from zkd.telemetry.status.events import _UNCLEAN, parse_events, read_events, text_for

INFO = 20


def lines_of(*events: tuple[int, str, dict[str, object]]) -> list[bytes]:
    lines: list[bytes] = []
    feed = Feed(lines.append, "server 1", "peer")
    for time_ms, name, fields in events:
        feed.see(time_ms, INFO, name, fields)
    feed.tick(None)
    return lines


def test_every_event_has_a_sentence() -> None:
    assert timeline._TEXTS.keys() == KINDS.keys()


def test_an_election_has_its_cause_leader_epoch_and_duration() -> None:
    lines = lines_of(
        (0, "member.begins", {}),
        (10, "member.role", {"role": "leading", "leader": 1}),
        (20, "member.serving", {"role": "leading", "epoch": 1}),
        (3000, "quorum.warning", {"what": "server 2 sent ' no more: ' as its name"}),
        (5000, "member.role_over", {"reason": "no quorum"}),
        (5100, "member.role", {"role": "following", "leader": 2}),
        (5200, "member.role_over", {"reason": "refused"}),
        (5300, "member.role", {"role": "following", "leader": 3}),
        (5400, "member.serving", {"role": "following", "epoch": 2}),
    )
    ended, elected = parse_events(b"".join(lines), 1000, 6000)
    assert (ended.event, elected.event) == ("role.ended", "election.finished")
    assert_facts(ended.text, "leading", "no quorum")
    assert_facts(elected.text, "following", "epoch 2", "server 3", "400 ms", "no quorum")


@pytest.mark.parametrize(
    ("role", "code", "reason", "cause"),
    [
        ("following", "", "[Errno 104] Connection reset by peer", "server 3"),
        ("following", "", "the peer has closed the connection", "server 3"),  # zkd 1.1
        ("following", "connection_lost", "any words", "server 3"),
        ("following", "unreachable", "any words", "server 3"),
        ("following", "", "[Errno 110] Connection timed out", "server 3"),
        ("observing", "", "[Errno 32] Broken pipe", ""),
        ("following", "", "any other reason", "any other reason"),
    ],
)
def test_a_lost_connection_names_its_other_end(
    role: str, code: str, reason: str, cause: str
) -> None:
    lines = lines_of(
        (10, "member.role", {"role": role, "leader": 3}),
        (20, "member.serving", {"role": role, "epoch": 1}),
        (5000, "member.role_over", {"reason": reason, "code": code}),
        (5300, "member.role", {"role": role, "leader": 2}),
        (5400, "member.serving", {"role": role, "epoch": 2}),
    )
    ended, elected = parse_events(b"".join(lines), 1000)
    for text in (ended.text, elected.text):
        assert cause in text
        assert (reason in text, "server 3" in text) == (cause == reason, cause == "server 3")
    assert ended.fields["reason"] == elected.fields["reason"] == reason


def test_a_storm_is_one_counted_event() -> None:
    storm = [(n, "session.expired", {"session": hex(n)}) for n in range(10_000)]
    lines = lines_of(*storm, (60_000, "session.expired", {"session": "0xa"}))
    assert len(lines) == 21
    first, later = parse_events(b"".join(lines))
    assert_facts(first.text, 10000, "10.0 s", "0x0")
    assert (first.count, later.count) == (10000, 1)
    assert_facts(later.text, "0xa")
    assert merged([parse_events(b"".join(lines[:4])), [first, later]]) == [first, later]


def test_a_storm_names_its_slowest_event() -> None:
    lines = lines_of(*((n, "log.slow_commit", {"ms": ms}) for n, ms in enumerate((2, 3, 9, 4))))
    assert [(one.count, one.fields["ms"]) for one in parse_events(b"".join(lines))] == [(4, 9)]


def test_a_storm_has_the_origin_and_severity_of_its_slowest_event() -> None:
    lines: list[bytes] = []
    for number, (level, ms) in enumerate(((INFO, 2), (INFO + 10, 9), (INFO, 9))):
        feed = Feed(lines.append, f"server {number}", f"frontend {number}")
        feed.see(number, level, "loop.stalled", {"ms": ms})
    (storm,) = parse_events(b"".join(lines))
    assert (storm.server, storm.process, storm.severity) == ("server 1", "frontend 1", "warning")


def test_a_storm_is_joined_whichever_process_writes_first() -> None:
    times = (100_000, 99_000, 103_000, 20_000)  # then the clock is set back
    lines = [lines_of((ms, "loop.stalled", {"ms": 1}))[0] for ms in times]
    storms = [(one.time_ms, one.until_ms, one.count) for one in parse_events(b"".join(lines))]
    assert storms == [(20_000, 20_000, 1), (99_000, 103_000, 3)]


def test_the_entries_of_a_long_storm_are_not_in_memory_at_once(tmp_path: Path) -> None:
    content = b"".join(lines_of(*((n * 1000, "loop.stalled", {"ms": 1}) for n in range(9000))))
    (tmp_path / FILE_NAME).write_bytes(content)  # several times the 128 KiB of a file's buffer
    tracemalloc.start()
    try:
        assert sum(one.count for one in read_events(tmp_path)) == 9000
        assert tracemalloc.get_traced_memory()[1] < len(content) / 4
    finally:
        tracemalloc.stop()


def test_a_flood_does_not_push_out_elections(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(event_file, "FILE_BYTES_MAX", 20_000)
    writer = EventFileWriter(tmp_path, sync=False, started=True)
    writer.add(lines_of((1, "member.serving", {"role": "leading", "epoch": 1})))
    for n in range(1, 1000):
        writer.add(lines_of((n * 10_000, "loop.stalled", {"ms": n})))
        assert (tmp_path / FILE_NAME).stat().st_size <= 20_000
    events = read_events(tmp_path)
    assert (events[0].kind, events[-1].fields["ms"]) == ("election", 999)
    assert [path.name for path in tmp_path.iterdir()] == [FILE_NAME]


def test_entries_wait_for_the_start_and_for_the_folder(tmp_path: Path) -> None:
    EventFileWriter(tmp_path, sync=False, started=False).add(lines_of((1, "process.refused", {})))
    assert read_events(tmp_path) == []
    folder = tmp_path / "absent"
    writer = EventFileWriter(folder, sync=False, started=False)
    writer.add(lines_of((1, "server.ready", {"port": 1})))
    folder.mkdir()
    (folder / FILE_NAME).write_bytes(b'[1]\n\xff\n{"time_ms":1e999}\n{"time_ms":5,"ev')
    writer.add(lines_of((2, "server.ready", {"port": 1})))
    assert [bool(one.fields.get("unclean")) for one in read_events(folder)] == [False, True]
    assert [_UNCLEAN in one.text for one in read_events(folder)] == [False, True]


def test_a_full_queue_loses_entries_and_does_not_wait() -> None:
    queue = Queue()
    for _ in range(5000):
        queue.put(b"x" * 1000)
    assert 0 < len(queue.take()) < 5000
    queue.close()


def test_names_of_clients_stay_text() -> None:
    fields = {"op": "SETD", "path": "/a|<b>\x1b[2J\n{ms}", "client": "c", "ms": 5, "password": "x"}
    (event,) = parse_events(b"".join(lines_of((1, "request.slow", fields))))
    assert_facts(event.text, "setData", r"/a|<b>\x1b[2J\n{ms}", " c ", "5 ms")
    assert_facts(text_for(event, with_paths=False, with_sessions=False), "setData", "5 ms")
    assert "/a" not in text_for(event, with_paths=False, with_sessions=False)
    assert event.fields["password"] == "***"
    assert r"/a\|\<b\>" in as_markdown([event])


@pytest.mark.parametrize(
    ("ports", "text"),
    [
        ({"port": 2181}, "2181"),
        ({"port": 2181, "secure_port": -1}, "2181"),
        ({"port": -1, "secure_port": 2281}, "2281 TLS"),
        ({"port": 2181, "secure_port": 2281}, "2181 2281 TLS"),
        ({"port": -1}, ""),
    ],
)
def test_a_start_names_the_ports_that_are_open(ports: dict[str, object], text: str) -> None:
    [start] = parse_events(b"".join(lines_of((0, "server.ready", ports))))
    assert re.findall(r"-?\d+|TLS", start.text) == text.split()


def test_until_now_includes_the_events_of_a_server_whose_clock_is_ahead(tmp_path, capsys) -> None:
    ahead_ms = int((time.time() + 7200) * 1000)
    (tmp_path / FILE_NAME).write_bytes(b"".join(lines_of((ahead_ms, next(iter(KINDS)), {}))))
    assert cli.main(["timeline", str(tmp_path), "--until", "now"]) == 0
    assert "server 1" in capsys.readouterr().out
