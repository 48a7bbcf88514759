"""Turns the Java properties that concern the JAAS file into keys of zkd.

A JAAS file can use any property as `${name}`. A line whose name is no key of zkd is unknown unless
the file uses it. It then becomes `jaas.property.name`, which reaches the SASL plugin as a secret.

A property is a line of zoo.cfg or a `--set` option, with or without `zookeeper.`, or a `-D` option
in the same Java flags as `java.security.auth.login.config`. `${/}`, `user.home`, `user.name`,
`user.dir`, `java.io.tmpdir` and the separators are predefined. A new property needs a restart.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from urllib.parse import unquote, urlsplit

from zkd.base.errors import OperatorError
from zkd.base.sasl import java_properties
from zkd.base.sasl.java_properties import JAAS_FILE, PROPERTY
from zkd.base.system import textfiles
from zkd.config import keys
from zkd.config.reader import GivenKey, is_dynamic


def resolved(lines: list[GivenKey], options: list[GivenKey]) -> tuple[list[GivenKey], ...]:
    """The lines of a file and the options of the command line, with a plain path for the JAAS file
    and with only the properties that it uses."""
    given = {_bare(line): line.text for line in (*lines, *options)}
    if not given.get(JAAS_FILE):
        return lines, options
    path = plain_path(given[JAAS_FILE], given)
    names = java_properties.names_in(given[JAAS_FILE])
    if any(map(_is_property, (*lines, *options))):
        with suppress(OperatorError, ValueError):  # the start explains a file that is unusable
            names |= java_properties.names_in(textfiles.read(Path(path)))
    used = {name.removeprefix(keys.PREFIX) for name in names}

    def rewritten(line: GivenKey) -> GivenKey | None:
        if _bare(line) == JAAS_FILE:
            return replace(line, text=path)
        if _is_property(line) and _bare(line) in used:
            return replace(line, name=PROPERTY + _bare(line))
        return None if line.name.startswith(PROPERTY) else line

    return tuple([new for new in map(rewritten, part) if new] for part in (lines, options))


def _bare(line: GivenKey) -> str:
    return line.name.removeprefix(PROPERTY).removeprefix(keys.PREFIX)


def _is_property(line: GivenKey) -> bool:
    is_unknown = keys.find(line.name) is None and not is_dynamic(line.name)
    return is_unknown or line.name.startswith(PROPERTY)


def plain_path(text: str, given: dict[str, str]) -> str:
    """The path of the JAAS file. Java also takes a leading `=`, properties and a `file:` URL."""
    text = text.removeprefix("=")
    with suppress(KeyError):  # the error about the missing file shows the property
        text = java_properties.expand(text, given)
    with suppress(ValueError):
        if text.lower().startswith("file:"):
            return unquote(urlsplit(text).path)
    return text
