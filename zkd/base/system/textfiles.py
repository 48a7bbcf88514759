"""The reader of files that people write: configurations, users, passwords, certificates.

Editors and shells on Windows add a byte order mark, end lines with CRLF, or save as UTF-16. Such a
file is read like its equivalent in plain UTF-8. `detect_encoding` tells UTF-8, UTF-16 and UTF-32
apart by the first four bytes. Statistical detectors misread short files.
"""

from __future__ import annotations

import codecs
import itertools
import re
from collections.abc import Iterable, Iterator
from json import detect_encoding
from pathlib import Path
from typing import Final

from zkd.base.errors import OperatorError, system_code
from zkd.base.system import rights

_LINE_END: Final = re.compile(r"\r\n?")


def decode(data: bytes) -> str:
    """The text of a file, with its own line ends. This function never fails: it reads invalid
    bytes as ISO-8859-1, which is the encoding of Java's properties files."""
    try:
        return data.decode(detect_encoding(data))
    except UnicodeDecodeError:
        return data.removeprefix(codecs.BOM_UTF8).decode("iso-8859-1")


def text_of(data: bytes, what: str, where: str) -> str:
    """The text of a file, with LF at the end of lines. `what` and `where` name it in errors.

    Raises OperatorError unless the encoding is certain, because a guess would change a password.
    """
    encoding = _certain_encoding(data, what, where)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        before = error.object[: error.start].decode(error.encoding, "replace")
        line = _LINE_END.sub("\n", before).count("\n") + 1
        raise _invalid(f"{what} is not {_name(encoding)}", f"{where}:{line}") from None
    if "\0" in text:
        raise _invalid(f"{what} is not text: it contains a zero byte", where)
    return _LINE_END.sub("\n", text)


def read(path: Path, what: str = "the file", mend: str = "") -> str:
    """The text of a file, with LF at the end of lines. Raises OperatorError.

    `what` names the file in errors. `mend` is the advice for a file that cannot be opened.
    """
    try:
        data = path.read_bytes()
    except OSError as error:
        mend = rights.how_to_read(path, error, mend)
        raise OperatorError(
            f"{what} cannot be read: {error.strerror}", str(path), mend, code=system_code(error)
        ) from None
    return text_of(data, what, str(path))


def first_line(path: Path, what: str = "the file", mend: str = "") -> str:
    """The first line of a file without its end; blanks are kept. Raises OperatorError."""
    return read(path, what, mend).partition("\n")[0]


def password(path: Path) -> str:
    """The password in the first line of a file. Raises OperatorError, also if it is empty."""
    found = first_line(path, "the password file")
    if not found:
        what = "the password file contains no password"
        raise OperatorError(
            what, str(path), "write the password on the first line", code="no_password"
        )
    return found


def pem(data: bytes) -> bytes:
    """PEM text in the form that OpenSSL reads. Other data, such as PKCS#12, is returned as it is.

    A file that was concatenated from several files can have a byte order mark in the middle.
    """
    text = decode(data)
    if "-----BEGIN " not in text:
        return data
    return _LINE_END.sub("\n", text.replace("\ufeff", "")).encode()


def lines(file: Iterable[bytes], where: str) -> Iterator[bytes]:
    """The lines of a large file in UTF-8, without their ends. Lines in UTF-8 are not validated.

    Raises OperatorError for invalid UTF-16.
    """
    pieces = iter(file)
    start = b""
    while len(start) < len(codecs.BOM_UTF32) and (piece := next(pieces, b"")):
        start += piece
    encoding = _certain_encoding(start, "the file", where)
    if encoding.startswith("utf-8"):
        pieces = itertools.chain([start.removeprefix(codecs.BOM_UTF8)], pieces)
    else:
        pieces = map(str.encode, codecs.iterdecode(itertools.chain([start], pieces), encoding))
    rest = b""
    try:
        for piece in pieces:
            whole, end, rest = (rest + piece).rpartition(b"\n")
            yield from (whole + end).splitlines()
    except UnicodeError:
        raise _invalid(f"the file is not {_name(encoding)}", where) from None
    yield from rest.splitlines()


def _certain_encoding(data: bytes, what: str, where: str) -> str:
    """Without a byte order mark, only a start in ASCII proves the order of the bytes."""
    encoding = detect_encoding(data)
    if encoding.endswith(("-le", "-be")) and not data[:4].decode(encoding, "replace").isascii():
        raise _invalid(f"{what} may be {_name(encoding)}, but has no byte order mark", where)
    return encoding


def _name(encoding: str) -> str:
    return encoding[:6].rstrip("-").upper()


def _invalid(what: str, where: str) -> OperatorError:
    return OperatorError(what, where, "save the file as UTF-8", code="wrong_encoding")
