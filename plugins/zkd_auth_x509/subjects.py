"""Parsing and formatting of distinguished names, compatible with Java's X500Principal. No I/O.

All servers of a mixed ensemble must accept the same ACLs and give a client the same ID, so this
module follows Java's rules, including their quirks (javax.security.auth.x500,
sun.security.x509.AVA). The tests contain the results of Java 17.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

WRITTEN: Final = {
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "0.9.2342.19200300.100.1.1": "UID",
    "0.9.2342.19200300.100.1.25": "DC",
}
"""The keywords of RFC 2253. Other attribute types are written as an OID with a hex value."""
READ: Final = frozenset(
    """CN C L ST S STREET O OU UID DC T IP DNQ DNQUALIFIER SURNAME GIVENNAME INITIALS GENERATION
    EMAIL EMAILADDRESS SERIALNUMBER""".split()  # noqa: SIM905
)
TEXTS: Final = frozenset({0x0C, 0x13, 0x14, 0x16, 0x1B, 0x1E})
"""The DER tags whose values are shown as text. Java decodes all of them as UTF-8."""
_SPECIAL: Final = re.compile(r'[,=+<>#;"\\]')
_BLANK_ENDS: Final = re.compile(r"^[ \r]+|(?<![ \r])[ \r]+\Z")
NUL, ESCAPED_NUL = "\0", "\\00"
_ESCAPE: Final = r'\\(?:[0-9A-Fa-f]{2}|[,=\n+<>#;" \\])'
_PART: Final = re.compile(
    rf"""(?P<type>[^=,;+"\\]*+)=[ \n]*+
    (?: \#(?P<hex>[0-9A-Fa-f]++)\s*+
      | "(?:[^"\\]++|{_ESCAPE})*+"\s*+
      | (?!["\#])(?:[^,+<>;"\\]++|{_ESCAPE})*+ )
    (?P<end>[,;+]|$)""",
    re.VERBOSE,
)
"""One part of a name. The pattern never backtracks, so an untrusted ID takes linear time."""


def rfc2253(name: bytes) -> str:
    """Format a DER-encoded Name like `X500Principal.getName()`, with the last part first."""
    parts = []
    for _, names, _ in _elements(name):
        for _, part, _ in _elements(names):
            parts.append("+".join(_attribute(pair) for _, pair, _ in _elements(part)))
    return ",".join(reversed(parts))


def _attribute(pair: bytes) -> str:
    (_, type_, _), (tag, content, whole) = _elements(pair)
    number = _number(type_)
    keyword = WRITTEN.get(number)
    if keyword is None or tag not in TEXTS:
        return f"{keyword or number}=#{whole.hex()}"
    text = _SPECIAL.sub(r"\\\g<0>", content.decode("utf-8", "replace"))
    return f"{keyword}={_BLANK_ENDS.sub(_escaped, text.replace(NUL, ESCAPED_NUL))}"


def _escaped(blank: re.Match[str]) -> str:
    return "".join(f"\\{character}" for character in blank[0])


def _elements(der: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield the tag, content and raw bytes of consecutive DER elements. Raises ValueError."""
    at = 0
    while at < len(der):
        if at + 2 > len(der):
            raise ValueError("truncated DER data")
        size, start = der[at + 1], at + 2
        if size & 0x80:
            count = size & 0x7F
            size, start = int.from_bytes(der[start : start + count]), start + count
        end = start + size
        if end > len(der):
            raise ValueError("truncated DER data")
        yield der[at], der[start:end], der[at:end]
        at = end


def _number(type_: bytes) -> str:
    """Format an object identifier in dotted decimal notation."""
    numbers, value = [], 0
    for byte in type_:
        value = value << 7 | byte & 0x7F
        if not byte & 0x80:
            numbers.append(value)
            value = 0
    first = min(numbers[0] // 40, 2)
    return ".".join(map(str, (first, numbers[0] - 40 * first, *numbers[1:])))


def is_name(text: str) -> bool:
    """Return whether `new X500Principal(text)` accepts the text."""
    at = 0
    while text:
        part = _PART.match(text, at)
        if part is None or not _is_type(part["type"].strip().upper()):
            return False
        if part["hex"] is not None and not _is_element(part["hex"]):
            return False
        if not part["end"]:
            return True
        at = part.end()
    return True


def _is_type(name: str) -> bool:
    numbers = name.removeprefix("OID.").split(".")
    if name in READ or len(numbers) < 2 or not all(n.isascii() and n.isdigit() for n in numbers):
        return name in READ
    first, second = int(numbers[0]), int(numbers[1])
    return first <= 2 and (first == 2 or second < 40)


def _is_element(text: str) -> bool:
    try:
        return len(list(_elements(bytes.fromhex(text)))) == 1
    except ValueError:
        return False
