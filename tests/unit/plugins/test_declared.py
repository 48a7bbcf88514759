"""Declared settings: their values, their errors and their secret files."""

from __future__ import annotations

import codecs
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from tests.harness.errors import assert_facts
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


def assert_refused(given: Mapping[str, object], name: str, code: str, *facts: object) -> None:
    with pytest.raises(SettingError) as caught:
        read(given)
    assert (caught.value.name, caught.value.code) == (name, code)
    assert_facts(f"{caught.value.problem} {caught.value.mend}", *facts)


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
        ("url", "", "missing_key url directory's"),
        ("tls", "ture", "invalid_value 'ture' true false"),
        ("cache.size", "1k", "invalid_value '1k' integer"),
        ("timeout", "5", "invalid_value '5' unit"),
        ("timeout", "-5s", "invalid_value '-5s' duration"),
        ("timeout", "5 years", "invalid_value years' duration"),
        ("timeout", "9" * 400 + "s", "invalid_value duration"),
        ("scope", "all", "invalid_value 'all' one, sub"),
        ("ca", "/no/such", "not_found /no/such"),
        ("ca", "/", "invalid_value / file"),
        ("ca", "a\0b", "invalid_value path"),
        ("bind", "", "no_password"),
        ("bind.file", "", "invalid_value file"),
        ("pin", "12x45", "invalid_value"),
        ("TimeOut", "1s", "unknown_key timeout"),
        ("bindFile", "/x", "unknown_key bind.file"),
        ("zzz", "1", "unknown_key url, tls,"),
    ],
)
def test_errors(name: str, text: str, message: str) -> None:
    assert_refused({name: text}, name, *message.split())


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
        (b"", "no_password"),
        (b" \r\nlate", "no_password"),
        (b"x" * 70_000, "too_large 64KB"),
        (b"caf\xe9\n", "invalid_value UTF-8"),
    ],
    ids=["empty", "blank", "huge", "latin"],
)
def test_bad_secret_file(tmp_path: Path, content: bytes, message: str) -> None:
    (tmp_path / "secret").write_bytes(content)
    path = tmp_path / "secret"
    assert_refused({"bind.file": path}, "bind.file", *message.split(), path)


def test_a_named_pipe_is_refused_without_waiting(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    assert_refused({"bind.file": tmp_path / "pipe"}, "bind.file", "invalid_value", "pipe")


def test_a_secret_is_given_once_and_is_concealed_even_as_a_plain_word() -> None:
    assert_refused({"bind": "swordfish", "bind.file": __file__}, "bind.file", "conflicting_keys")
    assert CONCEALED.text("tried swordfish") == "tried ***"


@pytest.mark.parametrize(
    "fields",
    [
        {"name": "a port"},
        {"kind": "float"},
        {"kind": "int", "default": 5},
    ],
)
def test_a_wrong_declaration_fails_at_the_import(fields: dict[str, Any]) -> None:
    with pytest.raises((ValueError, TypeError), match="port"):
        Setting(**{"name": "port", "help": "", **fields})
