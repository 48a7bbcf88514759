"""The parsing and checking of the settings that a plugin declares."""

from __future__ import annotations

import difflib
import hashlib
import os
import shlex
import stat
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from zkd.base.errors import OperatorError, system_code
from zkd.base.system import rights, textfiles
from zkd.base.system.files import open_descriptor
from zkd.config import kinds
from zkd.config.findings import Finding, Level
from zkd.config.redaction import CONCEALED, HIDDEN
from zkd.plugins.setting import Setting, SettingError, SettingKind

FROM_FILE: Final = ".file"
"""The suffix of the key that names the file with a secret."""
SECRET_FILE_MAX: Final = 64 * kinds.KIB

_FLAGS: Final = {"true": True, "yes": True, "false": False, "no": False}
_EXPECTED: Final = {
    "flag": "true or false",
    "int": "an integer",
    "duration": "a duration with a unit, such as 500ms, 10s, 5m, 2h or 1d",
    "file": "a path",
}


class _Values(Mapping[str, Any]):
    """The values of a plugin's settings. Its repr has no secrets."""

    def __init__(self, declared: Sequence[Setting], values: Mapping[str, Any]) -> None:
        self._secrets = {setting.name for setting in declared if setting.secret}
        self._values = values

    def __getitem__(self, name: str) -> Any:
        return self._values[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def __repr__(self) -> str:
        return repr({name: HIDDEN if name in self._secrets else self[name] for name in self})


def valid_values(given: Mapping[str, str], declared: Sequence[Setting]) -> Mapping[str, Any]:
    """Return the values of the `given` settings, or raise their first SettingError."""
    values, errors = examine(given, declared)
    if errors:
        raise errors[0]
    return _Values(declared, values)


def examine(
    given: Mapping[str, str], declared: Sequence[Setting]
) -> tuple[dict[str, Any], list[SettingError]]:
    """Return the valid values and all errors of the `given` settings, and conceal the secrets."""
    known = by_key(declared)
    meant = {name: _nearest(name, known) for name in given if name not in known}
    errors = [_unknown(name, other, known) for name, other in meant.items()]
    misspelt = {known[other].name for other in meant.values() if other}
    values = {}
    for setting in declared:
        try:
            values[setting.name] = _value(setting, given)
        except SettingError as error:
            if setting.name not in misspelt or error.name in given:
                errors.append(error)
    return values, errors


def problems(
    given: Mapping[str, str], declared: Sequence[Setting], *, permissions: bool = True
) -> list[SettingError]:
    """Return all errors of the `given` settings.

    With `permissions`, a secret file that every user of the machine can read is an error too.
    """
    errors = examine(given, declared)[1]
    for name, setting, path in files(given, declared):
        if permissions and setting.secret and rights.open_to_others(path):
            mend = (
                f"chmod o= {shlex.quote(str(path))}; if other users have had access to this "
                "machine, create a new secret"
            )
            problem = f"any user on this machine can read {path}"
            errors.append(SettingError(name, problem, mend, code="files_exposed"))
    return errors


def wrong_declaration(declared: Sequence[Setting]) -> str:
    """Return a mistake of the plugin's author, or ""."""
    keys = [key for setting in declared for key in by_key([setting])]
    for setting in declared:
        if keys.count(setting.name) > 1:
            return f"declares {setting.name} twice"
        try:
            if setting.default is not None:
                _parsed(setting, setting.default)
        except SettingError as error:
            return f"has a wrong default for {error} ({error.mend})"
    return ""


def files(
    given: Mapping[str, str], declared: Sequence[Setting]
) -> Iterator[tuple[str, Setting, Path]]:
    """Yield the name, the declaration and the path of each setting that specifies a file."""
    for name, setting in by_key(declared).items():
        text = given.get(name, setting.default if name == setting.name else None)
        if text and "\0" not in text and names_file(name, setting):
            yield name, setting, Path(text.strip()).absolute()


def files_digest(given: Mapping[str, str], declared: Sequence[Setting]) -> bytes:
    """Return a hash of the first SECRET_FILE_MAX bytes of each file that a setting specifies."""
    digest = hashlib.sha256()
    for name, _, path in files(given, declared):
        with suppress(SettingError):
            digest.update(hashlib.sha256(_content(name, path, SECRET_FILE_MAX)).digest())
    return digest.digest()


def names_file(name: str, setting: Setting) -> bool:
    """Return whether the value of a key from `by_key` is a path."""
    return setting.kind == "file" or name != setting.name


def finding(plugin: str, error: SettingError) -> Finding:
    """Return the error for the operator: with the full key, and without secrets."""
    key = f"plugin.{plugin}.{error.name}"
    mend = str(error.mend) or "correct the setting; see the plugin's documentation"
    what = f"{key}: {CONCEALED.text(str(error.problem))}"
    return Finding(Level.ERROR, key, what, mend=CONCEALED.text(mend), code=error.code)


def by_key(declared: Sequence[Setting]) -> dict[str, Setting]:
    """Return each setting by its name, and each secret also by the name for its file."""
    in_files = {
        setting.name + FROM_FILE: setting for setting in declared if _is_secret_value(setting)
    }
    return {setting.name: setting for setting in declared} | in_files


def _is_secret_value(setting: Setting) -> bool:
    return setting.secret and setting.kind != "file"


def _nearest(name: str, known: Mapping[str, Setting]) -> str:
    lowered = {key.lower(): key for key in known}
    close = difflib.get_close_matches(name.lower(), lowered, n=1, cutoff=0.6)
    return lowered[close[0]] if close else ""


def _unknown(name: str, meant: str, known: Mapping[str, Setting]) -> SettingError:
    listed = f"remove the line; the plugin's settings are: {', '.join(known) or 'none'}"
    return SettingError(
        name, "unknown setting", f"did you mean {meant}?" if meant else listed, code="unknown_key"
    )


def _value(setting: Setting, given: Mapping[str, str]) -> Any:
    name = setting.name
    text = given[name].strip() if name in given else setting.default
    if _is_secret_value(setting):
        text = _secret(name, given, text)
    if setting.required and (not text or _parsed(setting, text) == ()):
        other = f" or {name}{FROM_FILE}" if _is_secret_value(setting) else ""
        problem = "the setting is required, but " + ("missing" if text is None else "empty")
        raise SettingError(name, problem, f"set {name}{other}: {setting.help}", code="missing_key")
    value = None if text is None else _parsed(setting, text)
    if isinstance(value, Path):
        _content(name, value, 0)
    elif setting.secret and isinstance(value, tuple):
        CONCEALED.learn_declared(*value)
    return value


def _secret(name: str, given: Mapping[str, str], text: str | None) -> str | None:
    """Return the secret in the file that `given` names, or else `text`."""
    CONCEALED.learn_declared(text or "")
    key = name + FROM_FILE
    if key not in given:
        if name in given and not text:
            raise SettingError(
                name, "the secret is empty", "set a value, or remove the line", code="no_password"
            )
        return text
    if name in given:
        raise SettingError(
            key, f"{name} is set too", "remove one of the two lines", code="conflicting_keys"
        )
    path = _parsed(Setting(key, "", "file"), given[key].strip())
    if path is None:
        raise SettingError(key, "the path is empty", "specify a file, or remove the line")
    data = _content(key, path, SECRET_FILE_MAX + 1)
    mend = "write the secret on the first line"
    if len(data) > SECRET_FILE_MAX:
        raise SettingError(
            key,
            f"{path} is larger than {kinds.show_bytes(SECRET_FILE_MAX)}",
            mend,
            code="too_large",
        )
    try:
        secret = textfiles.text_of(data, str(path), "").partition("\n")[0]
    except OperatorError as error:
        raise SettingError(key, error.what, error.mend) from None
    if not secret.strip():
        raise SettingError(key, f"{path} contains no secret", mend, code="no_password")
    CONCEALED.learn_declared(secret, secret.strip())
    return secret


def _content(name: str, path: Path, size: int) -> bytes:
    """Return the first bytes of a regular file. Opening a named pipe does not block."""
    try:
        with open_descriptor(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY) as descriptor:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):
                raise SettingError(name, f"{path} is not a regular file", "specify a file")
            return os.read(descriptor, size)
    except OSError as error:
        mend = rights.how_to_read(path, error, "specify an existing file")
        raise SettingError(
            name, f"{path} cannot be read: {error.strerror}", mend, code=system_code(error)
        ) from None


def _parsed(setting: Setting, text: str) -> Any:
    try:
        value = _of_kind(setting.kind, text)
    except KeyError, ValueError, OverflowError:
        raise _malformed(setting, text, _EXPECTED[setting.kind]) from None
    if setting.choices and setting.kind in ("text", "list"):
        for item in value if setting.kind == "list" else (value,):
            if item not in setting.choices:
                raise _malformed(setting, item, f"one of {', '.join(setting.choices)}")
    return value


def _malformed(setting: Setting, text: str, expected: str) -> SettingError:
    shown = "the value" if setting.secret else repr(text[:80])
    return SettingError(setting.name, f"{shown} is not valid", f"specify {expected}")


def _of_kind(kind: SettingKind, text: str) -> Any:
    if kind == "flag":
        return _FLAGS[text.lower()]
    if kind == "int":
        return kinds.INT.read(text).value
    if kind == "duration":
        # A bare number would be milliseconds to some readers and seconds to others.
        if text != "0" and (text.startswith(("-", "0x", "0X")) or not text[-1:].isalpha()):
            raise ValueError(text)
        return kinds.MS.read(text).value / kinds.SECOND
    if kind == "list":
        return kinds.WORDS.read(text).value
    if kind == "file":
        return kinds.PATH.read(text).value.absolute() if text else None
    return text
