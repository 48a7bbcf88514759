"""What clients choose stays text in the answer to every four-letter word."""

from __future__ import annotations

import re

from tests.harness import wire
from tests.harness.words import complete
from zkd.telemetry.status.four_letter_words import WORDS
from zkd.testing import Server

CONTROLS = "\nforged\t1\r\x1b[2J\x00\x7f\x85\x9b\u2028\u202e"
VALID = "\u2028forged\u202e\u200b"
"""Apache ZooKeeper allows these characters in the name of a znode."""
ORDINARY = "/größe a\\n b"


def test_no_word_has_control_characters_or_forged_lines(zookeeper: Server) -> None:
    with wire.Client(zookeeper.port) as client:
        with wire.Client(zookeeper.port) as refused:
            refused.call(wire.AUTH, wire.auth(CONTROLS, b"x"))
        client.ask(wire.AUTH, wire.auth("digest", f"{CONTROLS}:x".encode()))
        for path in (f"/{VALID}", ORDINARY):
            client.ask(wire.CREATE, wire.create(path, b"", wire.OPEN, wire.EPHEMERAL))
            client.ask(wire.GET_DATA, wire.watched(path, 1))
        for path in (f"/{CONTROLS}", "forged", "\tforged"):
            client.call(wire.EXISTS, wire.watched(path, 1))
            client.call(wire.ADD_WATCH, wire.text(path) + wire.int_(0))
            client.call(wire.SET_WATCHES, wire.set_watches(1 << 40, [[], [path], []]))
        answers = {word: complete(zookeeper.port, word + 8 * "\0") for word in sorted(WORDS)}
    for word, answer in answers.items():
        for line in answer.split("\n"):
            assert line.replace("\t", "", 1).isprintable(), (word, line)
            assert not re.match(r"\t?forged", line), (word, line)
    for word in ("dump", "wchc", "wchp"):
        assert f"{ORDINARY}\n" in answers[word]
        assert "/\\u2028forged\\u202e\\u200b\n" in answers[word]
