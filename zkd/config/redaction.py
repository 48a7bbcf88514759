"""The rule that keeps secrets out of every output. Pure.

`shown` is for the value of a key: a value is shown only if zkd knows that the key is harmless.
`hide` is for free text, such as an error. A `Redactor` also finds the secrets of one configuration
in free text.
"""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from zkd.config import keys, properties
from zkd.config.key import KeyAction
from zkd.config.kinds import TEXT
from zkd.config.reader import is_dynamic

HIDDEN: Final = "***"
SECRET_MIN: Final = 4
"""A shorter secret cannot be recognised in other text."""
WORD_MIN: Final = 6
LONG_WORD: Final = 12
"""A word of this length does not appear in a message by chance."""

SECRET_NAME: Final = re.compile(r"passw|secret|credential|token$|private_key", re.IGNORECASE)
"""Names of keys and of log fields whose whole value is a secret."""
_SECRET_SETTING: Final = re.compile(r"passphrase|(pw|pwd|pass|key|headers?)$", re.IGNORECASE)
"""Further such names among the settings of plugins (docs/plugins.md)."""
_HARMLESS_SETTING: Final = re.compile(
    r"plugin\.(metrics\.(otlp|statsd)|traces\.otlp|audit\.(log|json|syslog)|observer\.change_stream)"
    r"\.[\w.]+"
)
"""The settings of shipped plugins. Those of other plugins can have a secret under any name."""
_FREE_TEXT: Final = re.compile(r"backup\.(put|get|list|delete)|\w*JVMFLAGS")
_COMMAND_OPTIONS: Final = ("--put", "--get", "--list", "--delete", "--run")
_NAME: Final = re.compile(r"[\w.\-]+")
_WORD: Final = re.compile(r"[^\s'\"=:@,;&?{}()<>|]+")
_HARMLESS_WORD: Final = re.compile(r"[a-z./_-]+|[0-9.]+")
_RANDOM_WORD: Final = re.compile(r"(?=.*\d)((?=.*[a-z])(?=.*[A-Z])[^./]+|[^./_-]{16,})")
_PLAIN_WORD: Final = re.compile(r"[a-z]+|[0-9]+")
_AFTER_MARKER: Final = re.compile(
    r"(?:(?:pass|pwd|secret|token|key|credential)\w{0,30}['\"]?[=: ]+(?:-p ?)?|bearer |basic "
    r"| -p ?| (?:-u|--user) [^\s:]+:)(?:'([^']+)'|\"([^\"]+)\"|([^\s'\";&,]+))",
    re.IGNORECASE,
)
_IN_URL: Final = re.compile(
    r'(?<=://)(?:([^\s/"]+|[^\s/:@"]+:[^\s",]+)(?=@)|[^\s/:@"]+:[^\s",]*(?=://))'
)
"""The group is the login. A match without the group skips text that has no @, so that no text is
searched once for each :// in it."""
_QUERY: Final = re.compile(r'(://[^\s?"]+\??)([^\s"]*)')
"""The second group is the query. A URL without a query matches too, for the same reason."""
_DIGEST: Final = re.compile(r"(\bdigest:[^:,]+:)[^\s,]+", re.IGNORECASE)
_IDENTITIES: Final = re.compile(r"role\.\w+|acl\.default\..+\.acl|tenant\..+\.identities")
_OF_PLUGIN: Final = re.compile(
    r"((?:^|,)\s*(?!(?:world|auth|digest|ip|sasl|x509|ldap|oidc):)[\w.-]+:)[^,]+", re.IGNORECASE
)
"""An entry whose ID may be a secret, because only its plugin knows the scheme."""
_COMMENT: Final = re.compile(r"\s#")
_SECRET_IN_COMMENT: Final = re.compile(
    r"((?:passw|passphrase|secret|token|credential|\buser_)\w*)(\s*[=:]|\s).*", re.IGNORECASE
)
_JAAS_PASSWORD: Final = re.compile(
    r"(?:\buser_[^\s=]+|password)\s*=\s*(?:\"((?:[^\"\\]|\\.)*)\"|'([^']*)'|([^\s;]+))",
    re.IGNORECASE,
)
_LEARNING: Final = threading.Lock()
"""Plugins read their secrets in several threads."""


def is_secret(name: str) -> bool:
    """Whether the whole value of a key is a secret."""
    key = keys.find(name)
    if key is not None and (key.secret or not key.is_pattern):
        return key.secret
    is_setting = name.removeprefix(keys.PREFIX).startswith("plugin.")
    return bool(SECRET_NAME.search(name) or (is_setting and _SECRET_SETTING.search(name)))


def is_harmless(name: str) -> bool:
    """Whether the value of a key has no secret, except in a URL or in a comment at its end."""
    key, bare = keys.find(name), name.removeprefix(keys.PREFIX)
    if key is None:
        return is_dynamic(name)
    if bare.startswith(("tenant.", "region.", "acl.default.")):  # their names can be any word
        return True
    if is_secret(name) or _FREE_TEXT.fullmatch(bare):
        return False
    if bare.startswith("plugin."):
        return _HARMLESS_SETTING.fullmatch(bare) is not None
    is_for_java = key.action in (KeyAction.IGNORE, KeyAction.REFUSE)
    return not (is_for_java and key.is_pattern and key.kind is TEXT)


def shown(name: str, value: str) -> str:
    """The value of a key as every output may show it."""
    if _IDENTITIES.fullmatch(name.removeprefix(keys.PREFIX)):
        value = _OF_PLUGIN.sub(rf"\1{HIDDEN}", value)
    if is_harmless(name):
        return shown_harmless(value)
    is_switch = value.lower() in ("true", "false") and not is_secret(name)
    return value if is_switch or not value else HIDDEN


def shown_harmless(value: str) -> str:
    """A value that is no secret, without the secrets that a URL or a comment in it may have."""
    value, *comment = _COMMENT.split(value, maxsplit=1)
    return hide(_DIGEST.sub(rf"\1{HIDDEN}", value)) + f" # {HIDDEN}" * bool(comment)


def hide(text: str) -> str:
    """Free text without the logins and queries of its URLs."""
    if "://" not in text:
        return text
    text = _IN_URL.sub(lambda found: HIDDEN if found[1] else found[0], text)
    return _QUERY.sub(lambda found: found[1] + HIDDEN * bool(found[2]), text)


def shown_file(text: str, *, comments: bool = True) -> str:
    """A configuration file without secrets. Lines that have no secret are unchanged."""
    lines = []
    for piece in properties.pieces(text):
        content = piece.lstrip("#! \t\f")
        start = piece[: len(piece) - len(content)]
        if content.strip() and not start.strip():
            lines.append(_shown_property(piece))
        elif comments:
            lines.append(start + _shown_comment(content))
    return "".join(lines)


def _shown_property(text: str) -> str:
    entries, _ = properties.parse(text)
    name, value = (entries[0].key, entries[0].value.strip()) if entries else ("", "")
    if not (keys.find(name) or is_dynamic(name) or (value and _NAME.fullmatch(name))):
        return "# a line without a known key\n"
    return text if shown(name, value) == value else f"{name}={shown(name, value)}\n"


def _shown_comment(text: str) -> str:
    """A comment can be a disabled property, or a note such as "the old password was ..."."""
    entries, _ = properties.parse(text)
    if entries and (keys.find(entries[0].key) or is_dynamic(entries[0].key)):
        return _shown_property(text)
    text = _SECRET_IN_COMMENT.sub(
        lambda found: f"{found[1]}{found[2].strip() or ' '}{HIDDEN}", text
    )
    return Redactor({"": text}).text(text)


def shown_arguments(arguments: Sequence[str]) -> list[str]:
    """The arguments of a command without logins, shell commands and secret settings."""
    found = []
    for before, argument in zip(["", *arguments], arguments, strict=False):
        option, equals, value = argument.partition("=")
        if option.startswith("--") and equals:
            found.append(f"{option}={_shown_argument(option, value)}")
        else:
            found.append(_shown_argument(before, argument))
    return found


def _shown_argument(option: str, value: str) -> str:
    if option == "--set":
        name, equals, text = value.partition("=")
        return f"{name}={shown(name, text)}" if equals else HIDDEN
    if option in ("-a", "--auth") or option.endswith("-auth"):
        return f"{value.partition(':')[0]}:{HIDDEN}" if ":" in value else HIDDEN
    return HIDDEN if option in _COMMAND_OPTIONS and not value.startswith("-") else hide(value)


class Redactor:
    """Learns secrets from a server's settings and files, and then hides them in free text.

    By default a secret that is a short plain word is not searched for: the gaps in messages would
    reveal it. `thorough` is for files that leave the site. It hides such words too, and every word
    of a command that could be a password.
    """

    def __init__(
        self, settings: Mapping[str, str] | None = None, *, thorough: bool = False
    ) -> None:
        self._thorough = thorough
        self._secrets: list[str] = []
        """The longest first, because one secret can contain another."""
        self.learn_settings((settings or {}).items())

    def learn_settings(self, settings: Iterable[tuple[str, str]]) -> None:
        """Learn the secrets in pairs of key and value."""
        for name, value in settings:
            if is_harmless(name) or _names_file(name, value):
                comment = "".join(_COMMENT.split(value, maxsplit=1)[1:])
                self._learn(*_in_urls(value), *self._suspects(comment))
                continue
            self._learn(*self._suspects(value))
            if is_secret(name) and value not in ("true", "false"):
                self._learn(value, value.strip('";'), value.rpartition(":")[2])
            elif self._thorough and " " in value:  # a command, quoted with its placeholders filled
                self._learn(*(part for part in re.split(r"\{\w+\}", value) if " " in part.strip()))

    def configuration(self, content: bytes) -> str:
        """A configuration file without comments and secrets. Its secrets are learned."""
        text = properties.decode(content)
        self.learn_jaas(text)
        entries, _ = properties.parse(text)
        self.learn_settings((one.key, one.value.strip()) for one in entries)
        self._learn(*(one.key for one in entries if is_stray(one.key, one.value)))
        return shown_file(text, comments=False)

    def learn_jaas(self, text: str) -> None:
        """Learn the passwords in the lines of a JAAS file."""
        self._learn(*("".join(groups) for groups in _JAAS_PASSWORD.findall(text)))

    def learn_file(self, text: str) -> None:
        """Learn what a file of secrets has: a password, a key, or lines of user and password."""
        for line in map(str.strip, text.splitlines()):
            self._learn(line, *re.split(r"\s*[=:\s]\s*", line, maxsplit=1)[1:])

    def learn_declared(self, *secrets: str) -> None:
        """Learn values that a plugin has declared secret, even if they are plain words."""
        for secret in secrets:
            as_bytes = repr(secret.encode(errors="replace"))[2:-1]
            self._learn(secret, repr(secret)[1:-1], as_bytes, plain=True)

    def text(self, text: str) -> str:
        """The text with *** for each learned secret, and for logins and queries in URLs."""
        for secret in self._secrets:
            text = text.replace(secret, HIDDEN)
        return hide(text)

    def value(self, value: Any) -> Any:
        """A JSON value with `text` applied to each of its strings, but not to its keys."""
        if isinstance(value, dict):
            return {key: self.value(one) for key, one in value.items()}
        if isinstance(value, list | tuple):
            return list(map(self.value, value))
        return self.text(value) if isinstance(value, str) else value

    def _suspects(self, value: str) -> Iterator[str]:
        """The parts of a command or a URL that may be passwords."""
        for groups in _AFTER_MARKER.findall(value):
            if self._thorough or not "".join(groups).startswith(("/", "$", "~", "-")):
                yield "".join(groups)
        yield from _in_urls(value)
        for word in _WORD.findall(value):
            unusual = self._thorough and not _HARMLESS_WORD.fullmatch(word)
            if len(word) >= WORD_MIN and (unusual or _RANDOM_WORD.fullmatch(word)):
                yield word

    def _learn(self, *secrets: str, plain: bool = False) -> None:
        found: set[str] = set()
        for secret in secrets:
            is_plain = len(secret) < LONG_WORD and _PLAIN_WORD.fullmatch(secret)
            if len(secret) >= SECRET_MIN and (plain or self._thorough or not is_plain):
                escaped = (json.dumps(secret, ensure_ascii=only)[1:-1] for only in (True, False))
                found.update((secret, *escaped))
        with _LEARNING:
            self._secrets = sorted(found.union(self._secrets), key=len, reverse=True)


def is_stray(name: str, value: str) -> bool:
    """Whether a line is no property, and so can be a password that has slipped to its own line."""
    is_property = value.strip() and _NAME.fullmatch(name)
    return not (is_property or keys.find(name) or is_dynamic(name) or keys.nearest(name))


def _names_file(name: str, value: str) -> bool:
    """Whether a setting is the path of a plugin's secret file. Errors must be able to name it."""
    return name.endswith(".file") and value.startswith("/") and not re.search(r"[\s@?]", value)


def _in_urls(value: str) -> Iterator[str]:
    yield from (login.partition(":")[2] for login in _IN_URL.findall(value) if login)
    yield from (query for _, query in _QUERY.findall(value) if query)


CONCEALED: Final = Redactor()
"""The secrets that this process knows and hides in its log and in the errors of plugins."""
