"""Profiles: their syntax, their mistakes, and what a command takes from them."""

from __future__ import annotations

import os
import socket
from dataclasses import replace
from pathlib import Path

import pytest

from tests.harness.errors import assert_error, assert_facts, raises
from zkd import cli
from zkd.cli import options
from zkd.ops.client.access import Access
from zkd.ops.client.profile import BYTES_MAX, Profile, named_profile, read_profile
from zkd.ops.client.target import Target
from zkd.ops.client.words import knows_info
from zkd.ops.diagnosis.tree_checks import LeaderCheck, verdict


def written(path: Path, text: str, mode: int = 0o600, encoding: str = "utf-8") -> Path:
    path.write_bytes(text.encode(encoding))
    path.chmod(mode)
    return path


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_profile_as_editors_save_it(tmp_path: Path, encoding: str) -> None:
    written(tmp_path / "ca.pem", "")
    written(tmp_path / "secret", "pass word\r\n", encoding=encoding)
    text = "# prod\r\nServers = a:1, b:2 \r\nca=ca.pem\r\nauth=sasl:ann\r\npassword.file=secret\r\n"
    profile = read_profile(written(tmp_path / "profile", text, encoding=encoding))
    assert (profile.servers, profile.ca) == ("a:1,b:2", str(tmp_path / "ca.pem"))
    assert Access(named=profile).logins == (("sasl", "ann:pass word"),)


@pytest.mark.parametrize(
    ("text", "code", "line", "facts"),
    [
        ("server=a:1", "unknown_key", ":1", ["servers"]),
        ("servers=a:1\nservers=b:1", "duplicate_key", ":2", ["servers", "line 1"]),
        ("servers=a:x", "invalid_address", ":1", ["'a:x'", "HOST:PORT"]),
        ("servers=", "missing_key", ":1", ["servers"]),
        ("ca=none.pem", "not_found", ":1", ["none.pem"]),
        ("auth=ann", "invalid_value", ":1", ["SCHEME:CREDENTIAL", "sasl:USER"]),
        ("password.file=profile", "missing_key", ":1", ["password.file", "auth=sasl:USER"]),
        ("hostname.verification=no", "invalid_value", ":1", ["'no'", "true", "false"]),
        ("dataDir=/data", "unknown_format", ":1", ["CONFIG", "--profile"]),
        ("ca=C:\\users", "invalid_syntax", ":1", ["\\\\"]),
        ("hunter2", "invalid_syntax", ":1", ["KEY=VALUE", "password.file"]),
        ("# nothing", "missing_key", "", ["servers="]),
        pytest.param("#" * (BYTES_MAX + 1), "too_large", "", [BYTES_MAX], id="large"),
    ],
)
def test_a_mistake_has_what_where_and_a_remedy(
    tmp_path: Path, text: str, code: str, line: str, facts: list[object]
) -> None:
    path = written(tmp_path / "profile", text)
    with raises(code, *facts) as refused:
        read_profile(path)
    assert refused.value.where == f"{path}{line}"
    assert refused.value.mend


@pytest.mark.parametrize(("mode", "warnings"), [(0o640, 0), (0o644, 2)])
def test_files_that_every_user_can_read_get_a_warning(
    tmp_path: Path, mode: int, warnings: int
) -> None:
    written(tmp_path / "secret", "x\n", mode)
    path = written(tmp_path / "profile", "auth=digest:ann\npassword.file=secret", mode)
    said: list[str] = []
    assert Access(named=read_profile(path, said.append), warn=said.append).logins
    assert "".join(said).count("chmod o= ") == warnings


def test_the_command_line_wins(tmp_path: Path) -> None:
    secret = written(tmp_path / "secret", "of ann\n")
    profile = Profile(tmp_path, "a:1", auth="sasl:ann", password_file=secret)
    assert Access(named=profile).hosts == "a:1"
    other = Access(named=profile, given="b:2", auth=("digest:bob",))
    assert other.for_session(other.hosts) == ("b:2", (("digest", "bob"),))


def test_a_profiles_login_goes_in_the_clear_only_to_its_servers() -> None:
    said: list[str] = []
    login = (("digest", "ann:x"),)
    plain = Access(named=Profile(Path("p"), "a,b:2", auth="digest:ann:x"), warn=said.append)
    assert plain.for_session("A:2181/app") == ("A:2181/app", login)
    assert plain.for_session("c:1,b:2/app") == ("b:2/app", login)
    assert plain.for_session("a:1") == ("a:1", ())
    assert_facts(said[0], "a:1")
    secure = Access(named=Profile(Path("p"), "a:1", ca="ca.pem", auth="digest:ann:x"))
    assert secure.for_session("c:1") == ("c:1", login)
    of_another_ca = replace(secure, ca="other.pem")
    of_any_public_ca = Access(named=Profile(Path("p"), "a:1", cert="me.pem", auth="digest:ann:x"))
    for access in (of_another_ca, of_any_public_ca):
        assert [access.for_session(one)[1] for one in ("a:1", "c:1")] == [login, ()]


def test_a_host_without_a_port() -> None:
    assert Access(given="a,[::1]/app").hosts == "a:2181,[::1]:2181/app"
    assert Access(given="b,c", named=Profile(None, "a:1,b:2", ca="ca.pem")).hosts == "b:2,c:1"
    assert Access(given="a", ca="ca.pem").hosts == "a:2281"


def test_another_file_with_the_name_of_a_profile_is_ignored(tmp_path: Path) -> None:
    written(tmp_path / "profile", "export PATH=/bin\n")
    config = written(tmp_path / "zoo.cfg", "dataDir=/none\nclientPort=1\n")
    assert Access(given=str(config)).profile == Profile()


def test_a_profile_is_not_used_for_another_server_in_its_directory(tmp_path: Path) -> None:
    written(tmp_path / "profile", "servers=a:1,b:1\nauth=digest:ann:x\n")
    for port, logins in ((1, (("digest", "ann:x"),)), (2, ())):
        config = written(tmp_path / f"{port}.cfg", f"dataDir=/none\nclientPort={port}\n")
        access = Access(given=str(config))
        assert access.for_session(access.hosts)[1] == logins


def test_a_profile_that_another_user_can_write_is_used_only_by_name(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Its password.file could name any file of the user who runs the command."""
    config = written(tmp_path / "zoo.cfg", "dataDir=/none\nclientPort=1\n")
    profile = written(tmp_path / "profile", "servers=a:1\nauth=digest:ann:x\n", 0o602)
    if os.geteuid() == 0:
        profile.chmod(0o600)
        os.chown(profile, 4321, -1)
    assert options._target({"servers": str(config), "profile": None, "log_dir": None}).logins == ()
    said = capsys.readouterr().err
    assert said.startswith("zkd: warning: ")
    assert f"--profile {profile}" in said
    assert Access(named=read_profile(profile)).logins


def default() -> Target:
    return Target(named=named_profile(None))


def test_the_default_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # A server on port 2181, which `make run` starts, would be the default.
    monkeypatch.setattr("zkd.ops.local.listeners.users_at", lambda *_: set())
    monkeypatch.chdir(tmp_path)
    here = tmp_path / "zkd-data"
    assert (default().files.data_dir, default().hosts) == (here, "localhost:2181")

    service = written(tmp_path / "zoo.cfg", "dataDir=/none/service\nclientPort=1\n")
    monkeypatch.setattr("zkd.ops.client.target.SERVICE_CONFIG", service)
    assert (default().files.source, default().hosts) == (service, "localhost:1")
    assert default().files_to_fill.data_dir == here, "new files need a named service"

    here.mkdir()
    (here / "tree-1.db").touch()
    assert (default().files.data_dir, default().hosts) == (here, "localhost:2181")

    other = written(tmp_path / "other.cfg", "dataDir=/none/other\nclientPort=2\n")
    monkeypatch.setenv("ZKD_PROFILE", str(written(tmp_path / "p", "config=other.cfg")))
    assert default().files.source == other
    assert default().hosts == "localhost:2"


@pytest.fixture
def service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    config = written(tmp_path / "zoo.cfg", f"dataDir={tmp_path}/service\nclientPort=1\n")
    monkeypatch.setattr("zkd.ops.client.target.SERVICE_CONFIG", config)
    return config


@pytest.mark.parametrize("words", ["purge --retain 3", "restore --undo"])
def test_a_command_that_removes_files_does_not_default_to_the_service(
    service: Path, capsys: pytest.CaptureFixture[str], words: str
) -> None:
    assert cli.main(words.split()) == 2
    assert str(service) in capsys.readouterr().err.partition("to fix it:")[2]
    profile = written(service.with_name("p"), "config=zoo.cfg")
    assert cli.main([*words.split(), "--profile", str(profile)]) == 2
    assert str(service.with_name("service")) in capsys.readouterr().err


def test_a_profile_of_other_servers_never_means_the_service(
    service: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ZKD_PROFILE", str(written(service.with_name("p"), "servers=127.0.0.1:1")))
    assert default().files.source == service
    for servers in ("127.0.0.1:2", "192.0.2.1:1"):  # no connection is made
        written(service.with_name("p"), f"servers={servers}")
        with raises("server_not_in_profile", service):
            _ = default().files


def test_a_server_on_the_default_port_stays_the_default(
    service: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That server is, for example an Apache ZooKeeper beside the service."""
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        monkeypatch.setattr("zkd.ops.client.access.DEFAULT_PORT", port)
        monkeypatch.setattr("zkd.ops.client.addresses.DEFAULT_PORT", port)
        assert default().hosts == f"localhost:{port}"
    assert default().hosts == "localhost:1"


@pytest.mark.parametrize(
    "words", ["timeline", "history /", "sql", "check", "snapshot", "doctor --bundle"]
)
def test_a_workstation_has_no_files_of_a_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], words: str
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("zkd.ops.client.target.SERVICE_CONFIG", tmp_path / "none")
    monkeypatch.setenv("ZKD_PROFILE", str(written(tmp_path / "p", "servers=127.0.0.1:1")))
    assert cli.main(words.split()) == 2
    assert_error(" ".join(capsys.readouterr().err.split()), "config_required")
    assert [path.name for path in tmp_path.iterdir()] == ["p"]


def test_a_path_of_windows(tmp_path: Path) -> None:
    with raises("not_found") as raised:
        read_profile(written(tmp_path / "p", "ca=keys\\ca.pem\r\n"))
    assert "/" in raised.value.mend


def test_a_server_in_place_of_the_shells_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["shell", "127.0.0.1:1", "ls", "/"]) == 2
    assert "zkd shell -s 127.0.0.1:1 ls" in capsys.readouterr().err


def test_trees_are_equal_only_under_one_leader() -> None:
    def member(leader: str = "1", mismatches: int = 0) -> LeaderCheck:
        return LeaderCheck("a", None, 5, mismatches, ("id", leader))

    assert verdict([member(), member()]) is True
    assert verdict([member(), member(mismatches=1), LeaderCheck("b", "down")]) is False
    assert verdict([member(), member("2")]) is None
    assert verdict([member(), LeaderCheck("b", "down")]) is None
    assert verdict([LeaderCheck("a"), LeaderCheck("b")]) is None, "two standalone servers"


@pytest.mark.parametrize(("version", "known"), [("3.9.3-abc", False), ("3.9.6-zkd-1.3.0", True)])
def test_only_servers_that_know_the_word_info_get_it(version: str, known: bool) -> None:
    assert knows_info(f"Zookeeper version: {version}, built on 2026") is known
