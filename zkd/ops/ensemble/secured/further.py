"""The further settings of `zkd ensemble create --settings`, and the files that they name.

The settings are one marked block of template.cfg and of each zoo.cfg. A line that the block
overrides stays as a marked comment, so that a later file replaces the block without a trace.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.system.service_user import SERVICE_CONFIGS
from zkd.config import properties
from zkd.config.reader import is_dynamic
from zkd.ops.ensemble.secured import names, texts
from zkd.ops.ensemble.secured.directory import read_text, reporting
from zkd.plugins.loader import JAVA_PROVIDERS

_BEGIN: Final = "# Begin of the settings from `zkd ensemble create --settings`.\n"
_END: Final = "# End of the settings from `zkd ensemble create --settings`.\n"
_BLOCK: Final = re.compile(f"{re.escape(_BEGIN)}.*?{re.escape(_END)}", re.DOTALL)
_OVERRIDDEN: Final = "#overridden: "
_LOGIN_KEY: Final = re.compile(r"plugin\.auth\.([^.]+)\.")
_ENFORCED: Final = "enforce.auth.schemes"
_FIXED: Final = frozenset({"datadir", "session.key", "secureclientport"})
"""The installation and the profiles depend on these keys. In lower case."""


@dataclass(frozen=True, slots=True)
class Further:
    """`values`: the settings by key. `files`: the contents of the named files, by their names."""

    values: Mapping[str, str]
    files: Mapping[str, bytes]


def read(source: Path, template: str) -> Further:
    """Read a file of settings for the ensemble of `template`. Raises OperatorError.

    A value /etc/zkd/NAME stands for the file NAME beside `source`, which each member gets in its
    configuration directory."""
    entries, bad = properties.parse(read_text(source))
    if bad:
        raise OperatorError(bad[0].what, f"{source}:{bad[0].line}")
    config_dir = PurePosixPath(texts.values(template).get("session.key", "")).parent
    values: dict[str, str] = {}
    files: dict[str, bytes] = {}
    for entry in entries:
        key, value, where = entry.key, entry.value.strip(), f"{source}:{entry.line}"
        if not (key + value).isprintable() or re.search(r"[\s=:\\]", key):
            raise OperatorError("specify KEY=VALUE on one line", where)
        if is_dynamic(key) or key.lower() in _FIXED:
            mend = "remove the line; the hosts and the other options determine it"
            raise OperatorError(f"{key} cannot be set in this file", where, mend)
        if key in values:
            raise OperatorError(f"{key} is set twice", where, "merge the two lines")
        path = PurePosixPath(value)
        if path.parent in (PurePosixPath(SERVICE_CONFIGS), config_dir):
            files |= _named_file(source.parent / path.name, key, where)
            value = str(config_dir / path.name)
        values[key] = value
    return Further(_completed(values), files)


def _named_file(path: Path, key: str, where: str) -> dict[str, bytes]:
    with reporting(path):
        if path.name in names.OF_A_MEMBER:
            if not path.exists():
                return {}  # the ensemble's own file
            what = f"each member already has another file named {path.name}"
            raise OperatorError(what, where, f"rename {path}, and change {key}")
        if not path.is_file():
            mend = (
                f"put the file there; for a file that the members already have, use a path "
                f"outside {SERVICE_CONFIGS}"
            )
            raise OperatorError(
                f"{key} names a file for the members, but {path} is missing", where, mend
            )
        return {path.name: path.read_bytes()}


def _completed(values: Mapping[str, str]) -> dict[str, str]:
    """Return the settings, with what their login plugins need and they do not set themselves."""
    found = (match[1] for match in map(_LOGIN_KEY.match, values) if match)
    plugins = [name for name in dict.fromkeys(found) if name not in JAVA_PROVIDERS.values()]
    if not plugins:
        return dict(values)
    implied = {f"authProvider.{name}": f"plugin:{name}" for name in plugins} | {
        "sessionRequireClientSASLAuth": "false",
        "enforce.auth.enabled": "true",
        _ENFORCED: ",".join(plugins),
        # People have no certificates of their own, and auth: would store a shared one.
        "ssl.clientAuth": "want",
        "roles.required": "true",
        "4lw.operators": f"{names.OPERATOR},{names.MEMBER_PREFIX}[0-9]*",
    }
    whole = implied | dict(values)
    schemes = ("sasl", *whole[_ENFORCED].replace(",", " ").split())  # the operator's login
    return whole | {_ENFORCED: ",".join(dict.fromkeys(schemes))}


def applied(text: str, values: Mapping[str, str]) -> str:
    """Return a configuration with these further settings in place of its earlier ones. Pure."""
    text = _BLOCK.sub("", text.replace("\r\n", "\n"))
    text = re.sub(f"(?m)^{_OVERRIDDEN}", "", text).rstrip("\n") + "\n"
    keys = {key.lower() for key in values}
    kept = (
        re.sub(r"(?m)^(?=.)", _OVERRIDDEN, piece)
        if any(key.lower() in keys for key in texts.values(piece))
        else piece
        for piece in properties.pieces(text)
    )
    return f"{''.join(kept)}\n{_BEGIN}{texts.lines(values)}{_END}"
