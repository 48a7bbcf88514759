"""`printable`: what clients choose is shown on one line, and can be read back."""

import re
import sys

import pytest

from zkd.base.escape import printable

ESCAPE = re.compile(r"\\(?:\\|n|x[0-9a-f]{2}|u[0-9a-f]{4}|U[0-9a-f]{8})")


def read_back(text):
    return ESCAPE.sub(lambda found: found[0].encode().decode("unicode_escape"), text)


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("/app/config-1_x=y,z", "/app/config-1_x=y,z"),
        ("/größe/配置/конфиг/نص/ไทย/नमस्ते/🦊", "/größe/配置/конфиг/نص/ไทย/नमस्ते/🦊"),
        ("a b\u00a0c\u3000d", "a b\u00a0c\u3000d"),
        ("a\nb", "a\\nb"),
        ("a\\nb", "a\\\\nb"),
        ("\\x0a", "\\\\x0a"),
        ("\t\r\x1b[31m\x7f\x9b", "\\x09\\x0d\\x1b[31m\\x7f\\x9b"),
        ("\u202egpj.exe\u200b", "\\u202egpj.exe\\u200b"),
        ("\u2028\u2029", "\\u2028\\u2029"),
        ("\ue000\ud800", "\\ue000\\ud800"),
        ("\U000e0041\U0010fffd", "\\U000e0041\\U0010fffd"),
        ("", ""),
    ],
)
def test_what_moves_the_cursor_or_cannot_be_seen_is_escaped(text, shown):
    assert printable(text) == shown


def test_every_character_can_be_read_back_from_one_line():
    every = "".join(map(chr, range(sys.maxunicode + 1)))
    shown = printable(every)
    assert len(shown.splitlines()) == 1
    assert read_back(shown) == every
