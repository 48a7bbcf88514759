"""What `zkd ensemble restart` does for one member: run a command, and see the server stop."""

from __future__ import annotations

import os
import re
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.process_tree import lives
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.harness.words import NOT_ALLOWED, SRVR, answering
from zkd.ops.client.access import Access
from zkd.ops.client.server_status import ServerStatus
from zkd.ops.ensemble import rolling
from zkd.ops.ensemble.rolling import StopWatch, failure_of


def test_a_background_process_is_not_awaited_and_can_still_write(tmp_path: Path) -> None:
    child = "until [ -e go ]; do sleep 0.05; done; echo log && touch wrote; exec sleep 600"
    assert failure_of(f"cd {tmp_path}; ({child}) & echo $! > pid", 60) == ""
    try:
        (tmp_path / "go").touch()
        until((tmp_path / "wrote").exists)
    finally:
        os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)


def test_a_command_that_hangs_is_terminated_with_its_children(tmp_path: Path) -> None:
    failure = failure_of(f"echo connecting; sleep 600 & echo $! > {tmp_path}/pid; wait", 4.5)
    assert all(term in failure for term in ("terminated", " 4.5 s", "--command-timeout"))
    assert failure.endswith("\n  connecting")
    until(lambda: not lives(int((tmp_path / "pid").read_text())))


def test_a_failure_shows_the_end_of_the_output() -> None:
    head, *lines = failure_of("seq 100000; echo bad >&2; exit 3", 60).splitlines()
    assert re.search(r"(?<!exit )\b3\b", head)
    assert lines[-2:] == ["  100000", "  bad"]
    assert len(lines) == 10


@pytest.fixture
def stalled() -> Iterator[str]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def watch_of(server: str, timeout_s: float = 30) -> StopWatch:
    return StopWatch(
        ServerStatus(server, facts={"packets_received": 1000000}), Access(timeout_s=timeout_s)
    )


def test_silence_is_no_stop_but_a_refusal_is(stalled: str) -> None:
    with watch_of(stalled, 0.01) as watch:
        until(lambda: watch.silent)
        assert not watch.stops(0, 0.5)
    with watch_of(f"127.0.0.1:{free_port()}") as watch:
        assert watch.stops(30, 30)


@pytest.mark.parametrize(
    ("answers", "stops"),
    [
        ({"srvr": SRVR}, [False] * 3),
        (NOT_ALLOWED, [False] * 3),
        ({}, [False, False, True]),
        ({"srvr": "This ZooKeeper instance is not currently serving requests\n"}, [True]),
    ],
)
def test_what_an_answer_proves(answers: dict[str, str], stops: list[bool]) -> None:
    with answering(answers) as address:
        watch = watch_of(address)
        assert [watch.has_stopped() for _ in stops] == stops


@pytest.mark.parametrize(
    ("mntr", "restarted"),
    [("zk_uptime\t86400000\n", False), ("zk_uptime\t0\n", True), (NOT_ALLOWED["mntr"], True)],
)
def test_after_a_silence_the_uptime_decides_or_else_the_packets(
    monkeypatch: pytest.MonkeyPatch, mntr: str, restarted: bool
) -> None:
    def time_out(*_: object) -> str:
        raise TimeoutError

    with answering({"srvr": SRVR, "mntr": mntr}) as address:
        watch = watch_of(address)
        with monkeypatch.context() as patch:
            patch.setattr(rolling, "ask", time_out)
            assert not watch.has_stopped()
        assert watch.has_stopped() is restarted
