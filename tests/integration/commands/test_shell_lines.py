"""`zkd shell` fed line by line, from a pipe beside Apache's zkCli and at a terminal."""

from __future__ import annotations

import os
import re
import socket
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

import pytest
from prompt_toolkit.completion import CompleteEvent
from prompt_toolkit.document import Document

from tests.harness import apache
from tests.harness.apache import Apache
from tests.harness.apache import apache_zookeeper as apache_zookeeper
from tests.harness.errors import assert_error, assert_facts
from tests.harness.servers import free_port
from tests.integration.commands.shells import WITHIN_S, Target
from tests.integration.commands.shells import root as root
from tests.integration.commands.shells import run as run
from tests.integration.commands.shells import target as target
from zkd import cli
from zkd.base.jute.records import WORLD_ALL
from zkd.cli.shell_prompt import ShellCompleter, open_history
from zkd.cli.shell_session import Shell
from zkd.ops.client.session import Client

# -- lines from a pipe, beside zkCli -------------------------------------------------------------

SCRIPT = """\
create {0} data
create {0}/b two
create -e {0}/e
create -s {0}/s-
create {0}/quoted 'two words' world:anyone:cdrwa
get {0}
get -s {0}
get {0}/none
ls {0}
ls -s {0}
ls -R {0}
ls {0}/e
create {0}/e/child
stat {0}
stat {0}/none
getAcl {0}
getAcl -s {0}
setAcl {0}/b world:anyone:cdrw
getAcl {0}/b
set {0} new
set -s {0} newer
set {0} wrong -v 77
delete {0}/b -v 5
delete {0}
delete {0}/b
getEphemerals {0}
getAllChildrenNumber {0}
whoami
sync {0}
setquota -n 100 {0}
listquota {0}
setquota -b 1 {0}
listquota {0}
delquota -n {0}
listquota {0}
delquota {0}
printwatches
printwatches off
printwatches
get relative
get {0}/
create {0}//x
history
redo 5
config
deleteall {0}
ls {0}
"""
_CHANGING = [
    (re.compile(r"0x[0-9a-f]+"), "0xN"),
    (re.compile(r"\w{3} \w{3} \d\d \d\d:\d\d:\d\d \w+ \d{4}"), "DATE"),
    (re.compile(r"/shell-[12]"), "/ROOT"),
]


def lines_of(text: str) -> list[str]:
    """Output without what differs from run to run, and without zkCli's greeting and log."""
    for pattern, name in _CHANGING:
        text = pattern.sub(name, text)
    greeting = ("Connecting to", "Welcome to", "JLine support", "[main]", "WATCHER::", "")
    kept = [line for line in text.splitlines() if not line.startswith("WatchedEvent state:")]
    return [line for line in kept if line not in greeting and not line.startswith(greeting[:4])]


@pytest.mark.needs("apache")
@pytest.mark.suite("compatibility")
def test_output_is_zkclis(apache_zookeeper: Apache) -> None:
    """The same lines to both shells, on one server: the same output, but for times and zxids."""
    _, their_out, their_err = apache.shell(
        apache_zookeeper, stdin=SCRIPT.format("/shell-1") + "quit\n"
    )
    ours = subprocess.run(
        [sys.executable, "-m", "zkd", "shell", "-s", apache_zookeeper.hosts],
        input=SCRIPT.format("/shell-2"), capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert lines_of(ours.stdout) == lines_of(their_out)
    assert lines_of(ours.stderr) == lines_of(their_err)


def test_lines_from_a_pipe(target: Target, root: str) -> None:
    lines = f"create {root}/a x\nget -w {root}/a\nset {root}/a y\nget {root}/a\nbogus\nls {root}\n"
    done = subprocess.run(
        [sys.executable, "-m", "zkd", "shell", "-s", target.hosts],
        input=lines, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert done.returncode == 0
    assert f"type:NodeDataChanged path:{root}/a" in done.stdout
    assert done.stdout.startswith(f"Connecting to {target.hosts}\nWelcome to ZooKeeper!\n")
    assert "[a]\n" in done.stdout
    assert "Command not found bogus" in done.stderr


# -- at a terminal -------------------------------------------------------------------------------


def completions(shell: Shell, text: str) -> list[str]:
    found = ShellCompleter(shell).get_completions(Document(text), CompleteEvent())
    return [completion.text for completion in found]


def test_commands_options_and_paths_are_completed(target: Target, root: str) -> None:
    shell = Shell(target.hosts, lambda hosts, listener: Client(hosts, listener=listener))
    shell.connect(target.hosts)
    try:
        assert shell.client.wait_connected(WITHIN_S)
        for name in ("alpha", "alps", "beta"):
            shell.client.create(f"{root}/{name}", None, WORLD_ALL, 0)
        assert completions(shell, "getA") == ["getAcl", "getAllChildrenNumber"]
        assert completions(shell, f"get {root}/al") == ["alpha", "alps"]
        assert completions(shell, f"ls -s {root}/") == ["alpha", "alps", "beta"]
        assert completions(shell, "get /zook") == ["zookeeper"]
        assert completions(shell, f"get {root}/none/x") == []
        assert "-s" in completions(shell, "ls -")
        assert completions(shell, "help getE") == ["getEphemerals"]
        assert completions(shell, "get ") == []
    finally:
        shell.close()


def test_history_keeps_no_passwords(tmp_path: Path) -> None:
    path = tmp_path / "state" / "history"
    history = open_history(path)
    for line in ("ls /", "addauth digest bob:secret"):
        history.append_string(line)
    assert "ls /" in path.read_text()
    assert "secret" not in path.read_text()
    assert path.stat().st_mode & 0o077 == 0


def test_data_is_escaped_on_a_terminal_and_untouched_in_a_pipe(target: Target, root: str) -> None:
    import pty

    data = "\x1b[31mred\n\ttab \\n \u202e"
    command = [sys.executable, "-m", "zkd", "shell", "-s", target.hosts, "get", root]
    assert cli.main(["shell", "-s", target.hosts, "set", root, data]) == 0
    assert subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout == (
        f"{data}\n".encode()
    )
    main, other = pty.openpty()
    try:
        subprocess.run(command, stdout=other, stdin=subprocess.DEVNULL, check=True)
        shown = os.read(main, 4096).decode().replace("\r\n", "\n")
    finally:
        os.close(other)
        os.close(main)
    assert shown.expandtabs() == "\\x1b[31mred\n\ttab \\n \\u202e\n".expandtabs()


def test_a_terminal_gets_a_prompt(target: Target, tmp_path: Path) -> None:
    """In a pseudo-terminal: prompt with state, a command, completion of a path, quit."""
    import pty

    main, other = pty.openpty()
    environment = os.environ | {"XDG_STATE_HOME": str(tmp_path), "TERM": "dumb"}
    process = subprocess.Popen(
        [sys.executable, "-m", "zkd", "shell", "-s", target.hosts],
        stdin=other, stdout=other, stderr=other, env=environment, start_new_session=True,
    )  # fmt: skip
    os.close(other)
    seen = bytearray()

    def read_until(text: bytes) -> None:
        end = time.monotonic() + WITHIN_S
        while text not in seen:
            assert time.monotonic() < end, seen.decode(errors="replace")
            seen.extend(os.read(main, 4096))

    try:
        read_until(b"(CONNECT")
        os.write(main, b"ls /zookeeper\r")
        read_until(b"[config, quota]")
        os.write(main, b"quit\r")
        assert process.wait(WITHIN_S) == 0
    finally:
        process.kill()
        process.wait()
        os.close(main)


@pytest.mark.parametrize(
    "options", [["-t", "0.5", "-s"], ["-waitforconnection", "-timeout", "500", "-server"]]
)
def test_a_server_that_is_not_there_is_status_1(
    options: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    """Also if asked as one asks zkCli."""
    hosts = f"127.0.0.1:{free_port()}"
    assert cli.main(["shell", *options, hosts, "ls", "/"]) == 1
    (line,) = capsys.readouterr().err.splitlines()
    assert_facts(line, hosts, "0.5 s", "Connection refused")


def test_a_wait_for_a_server_is_not_silent(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkd.ops.client.server_status.PATIENCE_S", 0.1)
    hosts = f"127.0.0.1:{free_port()}"
    assert cli.main(["shell", "-s", hosts, "-t", "2.5", "ls", "/"]) == 1
    first, last = capsys.readouterr().err.splitlines()
    assert_facts(first, hosts, "Connection refused")
    assert_facts(last, hosts, " s")


def test_a_server_that_lets_nobody_in_is_told_apart_from_none(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """One without a quorum does so, and one that speaks TLS alone."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def end_all() -> None:
            with suppress(OSError):
                while True:
                    listener.accept()[0].close()

        threading.Thread(target=end_all, daemon=True).start()
        hosts = f"127.0.0.1:{listener.getsockname()[1]}"
        assert cli.main(["shell", "-s", hosts, "-t", "4", "ls", "/"]) == 1
        listener.shutdown(socket.SHUT_RDWR)
    assert "TLS" in capsys.readouterr().err


@pytest.mark.parametrize("option", ["-s", "-server"])
@pytest.mark.parametrize("hosts", ["", "127.0.0.1:port"])
def test_addresses_that_are_none_are_an_error_of_the_command_line(
    option: str, hosts: str, capsys: pytest.CaptureFixture[str]
) -> None:
    for command in (["ls", "/"], []):
        assert cli.main(["shell", option, hosts, *command]) == 2
        assert_error(capsys.readouterr().err, "invalid_address" if hosts else "usage", "HOST:PORT")
