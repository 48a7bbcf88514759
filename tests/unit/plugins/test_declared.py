"""Declared settings: their values, their errors and their secret files."""

from __future__ import annotations

import codecs
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from zkd.config.redaction import CONCEALED
from zkd.plugins.api import Setting, SettingError, read_settings
from zkd.plugins.declared import examine

DECLARED = (
    Setting("url", "The directory's address.", required=True),
    Setting("tls", "Use TLS.", "flag", default="true"),
    Setting("cache.size", "Cached logins.", "int"),
    Setting("timeout", "The time limit.", "duration", default="5s"),
    Setting("groups", "The groups.", "list"),
    Setting("scope", "The search scope.", choices=("one", "sub")),
    Setting("ca", "The trusted certificates.", "file"),
    Setting("bind", "The password.", secret=True),
    Setting("pin", "A number.", "int", secret=True),
)


def read(given: Mapping[str, object]) -> Mapping[str, Any]:
    config = {f"plugin.auth.x.{name}": str(text) for name, text in {"url": "u", **given}.items()}
    return read_settings({"plugin.auth.xy.other": "1", **config}, "auth.x", DECLARED)


def refusal(given: Mapping[str, object]) -> str:
    with pytest.raises(SettingError) as caught:
        read(given)
    return f"{caught.value} | {caught.value.mend}"


def test_unset_settings_have_their_default_or_none() -> None:
    set_ones = {name: value for name, value in read({}).items() if value is not None}
    assert set_ones == {"url": "u", "tls": True, "timeout": 5.0}
    assert len(read({})) == len(DECLARED)


@pytest.mark.parametrize(
    ("name", "text", "value"),
    [
        ("tls", "No", False),
        ("cache.size", "12 ", 12),
        ("timeout", "250ms", 0.25),
        ("timeout", "1.5m", 90.0),
        ("timeout", "1d", 86400.0),
        ("timeout", "0", 0.0),
        ("groups", "a, b c,", ("a", "b c")),
        ("groups", "", ()),
        ("scope", "sub", "sub"),
        ("ca", __file__, Path(__file__)),
        ("ca", "", None),
    ],
)
def test_values(name: str, text: str, value: object) -> None:
    assert read({name: text})[name] == value


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("url", "", "url: the setting is required, but empty | set url: The directory's"),
        ("tls", "ture", "tls: 'ture' is not valid | specify true or false"),
        ("cache.size", "1k", "specify an integer"),
        ("timeout", "5", "specify a duration with a unit"),
        ("timeout", "-5s", "specify a duration with a unit"),
        ("timeout", "5 years", "specify a duration with a unit"),
        ("timeout", "9" * 400 + "s", "specify a duration with a unit"),
        ("scope", "all", "specify one of one, sub"),
        ("ca", "/no/such", "ca: /no/such cannot be read: No such file or directory | specify"),
        ("ca", "/", "/ is not a regular file"),
        ("ca", "a\0b", "specify a path"),
        ("bind", "", "bind: the secret is empty"),
        ("bind.file", "", "bind.file: the path is empty"),
        ("pin", "12x45", "pin: the value is not valid"),
        ("TimeOut", "1s", "TimeOut: unknown setting | did you mean timeout?"),
        ("bindFile", "/x", "did you mean bind.file?"),
        ("zzz", "1", "the plugin's settings are: url, tls,"),
    ],
)
def test_errors(name: str, text: str, message: str) -> None:
    assert message in refusal({name: text})


def test_all_errors_are_found_and_a_misspelt_setting_is_not_also_missing() -> None:
    assert [error.name for error in examine({"ulr": "u", "tls": "1"}, DECLARED)[1]] == [
        "ulr",
        "tls",
    ]
    assert [error.name for error in examine({}, DECLARED)[1]] == ["url"]


@pytest.mark.parametrize(
    "content",
    [
        "pä ss-word".encode(),
        "pä ss-word\n".encode(),
        codecs.BOM_UTF8 + "pä ss-word\r\nsecond\r\n".encode(),
        "pä ss-word\r\n".encode("utf-16"),
    ],
)
def test_secret_from_a_file(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "secret").write_bytes(content)
    values = read({"bind.file": tmp_path / "secret"})
    assert values["bind"] == "pä ss-word"
    assert "ss-word" not in repr(values)
    assert CONCEALED.text(f"{values['bind']} {values['bind'].encode()!r}") == "*** b'***'"


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "contains no secret"),
        (b" \r\nlate", "contains no secret"),
        (b"x" * 70_000, "is larger than 64KB"),
        (b"caf\xe9\n", "is not UTF-8"),
    ],
    ids=["empty", "blank", "huge", "latin"],
)
def test_bad_secret_file(tmp_path: Path, content: bytes, message: str) -> None:
    (tmp_path / "secret").write_bytes(content)
    assert f"bind.file: {tmp_path}/secret {message}" in refusal({"bind.file": tmp_path / "secret"})


def test_a_named_pipe_is_refused_without_waiting(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    assert re.search(r"pipe .*regular file", refusal({"bind.file": tmp_path / "pipe"}))


def test_a_secret_is_given_once_and_is_concealed_even_as_a_plain_word() -> None:
    assert re.search(r"bind.* set too", refusal({"bind": "swordfish", "bind.file": __file__}))
    assert CONCEALED.text("tried swordfish") == "tried ***"


@pytest.mark.parametrize(
    "fields",
    [
        {"name": "a b"},
        {"kind": "float"},
        {"kind": "int", "default": 5},
    ],
)
def test_a_wrong_declaration_fails_at_the_import(fields: dict[str, Any]) -> None:
    with pytest.raises((ValueError, TypeError), match="setting"):
        Setting(**{"name": "a", "help": "", **fields})
