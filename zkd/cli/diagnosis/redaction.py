"""Takes secrets out of a configuration, and out of every other text in which they appear. Pure.

A value of the configuration is shown only if zkd knows its key and knows that it is harmless.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any, Final

from zkd.config import keys, properties
from zkd.config.explain import hides
from zkd.config.key import Action
from zkd.config.kinds import TEXT
from zkd.config.reader import is_dynamic

HIDDEN: Final = "***"
SECRET_MIN: Final = 4
"""A shorter secret cannot be recognised in other text."""
WORD_MIN: Final = 6

_COMMANDS: Final = re.compile(r"plugin\..*|history\.ask|backup\.(put|get|list|delete)")
_SECRET_NAME: Final = re.compile(r"credential|header|^user_", re.IGNORECASE)
_NAME: Final = re.compile(r"[\w.\-]+")
_WORD: Final = re.compile(r"[^\s'\"=:@,;&?{}()<>|]+")
_HARMLESS_WORD: Final = re.compile(r"[a-z./_-]+|[0-9.]+")
_AFTER_MARKER: Final = re.compile(
    r"(?:(?:passw|secret|token|key|credential)\w*['\"]?[=: ]+|bearer |basic | -p ?| -u \S+?:)"
    r"['\"]?([^\s'\";&,]+)",
    re.IGNORECASE,
)
_IN_URL: Final = re.compile(r"(?<=://)[^\s/@\"]{1,300}(?=@)")
_QUERY: Final = re.compile(r"(://[^\s?\"]{1,300}\?)[^\s\"]+")
_JAAS_PASSWORD: Final = re.compile(
    r"(?:\buser_[^\s=]+|password)\s*=\s*(?:\"((?:[^\"\\]|\\.)*)\"|'([^']*)'|([^\s;]+))",
    re.IGNORECASE,
)


class Redactor:
    """Learns secrets from a server's files first, and then hides them in any text."""

    def __init__(self) -> None:
        self._secrets: set[str] = set()

    def configuration(self, content: bytes) -> str:
        """A file of properties without comments and secret values, which are learned."""
        text = properties.decode(content)
        self.learn_jaas(text)
        lines = []
        for entry in properties.parse(text)[0]:
            value, *comment = re.split(r"\s+#", entry.value.strip(), maxsplit=1)
            if _is_harmless(entry.key):
                lines.append(f"{entry.key}={value}" + f" # {HIDDEN}" * bool(comment))
                self._learn(*_suspects("".join(comment)))
            elif keys.find(entry.key) or (value and _NAME.fullmatch(entry.key)):
                lines.append(f"{entry.key}={HIDDEN if entry.value else ''}")
                self._learn_value(entry.key, entry.value.strip())
            else:
                lines.append(f"# line {entry.line} has no known key")
                self._learn(entry.key, *_suspects(entry.value))
        return "".join(f"{line}\n" for line in lines)

    def learn_jaas(self, text: str) -> None:
        """Learn the passwords in the lines of a JAAS file."""
        self._learn(*("".join(groups) for groups in _JAAS_PASSWORD.findall(text)))

    def learn_file(self, text: str) -> None:
        """Learn what a file of secrets has: a password, a key, or lines of user and password."""
        for line in map(str.strip, text.splitlines()):
            self._learn(line, *re.split(r"\s*[=:\s]\s*", line, maxsplit=1)[1:])

    def text(self, text: str) -> str:
        """The text with *** for each learned secret, and for logins and queries in URLs."""
        for secret in sorted(self._secrets, key=len, reverse=True):
            text = text.replace(secret, HIDDEN)
        return _QUERY.sub(rf"\1{HIDDEN}", _IN_URL.sub(HIDDEN, text)) if "://" in text else text

    def value(self, value: Any) -> Any:
        """A JSON value with `text` applied to each of its strings, but not to its keys."""
        if isinstance(value, dict):
            return {key: self.value(one) for key, one in value.items()}
        if isinstance(value, list | tuple):
            return list(map(self.value, value))
        return self.text(value) if isinstance(value, str) else value

    def _learn_value(self, name: str, value: str) -> None:
        self._learn(*_suspects(value))
        if (hides(name) or _SECRET_NAME.search(name)) and value not in ("true", "false"):
            self._learn(value, value.strip('";'), value.rpartition(":")[2])
        elif " " in value:  # a command, which an error may quote with its placeholders filled
            self._learn(*(part for part in re.split(r"\{\w+\}", value) if " " in part.strip()))

    def _learn(self, *secrets: str) -> None:
        for secret in secrets:
            if len(secret) >= SECRET_MIN:
                escaped = (json.dumps(secret, ensure_ascii=only)[1:-1] for only in (True, False))
                self._secrets.update((secret, *escaped))


def _is_harmless(name: str) -> bool:
    key = keys.find(name)
    if key is None:
        return is_dynamic(name)
    if key.secret or _COMMANDS.fullmatch(name.removeprefix(keys.PREFIX)):
        return False
    if key.kind is not TEXT:
        return True
    is_free_text = key.action in (Action.IGNORE, Action.REFUSE)  # options of Java and the like
    return not (is_free_text or hides(name) or _SECRET_NAME.search(name))


def _suspects(value: str) -> Iterator[str]:
    """The parts of a command or a URL that may be passwords."""
    yield from _AFTER_MARKER.findall(value)
    yield from (login.rpartition(":")[2] for login in _IN_URL.findall(value) if ":" in login)
    for word in _WORD.findall(value):
        if len(word) >= WORD_MIN and not _HARMLESS_WORD.fullmatch(word):
            yield word
