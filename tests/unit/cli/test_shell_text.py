"""The shell's command lines, options and dumps, as zkCli has them."""

from __future__ import annotations

from pathlib import Path

import pytest

from zkd.cli.shell_commands import _members
from zkd.cli.shell_text import Arguments, ShellError, hex_dump, split


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("get /a", ["get", "/a"]),
        ("  set   /a  'two words' ", ["set", "/a", "two words"]),
        ('create /a "it\'s" acl', ["create", "/a", "it's", "acl"]),
        ("create /a ''", ["create", "/a", ""]),
        ("set /a x'y z'", ["set", "/a", "x'y", "z'"]),
        ("", []),
    ],
)
def test_a_line_is_split_as_zkcli_splits_it(line: str, words: list[str]) -> None:
    assert split(line) == words


OPTIONS = {"s": False, "w": False, "R": False, "v": True, "file": True}


@pytest.mark.parametrize(
    ("given", "options", "words"),
    [
        (["/a", "-s"], {"s": ""}, ["/a"]),
        (["-sw", "/a"], {"s": "", "w": ""}, ["/a"]),
        (["-v", "3", "/a"], {"v": "3"}, ["/a"]),
        (["-v3", "/a"], {"v": "3"}, ["/a"]),
        (["-v=3", "/a"], {"v": "3"}, ["/a"]),
        (["-v", "-1"], {"v": "-1"}, []),
        (["-file", "x"], {"file": "x"}, []),
        (["/a", "-1"], {}, ["/a", "-1"]),
        (["--", "-s"], {}, ["-s"]),
        (["-"], {}, ["-"]),
    ],
)
def test_options_may_stand_anywhere(
    given: list[str], options: dict[str, str], words: list[str]
) -> None:
    arguments = Arguments(given, OPTIONS)
    assert (arguments.options, arguments.words) == (options, words)


@pytest.mark.parametrize(
    ("given", "message"),
    [
        (["-x"], "Unrecognized option: -x"),
        (["-sx"], "Unrecognized option: -sx"),
        (["-s=1"], "Unrecognized option: -s"),
        (["-v"], "Missing argument for option: v"),
    ],
)
def test_wrong_options_are_refused(given: list[str], message: str) -> None:
    with pytest.raises(ShellError, match=f"^{message}$"):
        Arguments(given, OPTIONS)


def test_an_option_that_must_be_a_number() -> None:
    arguments = Arguments(["-v", "x"], OPTIONS)
    with pytest.raises(ShellError, match="-v argument must be an int value"):
        arguments.number("v", -1, "-v argument must be an int value")
    assert Arguments([], OPTIONS).number("v", -1, "") == -1


def test_hex_dump() -> None:
    assert hex_dump(b"zkd\n" + bytes(range(0x61, 0x6E))).splitlines() == [
        "         +-------------------------------------------------+",
        "         |  0  1  2  3  4  5  6  7  8  9  a  b  c  d  e  f |",
        "+--------+-------------------------------------------------+----------------+",
        "|00000000| 7a 6b 64 0a 61 62 63 64 65 66 67 68 69 6a 6b 6c |zkd.abcdefghijkl|",
        "|00000010| 6d                                              |m               |",
        "+--------+-------------------------------------------------+----------------+",
    ]
    assert hex_dump(b"") == ""


# -- `reconfig -file` reads Java properties, as Apache ZooKeeper's shell does ----------------------


def test_a_file_may_have_commas_in_comments_continued_lines_and_latin_1(tmp_path: Path) -> None:
    path = tmp_path / "members"
    path.write_bytes(b"# Z\xfcrich, Bern\nserver.1 = a:1:2\\\n  ;3\nversion=5\n")
    assert _members(str(path)) == "server.1=a:1:2:participant;0.0.0.0:3\nversion=5"


def test_an_empty_file_is_a_list_without_servers_and_not_an_empty_change(tmp_path: Path) -> None:
    (tmp_path / "members").touch()
    assert _members(str(tmp_path / "members")) == "version=0"


def test_a_wrong_line_is_named_with_its_file(tmp_path: Path) -> None:
    (tmp_path / "members").write_text("clientPort=2181\n")
    with pytest.raises(ShellError, match=r"members: .*'clientPort'"):
        _members(str(tmp_path / "members"))
