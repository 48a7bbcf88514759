"""The options that `zkd shell` adds to zkCli's commands: --file and --follow."""

from __future__ import annotations

import io
import json
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.harness.apache import apache_zookeeper as apache_zookeeper
from tests.harness.errors import assert_facts
from tests.harness.proxy import Proxy
from tests.harness.waiting import until
from tests.integration.commands.shells import WITHIN_S, Run, Target, connected
from tests.integration.commands.shells import root as root
from tests.integration.commands.shells import run as run
from tests.integration.commands.shells import target as target
from zkd.base.jute.records import WORLD_ALL
from zkd.ops.client.requests import REQUEST_MAX, set_data

BINARY = bytes(range(256)) + b"\r\n\n"


def test_data_comes_from_a_file_or_standard_input(
    target: Target, run: Run, root: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, path = tmp_path / "data", f"{root}/a"
    file.write_bytes(BINARY)
    with connected(target.hosts) as (client, _):
        assert run("create", path, "--file", str(file), "world:anyone:rw")[0] == 0
        assert (client.get(path)[0], client.get_acl(path)[0][0].perms) == (BINARY, 3)
        for data in (BINARY[::-1], b""):
            monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))
            assert run("set", "--file", "-", path)[0] == 0
            assert client.get(path)[0] == data
        assert run("set", path, "-")[0] == 0
        assert client.get(path)[0] == b"-"


def test_the_longest_data_is_stored_and_longer_data_is_refused(
    run: Run, root: str, tmp_path: Path
) -> None:
    file, room = tmp_path / "data", REQUEST_MAX - set_data(root, b"", -1).size
    file.write_bytes(bytes(room))
    assert run("set", root, f"--file={file}") == (0, "", "")
    file.write_bytes(bytes(room + 1))
    for source in (str(file), "/dev/zero"):
        status, _, error = run("set", root, "--file", source)
        assert status == 1
        assert_facts(error, "jute.maxbuffer", 1048575, room)
    assert_facts(run("create", "/a", f"--file={file}", "--max-request=99")[2], "jute.maxbuffer", 99)


def test_wrong_uses_change_nothing(run: Run, root: str, tmp_path: Path) -> None:
    for words, message in [
        (("set", root, "--file", str(tmp_path / "none")), "No such file or directory"),
        (("set", root, "--file", str(tmp_path)), "Is a directory"),
        (("set", root, "data", "--file", __file__), "--file"),
        (("create", f"{root}/a", "data", "--file", __file__), "--file"),
        (("set", root, "-b", "--file", __file__), "base64 -d"),
        (("set", "--file", __file__), "set path data"),
        (("ls", "-R", "--follow", root), "addWatch"),
    ]:
        status, _, error = run(*words)
        assert (status, message in error) == (1, True), error
    assert run("get", root)[1] + run("ls", root)[1] == "root\n[]\n"


@contextmanager
def following(folder: Path, *words: str, lines: str = "") -> Iterator[Callable[[], list[str]]]:
    """Run the shell until Ctrl-C. Yields a function that returns the lines of both its outputs."""
    file = folder / "printed"
    command = ["env", "--default-signal=INT", sys.executable, "-m", "zkd", "shell", *words]
    with (
        file.open("w") as out,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=out, stderr=out) as shell,
    ):
        try:
            assert shell.stdin is not None
            shell.stdin.write(lines.encode())
            shell.stdin.close()
            yield lambda: file.read_text().splitlines()
            assert shell.poll() is None
            shell.send_signal(signal.SIGINT)
            assert shell.wait(WITHIN_S) == 130
        finally:
            shell.kill()
    assert "Traceback" not in file.read_text()


def test_children_are_followed_through_deletion_and_creation(
    target: Target, root: str, tmp_path: Path
) -> None:
    path = f"{root}/a"
    with (
        connected(target.hosts) as (client, _),
        following(tmp_path, "-s", target.hosts, "--json", "ls", "--follow", path) as printed,
    ):

        def listed() -> list[list[str] | None]:
            return [json.loads(line).get("children") for line in printed() if line[-1:] == "}"]

        until(lambda: listed() == [None])
        client.create(path, b"", WORLD_ALL, 0)
        until(lambda: listed() == [None, []])
        client.set(path, b"no change of the children")
        client.create(f"{path}/b", b"", WORLD_ALL, 0)
        until(lambda: listed() == [None, [], ["b"]])
        assert client.delete_many([f"{path}/b", path], 2)
        until(lambda: listed() == [None, [], ["b"], None])
        client.create(path, b"", WORLD_ALL, 0)
        until(lambda: listed() == [None, [], ["b"], None, []])


def test_data_is_followed_through_a_lost_connection_and_an_expired_session(
    target: Target, root: str, tmp_path: Path
) -> None:
    lines = f"set {root} --file -\nset {root} v1\ncreate -e {root}/e\nget --follow {root}\n"
    with (
        connected(target.hosts) as (client, _),
        Proxy(target.hosts) as link,
        following(tmp_path, "-s", link.hosts, "-t", "4", lines=lines) as printed,
    ):

        def values() -> str:
            return " ".join(line for line in printed() if line.startswith("v"))

        until(lambda: values() == "v1")
        assert any("--file - " in one and "`zkd shell`" in one for one in printed())
        link.disconnect()
        until(lambda: "reconnected" in printed())
        client.set(root, b"v2")
        until(lambda: values() == "v1 v2")
        link.accepts = False
        link.disconnect()
        until(lambda: client.exists(f"{root}/e") is None)
        client.set(root, b"v3")
        link.accepts = True
        until(lambda: values() == "v1 v2 v3")
        client.set(root, b"v3")
        until(lambda: values() == "v1 v2 v3 v3")
    assert not any(f"path:{root}" in line for line in printed())
