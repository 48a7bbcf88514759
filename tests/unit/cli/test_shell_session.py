"""The shell's own commands: those that need no server."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness.errors import assert_error, assert_facts
from zkd import cli
from zkd.cli.shell import Typist, server_behind
from zkd.cli.shell_commands import client_config
from zkd.cli.shell_session import Quit, Shell, names, run_lines, usage
from zkd.cli.shell_text import ShellError
from zkd.ops.client.access import PASSWORD, Access, credential_of
from zkd.ops.client.quotas import parse_track
from zkd.ops.client.session import Client, WatchedEvent
from zkd.tree.quota import render


def no_connection(hosts: str, listener: Callable[[WatchedEvent], None]) -> Client:
    raise AssertionError(f"connected to {hosts}")


@pytest.fixture
def shell() -> Shell:
    return Shell("localhost:2181", no_connection)


def test_history_numbers_the_lines(shell: Shell, capsys: pytest.CaptureFixture[str]) -> None:
    run_lines(shell, ["printwatches", "printwatches off", "printwatches", "history"])
    assert capsys.readouterr().out.splitlines() == [
        "printwatches is on",
        "printwatches is off",
        "0 - printwatches",
        "1 - printwatches off",
        "2 - printwatches",
        "3 - history",
    ]


def test_history_shows_eleven_lines(shell: Shell, capsys: pytest.CaptureFixture[str]) -> None:
    run_lines(shell, [f"printwatches {'on'}"] * 20 + ["history"])
    shown = capsys.readouterr().out.splitlines()
    assert shown[0] == "10 - printwatches on"
    assert shown[-1] == "20 - history"


def test_redo_runs_a_line_again_and_takes_its_place(
    shell: Shell, capsys: pytest.CaptureFixture[str]
) -> None:
    run_lines(shell, ["printwatches", "redo 0", "history"])
    assert capsys.readouterr().out.splitlines() == [
        "printwatches is on",
        "printwatches is on",
        "0 - printwatches",
        "1 - printwatches",
        "2 - history",
    ]


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        (["redo 0"], "Command index out of range"),
        (["history", "redo -1"], "Command index out of range"),
        (["redo 7", "redo 0"], "No redoing redos"),
        (["redo"], "redo cmdno"),
    ],
)
def test_redo_refuses(
    lines: list[str], message: str, shell: Shell, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_lines(shell, lines) == 1
    assert capsys.readouterr().err.splitlines()[-1] == message


def test_unknown_commands_end_with_127(shell: Shell, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_lines(shell, ["bogus"]) == 127
    assert "Command not found: Command not found bogus" in capsys.readouterr().err


def test_a_mistyped_command_gets_the_nearest_one(
    shell: Shell, capsys: pytest.CaptureFixture[str]
) -> None:
    run_lines(shell, ["getacl /"])
    first, hint = capsys.readouterr().err.splitlines()
    assert first == "Command not found: Command not found getacl"
    assert_facts(hint, "getAcl", "`help`")


def test_surplus_words_are_an_error_for_persons_and_before_a_deletion(
    shell: Shell, capsys: pytest.CaptureFixture[str]
) -> None:
    """A program gets what it gets from zkCli, with a warning."""
    assert run_lines(shell, ["deleteall / big"]) == 1
    told = capsys.readouterr().err
    assert_facts(told, "'big'", "deleteall path")
    assert "Not connected" not in told
    run_lines(shell, ["set /b hello world"])
    assert_facts(capsys.readouterr().err, "'world'", "set path data", "Not connected")
    shell.person = Typist()
    run_lines(shell, ["set /b hello world"])
    told = capsys.readouterr().err
    assert "'world'" in told
    assert "Not connected" not in told


@pytest.mark.parametrize(
    ("words", "server"),
    [
        ("ls / -s zk1:2181", "zk1:2181"),
        ("get /a -server zk1:2181,[::1]:2182/app", "zk1:2181,[::1]:2182/app"),
        ("set /a data -s zk1:2181", "zk1:2181"),
        ("deleteall -b 9 /a --server zk1:2181", "zk1:2181"),
        ("set /a -s zk1:2181", ""),
        ("set -v 3 /a -s zk1:2181", ""),
        ("create /a -s zk1:2181", ""),
        ("create -s /a zk1:2181", ""),
        ("create /a --file data -s zk1:2181", "zk1:2181"),
        ("set /a -s zk1:2181 --file=data", "zk1:2181"),
        ("ls -s /", ""),
        ("get -- -s zk1:2181", ""),
    ],
)
def test_a_server_may_be_named_behind_the_command(words: str, server: str) -> None:
    """But an address that is data stays data."""
    found, rest = server_behind(words.split())
    assert found == server
    assert len(rest) == len(words.split()) - (2 if server else 0)


def test_an_option_is_no_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["shell", "--typo"]) == 2
    assert "--typo" in capsys.readouterr().err
    assert cli.main(["shell", "ls", "/", "--json"]) == 2
    assert "zkd shell --json ls" in capsys.readouterr().err


def test_a_password_comes_from_a_file_the_environment_or_the_terminal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "password"
    file.write_text("from the file\nnothing else\n")
    assert credential_of("digest:ann", None) == ("digest", "ann"), "a program is not asked"
    monkeypatch.setattr("sys.stdin.isatty", lambda: True, raising=False)
    monkeypatch.setattr("getpass.getpass", lambda *_: "typed")
    assert credential_of("digest:ann", None) == ("digest", "ann:typed")
    assert credential_of("ldap:ann", None) == ("ldap", "ann:typed")
    assert credential_of("oidc:", None) == ("oidc", "typed")
    monkeypatch.setenv(PASSWORD, "set")
    assert credential_of("digest:ann", None) == ("digest", "ann:set")
    assert credential_of("sasl:ann", file) == ("sasl", "ann:from the file")
    assert credential_of("digest:ann:given", file) == ("digest", "ann:given")
    assert credential_of("sasl:", file) == ("sasl", "")


def test_the_scheme_of_a_plugin_takes_its_secret_as_a_password(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "key"
    file.write_text("from the file\n")
    assert credential_of("apikey:", None) == ("apikey", ""), "it may need none"
    monkeypatch.setenv(PASSWORD, "set")
    assert credential_of("apikey:", None) == ("apikey", "set")
    assert credential_of("apikey:", file) == ("apikey", "from the file")
    assert credential_of("apikey:given", file) == ("apikey", "given")
    assert credential_of("x509:", file) == ("x509", "")
    assert Access(auth=("digest:a", "peer:")).logins == (("digest", "a:set"), ("peer", ""))
    assert Access(auth=("apikey:", "other:secret")).options() == ["--auth", "apikey:"]


def test_without_a_connection_commands_say_so(
    shell: Shell, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_lines(shell, ["ls /", "close"]) == 1
    assert capsys.readouterr().err.splitlines() == ["Not connected", "Not connected"]


def test_the_status_is_that_of_the_last_command(shell: Shell) -> None:
    assert run_lines(shell, ["bogus", "version", "quit", "bogus"]) == 0


def test_quit_ends_the_lines(shell: Shell) -> None:
    with pytest.raises(Quit):
        shell.line("exit")


def test_a_changing_command_has_no_json(capsys: pytest.CaptureFixture[str]) -> None:
    shell = Shell("localhost:2181", no_connection, as_json=True)
    assert shell.command(["create", "/a"]) == 1
    assert_error(capsys.readouterr().err, "usage", "create", "--json")


def test_help_shows_the_usage_of_all_and_of_one(
    shell: Shell, capsys: pytest.CaptureFixture[str]
) -> None:
    run_lines(shell, ["help", "help create"])
    out = capsys.readouterr().out
    assert "\tls [-s] [-w] [-R] path\n" in out
    assert "create [-s] [-e] [-c] [-t ttl] path [data] [acl]\n\tCreate a znode" in out
    with pytest.raises(ShellError):
        usage("bogus")


def test_all_of_zkclis_commands_are_there() -> None:
    zkcli = """addWatch addauth close config connect create delete deleteall delquota exit get
        getAcl getAllChildrenNumber getEphemerals history listquota ls ls2 printwatches quit
        reconfig redo removewatches rmr set setAcl setquota stat sync version whoami"""
    assert set(zkcli.split()) | {"help", "why"} == set(names())


def test_too_few_words_show_the_usage(shell: Shell, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_lines(shell, ["create"]) == 1
    assert capsys.readouterr().err == "create [-s] [-e] [-c] [-t ttl] path [data] [acl]\n"


def test_the_prompt_shows_host_state_and_number(shell: Shell) -> None:
    shell.line("version")
    assert shell.prompt() == "[zk: localhost:2181(CLOSED) 1] "


def test_events_are_printed_unless_watches_are_off(
    shell: Shell, capsys: pytest.CaptureFixture[str]
) -> None:
    shell._on_event(WatchedEvent("SyncConnected", "NodeCreated", "/a", 7))
    shell._on_event(
        WatchedEvent("SyncConnected", "None", None, -1)
    )  # only an interactive shell tells
    shell.line("printwatches off")
    shell._on_event(WatchedEvent("SyncConnected", "NodeCreated", "/a", 8))
    assert capsys.readouterr().out == (
        "\nWATCHER::\n\nWatchedEvent state:SyncConnected type:NodeCreated path:/a zxid: 7\n"
    )


# -- quotas and configurations -------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("count=3,bytes=-1", {"count": 3, "bytes": -1}),
        (
            "count=3,bytes=-1=;byteHardLimit=-1;countHardLimit=9",
            {"count": 3, "bytes": -1, "byteHardLimit": -1, "countHardLimit": 9},
        ),
        ("", {}),
    ],
)
def test_quota_texts(text: str, values: dict[str, int]) -> None:
    assert parse_track(text) == values
    if text:
        assert render(values).decode() == text


def test_a_quota_text_always_has_count_and_bytes() -> None:
    assert render({"countHardLimit": 2}).decode() == "count=-1,bytes=-1=;countHardLimit=2"


def test_a_configuration_as_connect_string() -> None:
    text = """server.1=h1:2888:3888:participant;0.0.0.0:2181
server.2=h2:2888:3888:observer;2182
server.3=h3:2888:3888
version=100000000"""
    assert client_config(text) == "100000000 0.0.0.0:2181,h2:2182"
