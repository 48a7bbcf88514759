"""How real commands end: after Ctrl-C, on a closed pipe, on a bad disk and in another locale.

tests/unit/cli/test_rules.py holds the same rule for every command, with errors that it injects.
"""

from __future__ import annotations

import csv
import io
import json
import os
import pty
import re
import select
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

import zkd.testing
from tests.harness.commands import COMMAND
from tests.harness.disks import fill, mounted
from tests.harness.errors import codes_in
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd import cli
from zkd.cli import streams
from zkd.testing import Server

PRICE = "5 € é \U0001f4b6"
ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n"


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with zkd.testing.server() as server:
        server.client().create("/shop/€", PRICE.encode(), makepath=True)
        yield server


@pytest.fixture(scope="module")
def config(server: Server, tmp_path_factory: pytest.TempPathFactory) -> Path:
    file = tmp_path_factory.mktemp("endings") / "zoo.cfg"
    file.write_text(f"dataDir={server.data_dir}\nclientPort={server.port}\n")
    return file


@contextmanager
def started(*words: object) -> Iterator[subprocess.Popen[str]]:
    command = [*COMMAND, *map(str, words)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def interrupted(process: subprocess.Popen[str]) -> str:
    """Send Ctrl-C, and return what the command says."""
    process.send_signal(signal.SIGINT)
    said = process.communicate(timeout=120)[1]
    assert (process.returncode, said.partition("\n")[0]) == (130, "zkd: interrupted"), said
    return said


def shown_by(*words: object, ctrl_c_at: bytes = b"", **variables: str) -> tuple[int, bytes]:
    """Run a command on a terminal of its own; its status, and the bytes that it shows."""
    ours, theirs = pty.openpty()
    command = ["setsid", "--ctty", *COMMAND, *map(str, words)]
    environment = os.environ | {"TERM": "xterm", "NO_COLOR": ""} | variables
    process = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, env=environment)
    os.close(theirs)
    shown = b""
    try:
        with suppress(OSError):  # the command has ended
            while select.select([ours], [], [], 120)[0] and (part := os.read(ours, 65536)):
                shown += part
                if ctrl_c_at and ctrl_c_at in shown:
                    os.write(ours, b"\x03")
                    ctrl_c_at = b""
        return process.wait(60), shown
    finally:
        process.kill()
        process.wait()
        os.close(ours)


# -- Ctrl-C and progress ---------------------------------------------------------------------------


def test_an_interrupted_benchmark_deletes_its_znodes(server: Server) -> None:
    client = server.client()
    with started("bench", server.hosts, "--keys=5", "--workload=create", "--duration=1h") as bench:
        until(lambda: client.exists("/zkd-bench/new") and client.get_children("/zkd-bench/new"))
        said = interrupted(bench)
        assert (len(said.rpartition("zkd: ")[2].splitlines()), "/zkd-bench" in said) == (2, False)
    assert client.exists("/zkd-bench") is None


def test_an_interrupted_deleteall_says_how_far_it_got(server: Server) -> None:
    client = server.client()
    with client.transaction() as transaction:
        for path in ("/many", *(f"/many/{number}" for number in range(5000))):
            transaction.create(path)
    with started("shell", "-s", server.hosts, "deleteall", "/many", "-b", 1) as shell:
        until(lambda: client.exists("/many").numChildren < 4950)
        said = interrupted(shell)
    deleted = re.search(r"progress: deleted znodes: ([\d,]+) of 5,001\n", said)
    assert deleted, said
    assert 0 < int(deleted[1].replace(",", "")) <= 5000 - client.exists("/many").numChildren
    assert "deleteall" in said


def test_an_interrupted_restore_names_its_undo_with_json_too(
    server: Server, config: Path, run_zkd: RunZkd, monkeypatch: pytest.MonkeyPatch
) -> None:
    def write_one(session: object, parts: Iterator[bytes], limit: int) -> None:
        next(parts)
        raise KeyboardInterrupt

    client = server.client()
    before = client.create("/changed", include_data=True)[1].czxid
    client.set("/changed", b"new")
    monkeypatch.setattr("zkd.ops.local.rewriting.write", write_one)
    status, said = run_zkd("restore", config, "--path=/changed", f"--at={before:#x}", "--json")
    assert status == 130, said
    assert "  progress: writes: 0 of " in said
    assert "  to undo: zkd restore " in said


def test_silent_work_shows_on_a_terminal_until_ctrl_c(config: Path) -> None:
    status, shown = shown_by("sql", config, ENDLESS, ctrl_c_at=b"zkd sql: running for")
    assert status == 130, shown
    assert shown.rpartition(b"\r\x1b[K")[2].strip(b"^C\r\n").startswith(b"zkd: interrupted")


def test_the_sign_of_life_returns_after_a_line_but_not_after_a_question(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    sign, outputs, drawn = streams._SignOfLife(), [b"line\n", b"Undo this? ", b"\x1b[2K"], []

    def wait(seconds: float) -> bool:
        drawn.append("zkd undo" in capfd.readouterr().err)
        return not outputs or bool(sign.give_way(outputs.pop(0)))

    monkeypatch.setattr(streams, "SILENCE_S", 0)
    monkeypatch.setattr(streams, "_may_draw", lambda: True)
    monkeypatch.setattr(sign._ended, "wait", wait)
    sign.resumes = True
    sign.count("undo")
    assert drawn[1:] == [True, False, True]


def test_an_undo_to_a_zxid_is_taken_back_by_another_undo(
    server: Server, config: Path, run_zkd: RunZkd
) -> None:
    client = server.client()
    before = client.create("/twice", include_data=True)[1].czxid
    client.create("/twice/child", b"new")
    said = run_zkd("undo", "/twice", config, f"--at={before:#x}", "--yes")[1]
    (command,) = re.findall(r"zkd (undo .*)", said)
    assert client.exists("/twice/child") is None
    assert run_zkd(*shlex.split(command))[0] == 0
    assert client.get("/twice/child")[0] == b"new"


def test_a_long_identity_widens_its_column(server: Server, config: Path, run_zkd: RunZkd) -> None:
    client = server.client()
    client.create("/aligned")
    client.add_auth("digest", "a-user-with-a-long-name:secret")
    client.set("/aligned", b"new")
    until(lambda: "long-name" in run_zkd("history", "/aligned", config)[1])
    lines = run_zkd("history", "/aligned", config)[1].splitlines()[:3]
    assert len({line.rindex(" ") for line in lines}) == 1


def test_ctrl_c_while_a_dataclass_is_defined_is_status_130(tmp_path: Path) -> None:
    """`dataclass` runs text by `exec`. This click is found first, and is interrupted there."""
    (tmp_path / "click.py").write_text("exec('raise KeyboardInterrupt')")
    assert subprocess.run([*COMMAND, "version"], cwd=tmp_path).returncode == 130


# -- output that cannot be written -----------------------------------------------------------------


@pytest.mark.parametrize(
    "command",
    [
        "--help",  # by click
        "serve --help",  # when the buffer is flushed at the end
        "config check {config} --all",  # by rich
        "log dump {config}",  # by print, while a file is read
        "subtree export /shop {hosts}",  # as bytes, while a session is open
        "shell -s {hosts} ls /",
    ],
)
def test_a_closed_pipe_is_status_141(command: str, server: Server, config: Path) -> None:
    words = command.format(config=config, hosts=server.hosts).split()
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as pipe:
        environment = os.environ | {"PYTHONUNBUFFERED": ""}
        done = subprocess.run(
            [*COMMAND, *words], stdout=pipe, stderr=subprocess.PIPE, env=environment, timeout=120
        )
    assert (done.returncode, done.stderr) == (141, b"")


def test_a_message_that_cannot_be_written_does_not_change_the_status() -> None:
    with open("/dev/full", "w") as full:
        assert subprocess.run([*COMMAND, "no-such-command"], stderr=full).returncode == 2


WRITING = (
    "init {disk}/zoo.cfg --myid 1",
    "backup {config} --to {disk}/backup",
    "snapshot {config} --output {disk}/snapshot",
    "subtree export /shop {config} --output {disk}/export",
    "export {disk}/apache -s {config}",
    "restore {snapshot} --data {disk}/restored",
    "doctor bundle {disk}/bundle.tar.gz -s {config}",
    "tls init {disk}/tls --client ann",
    "users add {disk}/users ann",
    "ensemble create {disk}/ensemble 127.0.0.1 127.0.0.2 127.0.0.3",
)


@pytest.mark.needs("root")
@pytest.mark.parametrize("fault", ["full", "read-only"])
def test_a_bad_disk_is_status_2_and_is_named(
    fault: str, config: Path, tmp_path: Path, run_zkd: RunZkd, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk, snapshot = tmp_path / "disk", tmp_path / "snapshot"
    disk.mkdir()
    monkeypatch.setattr(os, "nice", lambda increment: 0)
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"a long password\n")))
    assert cli.main(["snapshot", str(config), "--output", str(snapshot)]) == 0
    with mounted(disk, 1):
        (disk / "zoo.cfg").write_text(
            f"dataDir={disk}/data\nclientPort=1\nserver.1=127.0.0.1:2:3\n"
        )
        if fault == "full":
            fill(disk)
        else:
            subprocess.run(["mount", "-o", "remount,ro", disk], check=True)
        ends = {
            command: run_zkd(*command.format(disk=disk, config=config, snapshot=snapshot).split())
            for command in WRITING
        }
    code = "disk_full" if fault == "full" else "read_only_file_system"
    wrong = {name: end for name, end in ends.items() if (end[0], codes_in(end[1])) != (2, [code])}
    assert not wrong, str(wrong)


# -- locales and colors ----------------------------------------------------------------------------


def test_a_pipe_gets_exact_data_in_any_locale(server: Server, config: Path) -> None:
    def output_of(*words: object, typed: bytes = b"") -> str:
        environment = os.environ | {"PYTHONIOENCODING": "iso-8859-1"}
        command = [*COMMAND, *map(str, words)]
        return subprocess.check_output(command, env=environment, input=typed, timeout=120).decode()

    assert output_of("shell", "-s", server.hosts, "get", "/shop/€") == f"{PRICE}\n"
    typed = f"create /copy-€ '{PRICE}'\nget /copy-€\ndelete /copy-€\n".encode()
    assert f"\n{PRICE}\n" in output_of("shell", "-s", server.hosts, typed=typed)
    query = "SELECT path, text FROM znodes WHERE parent = '/shop'"
    rows = csv.reader(output_of("sql", config, "--csv", query).splitlines())
    assert list(rows)[1:] == [["/shop/€", PRICE]]


def test_binary_data_passes_through_a_pipe(server: Server) -> None:
    shell, data = [*COMMAND, "shell", "-s", server.hosts], bytes(range(256))
    subprocess.run([*shell, "create", "/binary", "--file", "-"], input=data, check=True)
    assert subprocess.check_output([*shell, "get", "/binary"]) == data + b"\n"


def test_a_terminal_gets_escapes_that_are_valid_json(server: Server) -> None:
    words = ("shell", "-s", server.hosts, "--json", "get", "/shop/€")
    status, shown = shown_by(*words, PYTHONIOENCODING="iso-8859-1")
    assert (status, b"5 \\u20ac \xe9 " in shown) == (0, True), shown
    assert json.loads(shown.decode("iso-8859-1"))["data"] == PRICE


def test_no_color_holds_for_click_and_for_rich(tmp_path: Path) -> None:
    color = re.compile(rb"\x1b\[(\d+;)*[349]\d[;m]")
    (tmp_path / "zoo.cfg").write_text("clientPort=none\n")
    with zkd.testing.server() as server:
        os.kill(server.pids()["admin"], signal.SIGKILL)
        until(lambda: color.search(shown_by("timeline", server.data_dir)[1]), 120)
        assert not color.search(shown_by("timeline", server.data_dir, NO_COLOR="1")[1])
    assert color.search(shown_by("config", "check", tmp_path / "zoo.cfg")[1])
    assert not color.search(shown_by("config", "check", tmp_path / "zoo.cfg", NO_COLOR="1")[1])
