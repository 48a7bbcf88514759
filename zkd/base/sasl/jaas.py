"""A parser for the JAAS file that `java.security.auth.login.config` specifies.

    Server {
        org.apache.zookeeper.server.auth.DigestLoginModule required
        user_alice="her password";
    };

A file that Java's sun.security.provider.ConfigFile accepts means the same here: words, quoted
strings with backslashes, comments, and `${property}` in values. Unlike Java, zkd also takes numbers
and most punctuation without quotes.

Only `DigestLoginModule` and `Krb5LoginModule` have a meaning; see zkd/base/sasl/logins.py.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.sasl import java_properties
from zkd.base.system import textfiles

DIGEST: Final = "org.apache.zookeeper.server.auth.DigestLoginModule"
KERBEROS: Final = "com.sun.security.auth.module.Krb5LoginModule"

_TOKEN: Final = re.compile(
    r"""(?P<blank>[\s\x00-\x20]+|//[^\n]*|/\*.*?(?:\*/|\Z))
    |(?P<slash>/[^\n]*)
    |"(?P<quoted>(?:[^"\\\n]|\\.)*)(?P<closed>"?)
    |(?P<mark>[{};=])
    |(?P<word>[^\s\x00-\x20{};="/]+)""",
    re.DOTALL | re.VERBOSE,
)
"""Any text matches. As in Java, a single slash starts a comment, and a line's end ends a quote."""
_JAVA_WORD: Final = re.compile(r"(?:[^\W\d]|[$*-])[\w$*.-]*")
_ESCAPE: Final = re.compile(r"\\(?:([0-3][0-7]{2}|[0-7]{1,2})|(.))", re.DOTALL)
_ESCAPES: Final = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_FLAGS: Final = frozenset(("required", "requisite", "sufficient", "optional"))


@dataclass(frozen=True, slots=True)
class Module:
    """One module of a login context: its Java class and its options."""

    name: str
    options: Mapping[str, str]


def read(path: Path, settings: Mapping[str, str] | None = None) -> dict[str, tuple[Module, ...]]:
    """Return the login contexts of a file by name. `settings` supply the properties. Raises
    OperatorError."""
    return parse(textfiles.read(path, "the JAAS file"), str(path), settings)


def parse(
    text: str, where: str, settings: Mapping[str, str] | None = None
) -> dict[str, tuple[Module, ...]]:
    """Return the login contexts of a text by name. Raises OperatorError with the file `where` and
    the line of the error."""
    return _Parser(text, where, settings or {}).contexts()


def _unescaped(found: re.Match[str]) -> str:
    return chr(int(found[1], 8)) if found[1] else _ESCAPES.get(found[2], found[2])


class _Parser:
    def __init__(self, text: str, where: str, settings: Mapping[str, str]) -> None:
        self._where = where
        self._settings = settings
        self._tokens = self._scan(text)
        self._line = 1
        self._cut_line = 0
        """The number of a line in the present module that a slash or an open quote has cut short; 0
        if there is none."""
        self._kind = self._text = ""
        self._next()

    def _scan(self, text: str) -> Iterator[tuple[str, str, int]]:
        line = 1
        for found in _TOKEN.finditer(text):
            if found["slash"] or found["closed"] == "":
                self._cut_line = line
            if found["quoted"] is not None:
                yield "quoted", _ESCAPE.sub(_unescaped, found["quoted"]), line
            elif found["word"] or found["mark"]:
                if found[0].startswith("#") and self._text != "=":
                    self._line = line
                    raise self._wrong("a comment starts with //, not with #")
                is_cut = re.match("/(?![/*])", text[found.end() : found.end() + 2])
                if is_cut and found["word"] and not _JAVA_WORD.fullmatch(found["word"]):
                    self._cut_line = line  # Java refuses the word, so it cuts no password short
                    raise self._wrong("")
                yield "word" if found["word"] else "mark", found[0], line
                if found[0] == ";":
                    self._cut_line = 0
            line += found[0].count("\n")
        yield "end", "the end of the file", line

    def _next(self) -> str:
        """Advance to the next token, and return the text of the previous token."""
        before = self._text
        self._kind, self._text, self._line = next(self._tokens)
        return before

    def _wrong(self, what: str) -> OperatorError:
        if self._cut_line:
            what = "quote paths and other values that contain a slash, and close every quote"
        return OperatorError(
            f"the JAAS file cannot be read: {what}",
            f"{self._where}:{self._cut_line or self._line}",
            'the syntax is: Server { CLASS required name="value"; };',
            code="invalid_syntax",
        )

    def _found(self) -> str:
        """The present token for a message. Words are not quoted: one can be part of a password."""
        kinds = {"word": "a word", "quoted": "a quoted string", "end": self._text}
        return kinds.get(self._kind, repr(self._text))

    def _take(self, mark: str) -> None:
        if (self._kind, self._text) != ("mark", mark):
            raise self._wrong(f"expected {mark!r}, not {self._found()}")
        self._next()

    def _name(self, what: str) -> str:
        if self._kind not in ("word", "quoted"):
            raise self._wrong(f"expected {what}, not {self._found()}")
        return self._next()

    def contexts(self) -> dict[str, tuple[Module, ...]]:
        found: dict[str, tuple[Module, ...]] = {}
        while self._kind != "end":
            is_word = self._kind == "word"
            name = self._name("the name of a login context")
            if is_word and name[0] == name[-1] == "'":  # only here does Java take single quotes
                name = name[1:-1]
            if name in found:
                raise self._wrong(f"{name} appears twice")
            self._take("{")
            modules = []
            while (self._kind, self._text) != ("mark", "}"):
                modules.append(self._module())
            self._take("}")
            self._take(";")
            found[name] = tuple(modules)
        return found

    def _module(self) -> Module:
        name = self._name("the class of a module")
        if self._text.lower() not in _FLAGS:
            raise self._wrong(f"expected required, not {self._found()}")
        self._next()
        options: dict[str, str] = {}
        while (self._kind, self._text) != ("mark", ";"):
            option = self._name("an option or ';'")
            self._take("=")
            line = self._line
            options[option] = self._expanded(option, self._name(f"a value for {option}"), line)
        self._take(";")
        return Module(name, options)

    def _expanded(self, option: str, value: str, line: int) -> str:
        try:
            expanded = java_properties.expand(value, self._settings)
        except KeyError as error:
            is_password = option == "password" or option.startswith("user_")
            name = "NAME" if is_password else error.args[0]  # it may be a part of the password
            what = f"the Java property in the value of {option} is not set"
            mend = f"for ${{{name}}}, add the line {name}=VALUE to zoo.cfg and restart"
        else:
            if expanded or not value:
                return expanded
            what, mend = f"the Java property in the value of {option} is empty", "give it a value"
        raise OperatorError(
            f"the JAAS file cannot be read: {what}",
            f"{self._where}:{line}",
            mend,
            code="missing_key",
        )
