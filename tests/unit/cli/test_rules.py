"""The rules of the command line, held for every command. docs/commands.md describes them."""

from __future__ import annotations

import ast
import errno
import io
import os
import re
import shlex
import socket
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from tests.harness.errors import assert_error
from zkd import cli
from zkd.cli import interruption, options
from zkd.cli.commands import GROUPS, HINTS, PLUMBING, TABLE, zkd
from zkd.cli.serve import USAGE as SERVE_USAGE
from zkd.cli.shell_commands import COMMANDS as SHELL_COMMANDS
from zkd.ops.client.profile import read_profile
from zkd.ops.client.target import Target

SOURCES = {path: ast.parse(path.read_text()) for path in Path(cli.__file__).parent.rglob("*.py")}


def walk(group: click.Group, above: str = "") -> Iterator[tuple[str, click.Command]]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        yield above + name, command
        if isinstance(command, click.Group):
            yield from walk(command, f"{above}{name} ")


EVERYTHING = dict(walk(zkd))
COMMANDS = {name: one for name, one in EVERYTHING.items() if not isinstance(one, click.Group)}

WITHOUT_A_SERVER = {
    "config keys", "config sample", "container health", "container prepare", "container run",
    "ensemble create", "ensemble install", "help", "init", "install-plugins", "install-service",
    "reload", "serve", "snapshot compare", "tls init", "tls renew", "users add", "users list",
    "plugins new", "version",
}  # fmt: skip
"""They work only on the files or variables that they are given."""
WITH_A_SERVER = sorted(COMMANDS.keys() - WITHOUT_A_SERVER)
ONLY_BY_OPTION = {
    "shell", "import", "export", "ensemble add", "ensemble demote", "ensemble promote",
    "ensemble remove", "ensemble replace", "migrate", "tls withdraw", "users remove",
}  # fmt: skip
"""Their own arguments leave no place for SERVER."""
STATUS_1_WITHOUT_A_SERVER = {"status", "top", "shell", "ensemble status", "doctor all"}
WITHOUT_JSON = {
    "serve", "container run", "help", "config keys", "config sample", "subtree export",
}  # fmt: skip
"""They run a server, or their output is a document with a format of its own."""

ARGUMENTS = {
    "cp": "/a /b", "diff": "0x1 0x2 /", "du": "/", "history": "/", "leader move": "1",
    "locks": "/", "show": "/", "subtree export": "/", "subtree import": "lines",
    "import": "apache", "export": "new", "restore": "snapshot", "undo": "/a",
    "ensemble add": "4=127.0.0.1:1:2", "ensemble replace": "3 127.0.0.1:1:2",
    "ensemble remove": "3", "ensemble promote": "3", "ensemble demote": "3",
    "ensemble upgrade": "--install true --run true", "ensemble restart": "--run true",
    "shed": "--percent 1", "migrate": "apache --output zoo.cfg", "apply": "znodes.yaml",
    "tls withdraw": "lines lines", "users remove": "lines ann --old",
}  # fmt: skip
"""What a command needs in front of SERVER."""


def options_of(command: click.Command) -> list[click.Option]:
    return [one for one in command.params if isinstance(one, click.Option)]


def visible(option: click.Option) -> list[str]:
    return [] if option.hidden else option.opts


def spellings(name: str) -> set[str]:
    return {spelling for one in options_of(COMMANDS[name]) for spelling in visible(one)}


def words(name: str, *more: object) -> list[str]:
    return [*name.split(), *ARGUMENTS.get(name, "").split(), *map(str, more)]


@pytest.fixture
def workstation(tmp_path, monkeypatch) -> Path:
    """A current directory with the files of `ARGUMENTS`, on a machine without a service."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("ZKD_PROFILE", raising=False)
    monkeypatch.setattr("zkd.ops.client.target.SERVICE_CONFIG", tmp_path / "none")
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO()))
    (tmp_path / "apache").mkdir()
    (tmp_path / "snapshot").write_bytes(b"\0")
    (tmp_path / "lines").touch()
    (tmp_path / "znodes.yaml").write_text("znodes: {/a: {}}")
    return tmp_path


# -- the server ------------------------------------------------------------------------------------


class Parsed(BaseException):
    """Ends a command as soon as it has its Target."""


def makes_a_target(function) -> bool:
    """Whether `options.server` is one of the decorators of a function."""
    if function.__code__.co_filename == options.__file__:
        return True
    return hasattr(function, "__wrapped__") and makes_a_target(function.__wrapped__)


@pytest.mark.parametrize("name", WITH_A_SERVER)
def test_the_server_is_taken_in_one_way(name, workstation, monkeypatch) -> None:
    def stop(**fields):
        raise Parsed(Target(**fields))

    def named_by(*more: object) -> tuple:
        with pytest.raises(Parsed) as parsed:
            cli.main(words(name, *more))
        target = parsed.value.args[0]
        return target.given, target.data, target.log_dir, target.named

    assert makes_a_target(COMMANDS[name].callback), "otherwise it would reach the default server"
    monkeypatch.setattr(options, "Target", stop)
    assert named_by() == (None, None, None, None), "the default is left to the Target"
    assert named_by("-s", "a:1") == named_by("--server", "a:1") == ("a:1", None, None, None)
    assert named_by("--data", "d", "--log-dir", "l") == (None, Path("d"), Path("l"), None)
    profile = workstation / "profile"
    profile.write_text("servers=a:1\n")
    profile.chmod(0o600)
    assert named_by("--profile", profile) == (None, None, None, read_profile(profile))
    monkeypatch.setenv("ZKD_PROFILE", str(profile))
    assert named_by() == (None, None, None, read_profile(profile))

    usage = " ".join(COMMANDS[name].collect_usage_pieces(click.Context(COMMANDS[name])))
    assert ("SERVER" in usage) == (name not in ONLY_BY_OPTION), usage


def test_a_command_that_connects_has_all_options_for_it() -> None:
    needed = {
        "--timeout",
        "--ca",
        "--cert",
        "--no-hostname-verification",
        "--auth",
        "--password-file",
    }
    connecting = {name for name in COMMANDS if spellings(name) & needed - {"--timeout"}}
    assert {"status", "shell", "bench", "top", "doctor digest", "ensemble add"} <= connecting
    assert [name for name in connecting if not spellings(name) >= needed] == []


def test_a_command_without_a_server_has_none_of_its_options() -> None:
    of_a_server = {"--server", "--data", "--log-dir", "--profile", "--ca", "--auth"}
    assert [name for name in WITHOUT_A_SERVER if spellings(name) & of_a_server] == []


@pytest.mark.parametrize("name", WITH_A_SERVER)
@pytest.mark.system
def test_the_exit_status_without_a_server(name, workstation, capsys) -> None:
    before = set(workstation.iterdir())
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        more = ["-s", f"127.0.0.1:{refusing.getsockname()[1]}"]
        more += ["--timeout", "100ms"] * ("--ca" in spellings(name))
        more += {"shell": ["ls", "/"], "sql": ["select 1"]}.get(name, [])
        status = cli.main(words(name, *more))
    output = capsys.readouterr()
    assert "Usage:" not in output.err, "the command line itself is correct"
    assert status == (1 if name in STATUS_1_WITHOUT_A_SERVER else 2), output
    assert set(workstation.iterdir()) == before


@pytest.mark.system
def test_a_refused_port_is_tried_until_the_timeout(workstation) -> None:
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        began = time.monotonic()
        assert cli.main(words("locks", f"127.0.0.1:{refusing.getsockname()[1]}", "-t", 1.5)) == 2
    assert time.monotonic() - began >= 1.5


# -- how a command ends ----------------------------------------------------------------------------


def failing(name: str, error: BaseException, monkeypatch) -> int:
    """Run a command whose work raises an error; the exit status."""

    def fail(*_: object, **__: object) -> None:
        raise error

    monkeypatch.setattr(COMMANDS[name], "parse_args", lambda context, arguments: [])
    monkeypatch.setattr(COMMANDS[name], "callback", fail)
    monkeypatch.setattr(cli, "serve", fail)
    return cli.main(name.split())


@pytest.mark.parametrize("name", sorted(COMMANDS.keys() - {"serve"}))
def test_ctrl_c_is_status_130_and_says_what_was_done(name, workstation, monkeypatch, capsys):
    interrupt = KeyboardInterrupt()
    interrupt.add_note("3 of 7")
    assert failing(name, interrupt, monkeypatch) == 130
    lines = capsys.readouterr().err.splitlines()
    assert (lines[0].startswith("zkd: "), lines[1]) == (True, "  3 of 7")
    assert (lines[2:] == [f"  {interruption.NOTHING_CHANGED}"]) == (name in interruption.READ_ONLY)
    assert len(lines) == 3 or name in {"bench", "shell", "ensemble restart", "ensemble upgrade"}


def test_a_command_that_can_plan_is_not_called_read_only() -> None:
    assert EVERYTHING.keys() >= interruption.READ_ONLY
    planning = {name for name in COMMANDS if spellings(name) & {"--plan", "--yes"}}
    assert planning & interruption.READ_ONLY == set()
    assert (
        interruption.state_after("restore", ["restore", "--plan"]) == interruption.NOTHING_CHANGED
    )


@pytest.mark.parametrize(("typed", "status"), [(KeyboardInterrupt, 130), (EOFError, 1)])
def test_ctrl_c_and_ctrl_d_at_a_prompt(typed, status, workstation, monkeypatch) -> None:
    def ask(prompt: str) -> str:
        raise typed

    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.termui.hidden_prompt_func", ask)
    assert cli.main(["users", "add", "users", "ann"]) == status


@pytest.mark.parametrize("name", sorted(COMMANDS.keys() - {"serve"}))
def test_an_error_of_the_system_is_status_2(name, workstation, monkeypatch, capsys) -> None:
    """EPIPE is among them: here it comes from a socket, not from standard output."""
    codes = {
        errno.ENOSPC: "disk_full",
        errno.EROFS: "read_only_file_system",
        errno.EPIPE: "system_error",
    }
    for number, code in codes.items():
        assert failing(name, OSError(number, os.strerror(number), "/a"), monkeypatch) == 2
        assert_error(capsys.readouterr().err, code, "\n  where: /a\n")
    assert failing(name, UnicodeEncodeError("ascii", "€", 0, 1, "no"), monkeypatch) == 2
    assert_error(capsys.readouterr().err, "wrong_encoding", "LC_ALL")


# -- options ---------------------------------------------------------------------------------------


def test_an_option_has_one_meaning() -> None:
    meanings = defaultdict(lambda: defaultdict(list))
    for name, command in EVERYTHING.items():
        for one in options_of(command):
            kind = type(click.INT if isinstance(one.type, click.IntRange) else one.type)
            meaning = (*visible(one), kind, one.metavar, one.is_flag, one.multiple)
            for spelling in visible(one):
                meanings[spelling][meaning].append(name)
    assert {key: dict(found) for key, found in meanings.items() if len(found) > 1} == {}


def declared(tree: ast.AST) -> Iterator[str]:
    """The long names of the visible options that a module declares."""
    for call in ast.walk(tree):
        if not isinstance(call, ast.Call) or any(one.arg == "hidden" for one in call.keywords):
            continue
        if re.fullmatch(r"(\w+\.)?(option|Option|Shared|_flag)", ast.unparse(call.func)):
            texts = (one.value for one in call.args if isinstance(one, ast.Constant))
            yield from (text for text in texts if text.startswith("--"))


def test_an_option_is_defined_once() -> None:
    places = defaultdict(list)
    for path, tree in SOURCES.items():
        for spelling in declared(tree):
            places[spelling].append(path.name)
    assert places["--json"] == ["options.py"]
    assert {key: found for key, found in places.items() if len(found) > 1} == {}


def test_durations_times_and_zxids_have_the_shared_types() -> None:
    kinds = {
        options.Duration: r"timeout|wait\b|interval|duration|warmup|within|seconds|SECONDS",
        options.MomentType: r"--(since|until|at|before)\b|--\S*(zxid|time\b)|ZXID",
    }
    wrong = []
    for name, command in COMMANDS.items():
        for one in filter(visible, options_of(command)):
            label = f"{' '.join(visible(one))} {one.metavar}"
            for kind, sign in kinds.items():
                if not one.is_flag and re.search(sign, label) and not isinstance(one.type, kind):
                    wrong.append((name, label))
    assert wrong == []


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("5", 5), ("0.0005", 0.0005), ("5s", 5), ("500ms", 0.5), ("2m", 120), ("inf", 2e6)],
)
def test_a_duration(text, seconds) -> None:
    assert options.DURATION(text) == seconds


@pytest.mark.parametrize("text", ["0", "-1", "-1s", "nan", "", "soon", "5 parsecs"])
def test_what_is_not_a_duration(text) -> None:
    with pytest.raises(click.BadParameter, match=re.escape(options.DURATION.expected)):
        options.DURATION(text)


def test_every_command_with_a_result_has_json() -> None:
    assert {name for name in COMMANDS if "--json" not in spellings(name)} == WITHOUT_JSON


# -- help ------------------------------------------------------------------------------------------


def test_help_fits_80_columns(capsys, monkeypatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    # click keeps a command's first help option, which lacks -h if a test has called it directly.
    for command in (zkd, *EVERYTHING.values()):
        monkeypatch.setattr(command, "_help_option", None, raising=False)
    long = []
    for name in ("", *EVERYTHING):
        assert cli.main([*name.split(), "-h"]) == 0, name
        long += [(name, line) for line in capsys.readouterr().out.splitlines() if len(line) > 80]
    assert long == []


DESCRIPTION_WORDS_MAX = 120
"""Longer descriptions push the options off the screen. The rest belongs in an option's help or in
docs/commands.md."""


def test_a_description_is_short() -> None:
    """The examples, which follow click's mark for text that is not wrapped, do not count."""
    texts = {name: one.help.partition("\b")[0] for name, one in EVERYTHING.items()}
    texts["serve"] = SERVE_USAGE.partition("\n\n")[2].partition("\nOptions:")[0]
    counts = {name: len(text.split()) for name, text in texts.items()}
    assert {name: count for name, count in counts.items() if count > DESCRIPTION_WORDS_MAX} == {}


def test_every_command_is_in_one_section_of_the_help(capsys) -> None:
    grouped = [word for section in GROUPS.values() for word in section]
    assert sorted(grouped) == sorted({name.split()[0] for name in TABLE.keys() - PLUMBING})
    assert cli.main(["--help"]) == 0
    listed = re.findall(r"^  ([a-z][a-z-]*(?: [a-z]+)?)  ", capsys.readouterr().out, re.MULTILINE)
    assert sorted(listed) == sorted(TABLE.keys() - PLUMBING)


@pytest.mark.parametrize("group", sorted(EVERYTHING.keys() - COMMANDS.keys()))
def test_no_summary_is_cut_off(group, capsys) -> None:
    assert cli.main([group, "--help"]) == 0
    shown = "".join(capsys.readouterr().out.split())
    for command in EVERYTHING[group].commands.values():
        assert "".join(re.split(r"\.\s", command.help)[0].split()) in shown


def test_reload_with_a_config_names_the_command_for_operators(capsys) -> None:
    assert cli.main(["reload", "zoo.cfg"]) == 2
    assert_error(capsys.readouterr().err, "usage", "systemctl reload")


def test_a_typing_error_suggests_the_command(workstation, capsys, monkeypatch) -> None:
    monkeypatch.setattr("zkd.ops.client.addresses.is_host", lambda name: False)
    typed = {"ensemble stauts": "ensemble status", "backup lst": "backup list"}
    typed |= {name + name[-1]: name for name in EVERYTHING}
    for text, meant in typed.items():
        assert cli.main(text.split()) == 2, text
        assert f"'{meant}'" in capsys.readouterr().err, text


@pytest.mark.parametrize(
    ("verb", "meant"),
    [
        ("start", "zkd serve"), ("stop", "systemctl stop"), ("restart", "zkd ensemble restart"),
        ("get", "zkd shell get"), ("ls", "zkd shell ls"), ("set", "zkd shell set"),
        ("health", "zkd status"),
        ("watch", "get --follow"), ("revert", "zkd undo PATH"),
        ("member", "zkd ensemble"), ("upgrade", "zkd ensemble upgrade"), ("getAcl", "shell getAcl"),
    ],
)  # fmt: skip
def test_a_verb_of_another_tool_leads_to_the_command_for_it(verb, meant, capsys) -> None:
    assert cli.main([verb, "/a"]) == 2
    said = capsys.readouterr().err
    assert meant in said
    assert not [name for name in TABLE if f"'{name}'" in said], "no similar name is suggested"


def test_the_hints_name_commands_and_options_that_exist() -> None:
    assert HINTS.keys().isdisjoint(TABLE)
    for line in re.findall(r"`zkd ([^`]+)`", " ".join(HINTS.values())):
        typed = shlex.split(line)
        long_options = {word for word in typed if word.startswith("--")} - {"--help"}
        name = " ".join(word for word in typed if word.islower() and word.isalpha())
        if typed[0] == "shell" and typed[1:]:
            assert all(one[1:] in SHELL_COMMANDS[typed[1]].options for one in long_options), line
        else:
            assert name in EVERYTHING, line
            assert not long_options or long_options <= spellings(name), line


def test_a_file_with_a_name_like_a_command_is_no_typing_error(workstation, capsys) -> None:
    (workstation / "lst").write_text(f"dataDir={workstation}/data\nclientPort=1\n")
    assert cli.main(["backup", "lst"]) == 2
    assert "'backup list'" not in capsys.readouterr().err


# -- the files of zkd/cli --------------------------------------------------------------------------

LIBRARY_WORK = {
    "apsw", "cryptography", "fcntl", "shutil", "socket", "sqlite3", "ssl", "subprocess", "tarfile",
    "tempfile", "zmq", "kazoo", "zkd.base.bus",
}  # fmt: skip
"""What only code below the command line may import."""
CHANGES_FILES = {
    "write_text",
    "write_bytes",
    "mkdir",
    "unlink",
    "rename",
    "chmod",
    "chown",
    "rmdir",
}


def imports(tree: ast.AST) -> set[str]:
    found = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            found |= {one.name for one in node.names}
        elif isinstance(node, ast.ImportFrom):
            found |= {f"{node.module}.{one.name}" for one in node.names}
    return found


def parses_or_prints(tree: ast.AST) -> bool:
    """Whether a module uses the command line or the terminal, or has no code. `Arguments` is the
    parser of the shell's commands."""
    user = r"(click|rich|prompt_toolkit|zkd\.cli\.(options|tables|terminal))\b"
    names = {
        ast.unparse(node) for node in ast.walk(tree) if isinstance(node, ast.Name | ast.Attribute)
    }
    return (
        any(re.match(user, name) for name in imports(tree))
        or bool(names & {"print", "sys.argv", "sys.stdout", "sys.stderr"})
        or re.search(r"\bArguments\b", ast.unparse(tree)) is not None
        or not names
    )


def library_work(tree: ast.AST) -> set[str]:
    found = {
        one for one in LIBRARY_WORK for name in imports(tree) if f"{name}.".startswith(f"{one}.")
    }
    called = (node.func for node in ast.walk(tree) if isinstance(node, ast.Call))
    return found | {one.attr for one in called if isinstance(one, ast.Attribute)} & CHANGES_FILES


def test_every_file_parses_arguments_or_prints() -> None:
    assert [str(path) for path, tree in SOURCES.items() if not parses_or_prints(tree)] == []


@pytest.mark.system
def test_no_file_does_the_work_of_the_library() -> None:
    own_files = {"shell_prompt.py": {"mkdir"}}  # the history of typed lines
    found = {path.name: work for path, tree in SOURCES.items() if (work := library_work(tree))}
    assert found == own_files


def test_a_module_of_the_library_is_recognized() -> None:
    tree = ast.parse("import subprocess\ndef clean(path):\n    path.unlink()")
    assert not parses_or_prints(tree)
    assert library_work(tree) == {"subprocess", "unlink"}
