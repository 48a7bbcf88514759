"""Regular expressions and replacements as `java.util.regex` reads them.

Such patterns decide identities, so a construct is either translated to Python's syntax with the
same meaning, or refused. Without a translation, Python would misread several of them:
`[a-z&&[^x]]`, `[a[b]]`, `\\Z`, `\\v`, and `\\w` or `(?i)` on letters beyond ASCII.

These valid constructs are refused:

- the flags `u`, `U`, `d` and `c`;
- `\\G`, `\\X`, `\\b{g}` and escaped surrogates;
- `\\p{...}` other than the POSIX classes and the categories of letters, marks, numbers,
  punctuation, symbols, separators, `Cc` and `Cf`;
- a lookbehind of varying length, a reference to a later or missing group, a repeat of a repeat, and
  `&&` without two operands.
"""

from __future__ import annotations

import itertools
import re
import sys
import unicodedata
from functools import cache
from typing import Final

_ANY: Final = r"[\s\S]"
_LINE_ENDS: Final = r"\n\r\x85\u2028\u2029"
_NOT_IN_CRLF: Final = r"(?!(?<=\r)\n)"
_END: Final = rf"(?:{_NOT_IN_CRLF}(?=(?:\r\n|[{_LINE_ENDS}])?\Z))"
_LINE_END: Final = rf"(?:{_NOT_IN_CRLF}(?![^{_LINE_ENDS}]))"
_LINE_START: Final = rf"(?:{_NOT_IN_CRLF}(?<![^{_LINE_ENDS}])(?!\Z))"
_OUTSIDE_CLASSES: Final = {
    "A": r"\A", "z": r"\Z", "Z": _END, "b": r"\b", "B": r"(?!\b)",
    "R": rf"\r\n|[\v\f{_LINE_ENDS}]",
}  # fmt: skip
_CONTROLS: Final = {"a": "\a", "e": "\x1b", "f": "\f", "n": "\n", "r": "\r", "t": "\t"}
_SHORTHANDS: Final = {
    "d": r"\d", "s": r"\s", "w": r"\w", "v": rf"\v\f{_LINE_ENDS}",
    "h": r" \t\xa0\u1680\u180e\u2000-\u200a\u202f\u205f\u3000",
}  # fmt: skip
_POSIX: Final = {
    "Lower": "a-z", "Upper": "A-Z", "Alpha": "a-zA-Z", "Digit": "0-9", "Alnum": "a-zA-Z0-9",
    "Punct": r"!-/:-@\[-`{-~", "Graph": "!-~", "Print": " -~", "Blank": r" \t", "Space": r"\s",
    "Cntrl": r"\x00-\x1f\x7f", "XDigit": "0-9a-fA-F", "ASCII": r"\x00-\x7f",
}  # fmt: skip
_CATEGORY: Final = (
    r"(?:Is|gc=|general_category=)?(L[ultmo]?|M[nce]?|N[dlo]?|P[cdseifo]?|S[mcko]?|Z[slp]?|C[cf])"
)
_CASED: Final = ("Lu", "Ll", "Lt")
_QUOTED: Final = re.compile(r"\\Q(.*?)(?:\\E|\Z)|\\.", re.DOTALL)
_REFERENCE: Final = re.compile(r"\\(.)|\$\{(\w*)\}|\$([0-9]+)|.", re.DOTALL)

Replacement = tuple[str | int, ...]
"""Literal texts and the numbers of groups."""


def translate(text: str) -> re.Pattern[str]:
    """Compile a Java pattern. Raises ValueError if it is invalid or cannot be translated."""
    try:
        return re.compile(_Translator(_QUOTED.sub(_unquoted, text)).whole(), re.ASCII)
    except re.error as error:
        raise ValueError(error.msg) from None
    except OverflowError, RecursionError:
        raise ValueError("the pattern is too large") from None


def replacement(pattern: re.Pattern[str], text: str) -> Replacement:
    """Read `$1`, `${name}` and backslashes. Raises ValueError for a group that does not exist."""
    parts: list[str | int] = []
    for found in _REFERENCE.finditer(text):
        escaped, name, digits = found.groups()
        if name is not None:
            if name not in pattern.groupindex:
                raise ValueError(f"there is no group {name}")
            parts.append(pattern.groupindex[name])
        elif digits is not None:
            number, rest = _group_number(digits, pattern.groups)
            if number > pattern.groups:
                raise ValueError(f"there is no group {number}")
            parts += [number, rest]
        else:
            parts.append(escaped or found[0])
    return tuple(parts)


def replace(pattern: re.Pattern[str], into: Replacement, text: str, *, everywhere: bool) -> str:
    """Java's `replaceFirst` or `replaceAll`. Unlike `re.sub`, Java skips a character after an
    empty match."""
    pieces: list[str] = []
    copied = at = 0
    while at <= len(text) and (found := pattern.search(text, at)):
        pieces.append(text[copied : found.start()])
        pieces += (part if isinstance(part, str) else found[part] or "" for part in into)
        copied, at = found.end(), found.end() + (not found[0])
        if not everywhere:
            break
    return "".join(pieces) + text[copied:]


def _group_number(digits: str, groups: int) -> tuple[int, str]:
    """A reference takes one digit, and further digits while such a group exists."""
    length = 1
    while length < len(digits) and int(digits[: length + 1]) <= groups:
        length += 1
    return int(digits[:length]), digits[length:]


def _unquoted(found: re.Match[str]) -> str:
    return found[0] if found[1] is None else "".join(rf"\x{{{ord(one):x}}}" for one in found[1])


def _not(one: str) -> str:
    return f"(?:(?!{one}){_ANY})"


@cache
def _ranges(categories: tuple[str, ...]) -> str:
    """The content of a class with the characters of Unicode categories, such as `L` or `Nd`."""

    def belongs(point: int) -> bool:
        return unicodedata.category(chr(point)).startswith(categories)

    runs = (
        list(run) for wanted, run in itertools.groupby(range(sys.maxunicode), belongs) if wanted
    )
    return "".join(rf"\U{run[0]:08x}-\U{run[-1]:08x}" for run in runs)


class _Translator:
    """Each method consumes one construct and returns it in Python's syntax.

    Java's flags can change anywhere, so they are applied to each atom. A class becomes lookaheads
    before one character, which allows unions and intersections without backtracking.
    """

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._flags: set[str] = set()
        self._groups = 0

    def whole(self) -> str:
        translated = self._alternatives()
        if self._at < len(self._text):
            raise ValueError("a ) has no (")
        return translated

    def _take(self, pattern: str) -> re.Match[str] | None:
        found = re.compile(pattern, re.DOTALL | re.ASCII).match(self._text, self._at)
        if found is not None:
            self._at = found.end()
        return found

    def _next_is(self, pattern: str) -> bool:
        """Whether the next construct begins like this, after any comments of the flag x."""
        if "x" in self._flags:
            self._take(r"(?:\s|#[^\n\r]*)*")
        return self._take(f"(?={pattern})") is not None

    def _cased(self, atom: str) -> str:
        return f"(?i:{atom})" if "i" in self._flags else atom

    def _alternatives(self) -> str:
        pieces = []
        while self._next_is("[^)]"):
            if self._take(r"\|"):
                pieces.append("|")
            elif found := self._take(r"\(\?([a-zA-Z]*)(?:-([a-zA-Z]*))?\)"):
                self._set_flags(found)
            else:
                pieces.append(self._repeated(self._atom()))
        return "".join(pieces)

    def _set_flags(self, found: re.Match[str]) -> None:
        if unknown := set(found[1]) - set("imsx"):
            raise ValueError(f"zkd does not support the flag {min(unknown)}")
        self._flags = (self._flags | set(found[1])) - set(found[2] or "")

    def _repeated(self, atom: str) -> str:
        if not self._next_is("[*+?{]"):
            return atom
        found = self._take(r"([*+?]|\{(?:\d+|\d*,\d*)\})([?+]?)")
        return atom if found is None else atom + found[0]

    def _atom(self) -> str:
        if self._take(r"\("):
            return self._group()
        if self._take(r"\["):
            return self._class()
        if self._take(r"\."):
            return _ANY if "s" in self._flags else f"[^{_LINE_ENDS}]"
        if self._take(r"\^"):
            return _LINE_START if "m" in self._flags else r"(?:\A)"
        if self._take(r"\$"):
            return _LINE_END if "m" in self._flags else _END
        if found := self._take(r"[*+?]|\{\d+(?:,\d*)?\}"):
            raise ValueError(f"{found[0]} has nothing to repeat")
        if found := self._take(r"\\([AzZBR]|b(?!\{g))"):
            return f"(?:{_OUTSIDE_CLASSES[found[1]]})"
        if found := self._take(r"\\k<(\w+)>"):
            return self._cased(f"(?P={found[1]})")
        if found := self._take(r"\\([1-9]\d*)"):
            number, rest = _group_number(found[1], self._groups)
            self._at -= len(rest)
            return self._cased(rf"(?:\{number})")
        return self._named_class() or self._cased(self._character())

    def _group(self) -> str:
        outer = self._flags
        if found := self._take(r"\?([a-zA-Z]*)(?:-([a-zA-Z]*))?:"):
            self._set_flags(found)
            start = "?:"
        elif found := self._take(r"\?(?:<?[=!]|>)"):
            start = found[0]
        else:
            found = self._take(r"\?P?(<\w+>)")
            start = f"?P{found[1]}" if found else ""
            self._groups += 1
        inner = self._alternatives()
        if not self._take(r"\)"):
            raise ValueError("a ( has no )")
        self._flags = outer
        return f"({start}{inner})"

    def _class(self) -> str:
        is_negated = self._take(r"\^") is not None
        operands: list[list[str]] = [[]]
        while not (any(operands) and self._next_is(r"\]") and self._take(r"\]")):
            if not self._next_is("."):
                raise ValueError("a [ has no ]")
            if self._take("&&"):
                if not operands[-1] or self._next_is(r"[&\]]"):
                    raise ValueError("&& needs characters on both sides")
                operands.append([])
            else:
                operands[-1].append(self._member())
        one = "".join(f"(?={'|'.join(members)})" for members in operands) + _ANY
        return _not(one) if is_negated else f"(?:{one})"

    def _member(self) -> str:
        if self._take(r"\["):
            return self._class()
        if named := self._named_class():
            return named
        first = self._character()
        if self._take(r"-(?=[^\[\]])"):
            return self._cased(f"[{first}-{self._character()}]")
        return self._cased(first)

    def _named_class(self) -> str:
        """A class such as `\\d` or `\\p{Lower}`; empty if something else follows."""
        if found := self._take(r"\\([dDsSwWvVhH])"):
            one = f"[{_SHORTHANDS[found[1].lower()]}]"
        elif found := self._take(r"\\([pP])(?:\{([^}]*)\}|(.))"):
            name = found[2] or found[3] or ""
            if name in _POSIX:
                one = self._cased(f"[{_POSIX[name]}]")
            elif category := re.fullmatch(_CATEGORY, name):
                any_case = "i" in self._flags and category[1] in _CASED
                one = f"[{_ranges(_CASED if any_case else (category[1],))}]"
            else:
                raise ValueError(f"zkd does not support {found[0]}; list the characters instead")
        else:
            return ""
        return _not(one) if found[1].isupper() else one

    def _character(self) -> str:
        """One literal character, as an escape that means the same inside and outside a class."""
        if found := self._take(r"\\0([0-3][0-7]{2}|[0-7]{1,2})"):
            point = int(found[1], 8)
        elif found := self._take(r"\\(?:x([0-9a-fA-F]{2})|x\{([0-9a-fA-F]+)\}|u([0-9a-fA-F]{4}))"):
            point = int(found[1] or found[2] or found[3], 16)
            if 0xD800 <= point < 0xE000 or point > sys.maxunicode:
                raise ValueError(f"{found[0]} is not a character; write the character itself")
        elif found := self._take(r"\\c(.)"):
            point = ord(found[1]) ^ 64
        elif found := self._take(r"\\N\{[^}]+\}"):
            return found[0]
        elif found := self._take(r"\\([aefnrt])"):
            point = ord(_CONTROLS[found[1]])
        elif found := self._take(r"\\([^a-zA-Z0-9])|([^\\])"):
            point = ord(found[1] or found[2])
        else:
            raise ValueError(f"zkd does not support {self._text[self._at : self._at + 2]} here")
        return rf"\U{point:08x}"
