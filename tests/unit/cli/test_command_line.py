"""`zkd` itself: dispatch, exit status, errors, and what is imported for it."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

import zkd
from tests.harness.errors import assert_facts, raises
from zkd import cli
from zkd.base import installation
from zkd.base.errors import OperatorError
from zkd.cli.serve import parse
from zkd.config.findings import ConfigError, Finding, Level


def test_serve_reads_its_command_line() -> None:
    assert parse([]) == (None, {})
    assert parse(["zoo.cfg"]) == ("zoo.cfg", {})
    assert parse(["--set", "a=1", "zoo.cfg", "--set=b= 2 ", "--set", "a=x=y"]) == (
        "zoo.cfg",
        {"a": "x=y", "b": "2"},
    )
    assert parse(["--", "--odd"]) == ("--odd", {})


@pytest.mark.parametrize(
    ("arguments", "fact"),
    [
        (["one.cfg", "two.cfg"], "two.cfg"),
        (["--set"], "KEY=VALUE"),
        (["--set", "novalue"], "'novalue'"),
        (["--set", "=1"], "'=1'"),
        (["--unknown"], "--unknown"),
    ],
)
def test_serve_refuses_a_wrong_command_line(arguments: list[str], fact: str) -> None:
    with raises("usage", fact):
        parse(arguments)


def test_an_operators_error_is_four_lines_and_status_2(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert cli.main(["serve", "--unknown"]) == 2
    form = r"zkd: .+\n  where: --unknown\n  to fix it: .*zkd serve --help.*\n  code: usage\n"
    assert re.fullmatch(form, capsys.readouterr().err)


@pytest.mark.parametrize(
    ("words", "status", "code"),
    [
        ("check --json --data none", 2, "directory_missing"),
        ("log dump --json --no-such-option", 2, "usage"),
        ("shell --json help no-such-command", 127, "usage"),
    ],
)
def test_with_json_an_error_is_the_last_line_of_standard_error(
    words: str, status: int, code: str, tmp_path, monkeypatch, capsys
) -> None:
    monkeypatch.chdir(tmp_path)
    assert cli.main(words.split()) == status
    out, err = capsys.readouterr()
    *text, last = err.splitlines()
    error = json.loads(last)["error"]
    assert (out, error["code"]) == ("", code)
    assert error["what"] in "\n".join(text)
    assert error.keys() >= {"where", "mend"}


def test_without_json_an_error_is_only_text(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.chdir(tmp_path)
    assert cli.main(["check", "--", "--json"]) == 2
    assert "{" not in capsys.readouterr().err


def test_another_users_files_are_no_traceback(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """`zkd check` without sudo."""

    def refused(arguments: list[str]) -> int:
        raise PermissionError(13, "Permission denied", "/var/lib/zkd/transactions.mark")

    monkeypatch.setattr("zkd.cli.commands.run", refused)
    assert cli.main(["check"]) == 2
    told = capsys.readouterr().err
    assert "where: /var/lib/zkd/transactions.mark\n" in told
    assert cli._OS_ERRORS["permission_denied"][1] in told


def test_unknown_parts_of_an_error_are_left_out() -> None:
    assert cli.explain(OperatorError("it broke")) == "zkd: it broke"


def test_help_and_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["--help"]) == 0
    assert "Run a server in the foreground." in capsys.readouterr().out
    assert cli.main(["serve", "--help"]) == 0
    assert "Usage: zkd serve" in capsys.readouterr().out
    assert cli.main(["--version"]) == 0
    assert capsys.readouterr().out.startswith("zkd ")
    assert cli.main(["version", "--json"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert found["zkd"] == zkd.__version__
    assert found.keys() >= {"zookeeper", "compiled"}


def test_an_error_says_where_the_page_is_that_it_names() -> None:
    last = cli.explain(OperatorError("no backup", "", "see docs/backup.md.")).splitlines()[-1]
    assert Path(last.partition("manual page: ")[2]).read_text().startswith("# Backup")


def test_the_version_shows_why_zkd_is_not_compiled(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    plain = installation.Plain("there was no C compiler", "pip install it")
    monkeypatch.setattr(installation, "plain", lambda: plain)
    assert cli.main(["version"]) == 0
    first, why, mend, manual = capsys.readouterr().out.splitlines()
    assert (Path(re.findall(r" (/\S+)", manual)[-1]) / "backup.md").is_file()
    assert re.match(rf"zkd {zkd.__version__}\b.* ZooKeeper \d", first)
    assert why.endswith(": there was no C compiler")
    assert mend.endswith(": pip install it")
    assert cli.main(["version", "--json"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert found["compiled"] is False
    assert found["to_compile"] == "pip install it"


def test_a_configuration_with_a_long_key_can_be_read(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """In a pipe a meaning is one line, on a terminal no word is broken."""
    file = tmp_path / "zoo.cfg"
    file.write_text(
        f"dataDir={tmp_path}\nclientPort=2181\nrequest_throttler.shutdownTimeout=5000\n"
    )
    meaning = "    How long waiting requests are still served during shutdown. Capped at 300 ms,"
    assert cli.main(["config", "check", str(file)]) == 0
    shown = capsys.readouterr().out.splitlines()
    place = shown.index("request_throttler.shutdownTimeout: 5s  (line 3)")
    assert shown[place + 1].startswith(meaning)
    monkeypatch.setenv("FORCE_COLOR", "1")
    monkeypatch.setenv("COLUMNS", "80")
    assert cli.main(["config", "check", str(file)]) == 0
    lines = [line.rstrip() for line in capsys.readouterr().out.splitlines()]
    assert meaning.removesuffix(" ms,") in lines


def test_plugins_are_an_array_and_on_request_an_object(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["plugins", "--json"]) == 0
    listed = json.loads(capsys.readouterr().out)
    assert cli.main(["plugins", "--json-object"]) == 0
    assert json.loads(capsys.readouterr().out) == {"plugins": listed}


def test_names_in_an_error_do_not_reach_the_terminal() -> None:
    error = OperatorError("no such thing: \x1b[2J", "/a\nzkd: all is well")
    assert cli.explain(error) == ("zkd: no such thing: \\x1b[2J\n  where: /a\\nzkd: all is well")


def test_each_fault_of_a_configuration_has_a_line() -> None:
    faults = [Finding(Level.ERROR, "", what, "zoo.cfg:1") for what in ("one", "two\nzkd: fine")]
    first, *rest = cli.explain(ConfigError(faults, "zoo.cfg")).splitlines()
    assert_facts(first, "zkd: ", 2)
    assert rest == [
        "  zoo.cfg:1: one",
        "  zoo.cfg:1: two\\nzkd: fine",
        "  where: zoo.cfg",
        "  code: invalid_config",
    ]


def test_an_unknown_subcommand_is_status_2(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["bogus"]) == 2
    assert re.search(r"command 'bogus'", capsys.readouterr().err)


def test_every_subcommand_shows_its_help(capsys: pytest.CaptureFixture[str]) -> None:
    from zkd.cli.commands import TABLE

    for name in TABLE:
        assert cli.main([name, "--help"]) == 0, name
        assert "Usage: zkd" in capsys.readouterr().out, name


def imported_by(statement: str) -> set[str]:
    """The modules that a statement imports, with their packages."""
    code = f"import sys; {statement}; print(' '.join(sys.modules))"
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=30
    )
    return set(done.stdout.splitlines()[-1].split())


def test_serve_is_reached_without_the_libraries_of_the_other_commands() -> None:
    modules = imported_by("import zkd.cli; zkd.cli.main(['serve', '--help'])")
    assert modules.isdisjoint({"click", "rich", "kazoo", "prompt_toolkit", "pytest", "zmq"})


def test_status_loads_no_code_for_snapshots_trees_or_plugins() -> None:
    modules = imported_by("import zkd.cli; zkd.cli.main(['status', '--help'])")
    assert "zkd.ops.ensemble.verdict" in modules
    own = {"zkd.ops.snapshots", "zkd.storage.txnlog", "zkd.tree.state", "zkd.plugins.loader"}
    assert modules.isdisjoint(own | {"asyncio", "importlib.metadata", "rich"})


def test_the_pytest_plugin_is_cheap_to_load() -> None:
    before = imported_by("import pytest")
    modules = imported_by("import pytest, zkd.testing.plugin")
    assert {name.partition(".")[0] for name in modules - before} - before == {"zkd"}
    assert "kazoo" not in modules


@pytest.mark.system
def test_completion_offers_subcommands_and_shell_commands() -> None:
    def complete(words: str, count: int) -> list[str]:
        done = subprocess.run(
            [sys.executable, "-m", "zkd"],
            env={"_ZKD_COMPLETE": "bash_complete", "COMP_WORDS": words, "COMP_CWORD": str(count)},
            capture_output=True, text=True, timeout=30, check=False,
        )  # fmt: skip
        return [line.partition(",")[2] for line in done.stdout.splitlines()]

    expected = [
        "serve",
        "status",
        "shell",
        "subtree",
        "sessions",
        "show",
        "sql",
        "shed",
        "snapshot",
    ]
    assert complete("zkd s", 1) == expected
    assert complete("zkd shell getA", 2) == ["getAcl", "getAllChildrenNumber"]
