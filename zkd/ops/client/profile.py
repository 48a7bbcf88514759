"""Profiles: files that hold the servers, TLS files and credentials for commands.

A profile has the syntax of zoo.cfg. Relative paths are resolved against its directory.

`--profile ""` disables ZKD_PROFILE. With `cert` and without `ca`, the system's CAs are trusted.
`password.file` is ignored with --auth. A world-readable profile or password file causes a warning.
"""

from __future__ import annotations

import difflib
import os
import shlex
import stat
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError, os_errors_as
from zkd.base.system import textfiles
from zkd.config import properties
from zkd.ops.client.addresses import DEFAULT_PORT, DEFAULT_TLS_PORT, address_of, split

VARIABLE: Final = "ZKD_PROFILE"
FILE_NAME: Final = "profile"
"""The name of the profile that belongs to a CONFIG in the same directory."""
BYTES_MAX: Final = 64 << 10
KEYS: Final = ("servers", "config", "ca", "cert", "hostname.verification", "auth", "password.file")
_NOT_IN_A_MESSAGE: Final = 24
"""A longer unknown key is not shown: the file may be a key or a password."""


Warn = Callable[[str], None]


def unheard(warning: str) -> None:
    """Ignore a warning, for a caller that has nobody to tell."""


@dataclass(frozen=True, slots=True)
class Profile:
    """The values of one profile. `Profile()` stands for no profile."""

    path: Path | None = None
    servers: str | None = None
    config: Path | None = None
    ca: str | None = None
    cert: str | None = None
    verifies_host: bool = True
    auth: str | None = None
    password_file: Path | None = None


def named_profile(file: str | None, warn: Warn = unheard) -> Profile | None:
    """The profile that --profile (`file`) or the variable names. Raises OperatorError.

    An empty `file` gives an empty profile, and so switches other profiles off.
    """
    if file == "":
        return Profile()
    file = file or os.environ.get(VARIABLE)
    return read_profile(Path(file), warn) if file else None


def read_profile(path: Path, warn: Warn = unheard) -> Profile:
    """The profile in a file. Raises OperatorError for its first mistake."""
    entries, bad = properties.parse(_text(path))
    if bad:
        raise OperatorError(
            bad[0].what, f"{path}:{bad[0].line}", "write a backslash as \\\\", code="invalid_syntax"
        )
    values: dict[str, _Value] = {}
    for entry in entries:
        key, value = entry.key.lower(), _Value(entry.value.strip(), path, entry.line)
        if key not in KEYS:
            raise _unknown(entry, value.where)
        if key in values:
            what = f"{key} is already set on line {values[key].line}"
            raise OperatorError(
                what, value.where, "remove one of the two lines", code="duplicate_key"
            )
        if not value.text:
            raise OperatorError(
                f"{key} has no value", value.where, "set it, or remove the line", code="missing_key"
            )
        values[key] = value
    if not values:
        raise OperatorError(
            "the profile is empty",
            str(path),
            "add a line servers=HOST:PORT,...",
            code="missing_key",
        )
    named = ("config", "ca", "cert", "password.file")
    files = {key: values[key].file(key) for key in named if key in values}
    profile = Profile(
        path,
        values["servers"].servers() if "servers" in values else None,
        files.get("config"),
        str(files["ca"]) if "ca" in files else None,
        str(files["cert"]) if "cert" in files else None,
        values["hostname.verification"].flag() if "hostname.verification" in values else True,
        values["auth"].login() if "auth" in values else None,
        files.get("password.file"),
    )
    if profile.password_file is not None and profile.auth is None:
        mend = "add a line auth=sasl:USER or auth=digest:USER"
        raise OperatorError(
            "password.file is set, but auth is not",
            values["password.file"].where,
            mend,
            code="missing_key",
        )
    _warn_of_others(path, warn, has_password=(profile.auth or "").count(":") > 1)
    return profile


def profile_beside(config: Path, ports: Collection[int], warn: Warn) -> Profile:
    """The profile in the directory of a CONFIG, if its `servers` has one of the server's `ports`.

    That condition leaves out the profile of another server, and files such as /etc/profile. A file
    that another user can write is not used: it could name any file of this user as a password.
    """
    path = config.with_name(FILE_NAME)
    if not (os.access(path, os.R_OK) and on_disk.is_file(path)) or path.stat().st_size > BYTES_MAX:
        return Profile()
    entries, _ = properties.parse(_text(path))
    if not any(
        _has_port(entry.value, ports) for entry in entries if entry.key.lower() == "servers"
    ):
        return Profile()
    owners = {path.lstat().st_uid, path.stat().st_uid}
    if owners <= {0, os.geteuid()} and not path.stat().st_mode & stat.S_IWOTH:
        return read_profile(path, warn)
    option = f"--profile {shlex.quote(str(path))}"
    warn(f"{path} is writable by another user, so it is used only with {option}")
    return Profile()


def _has_port(servers: str, ports: Collection[int]) -> bool:
    with suppress(OperatorError):
        return any(
            address_of(server, default)[1] in ports
            for server in split(servers)[0]
            for default in (DEFAULT_PORT, DEFAULT_TLS_PORT)
        )
    return False


def password_in(file: Path, warn: Warn) -> str:
    """The first line of a password file. Raises OperatorError."""
    password = textfiles.password(file)
    _warn_of_others(file, warn, has_password=True)
    return password


def _text(path: Path) -> str:
    mend = "specify an existing file that this user can read"
    with os_errors_as("cannot be read", path, mend), path.open("rb") as file:
        data = file.read(BYTES_MAX + 1)
    if len(data) > BYTES_MAX:
        what = f"the profile is larger than the limit of {BYTES_MAX} bytes"
        raise OperatorError(what, str(path), "specify another file", code="too_large")
    return textfiles.decode(data)


@cache
def _warn_of_others(path: Path, warn: Warn, *, has_password: bool) -> None:
    """Warn once of a file that is open to every user. The group is the operator's choice."""
    mode = path.stat().st_mode
    if stat.S_ISREG(mode) and mode & (stat.S_IROTH | stat.S_IWOTH):
        can = "change" if mode & stat.S_IWOTH else "read"
        what = f"every user can {can} {'the password in ' if has_password else 'the profile '}"
        warn(f"{what}{path}; to fix it: chmod o= {shlex.quote(str(path))}")


def _unknown(entry: properties.Property, where: str) -> OperatorError:
    key = entry.key
    if key in ("dataDir", "tickTime", "clientPort", "secureClientPort"):
        what = "this is a server configuration, not a profile"
        return OperatorError(
            what, where, "pass it as CONFIG, without --profile", code="unknown_format"
        )
    near = difflib.get_close_matches(key.lower(), KEYS, 1)
    mend = f"did you mean {near[0]}?" if near else f"the valid keys are {', '.join(KEYS)}"
    if entry.value and len(key) <= _NOT_IN_A_MESSAGE:
        return OperatorError(f"unknown key {key}", where, mend, code="unknown_key")
    return OperatorError("this is not KEY=VALUE", where, mend, code="invalid_syntax")


@dataclass(frozen=True, slots=True)
class _Value:
    """The text of one key, and its place. The methods raise OperatorError."""

    text: str
    profile: Path
    line: int

    @property
    def where(self) -> str:
        return f"{self.profile}:{self.line}"

    def file(self, key: str) -> Path:
        path = self.profile.parent / self.text
        if self.text.startswith("~/"):
            path = Path(self.text).expanduser()
        if not on_disk.exists(path) or on_disk.is_dir(path):
            mend = "correct the path; a relative path is resolved against the profile's directory"
            if "\\" in _text(self.profile):
                mend += "; separate directories with /, because \\ is an escape character"
            raise OperatorError(
                f"{key}: there is no file {path}", self.where, mend, code="not_found"
            )
        return path

    def servers(self) -> str:
        servers, chroot = split(self.text)
        for server in servers:
            try:
                address_of(server)
            except OperatorError:
                what = f"servers: {server!r} is not a valid server address"
                raise OperatorError(
                    what, self.where, "write HOST:PORT,HOST:PORT", code="invalid_address"
                ) from None
        return ",".join(servers) + chroot

    def flag(self) -> bool:
        if self.text.lower() not in ("true", "false"):
            what = f"hostname.verification cannot be {self.text!r}"
            raise OperatorError(what, self.where, "write true or false", code="invalid_value")
        return self.text.lower() == "true"

    def login(self) -> str:
        if ":" not in self.text:
            mend = "write sasl:USER or digest:USER"
            raise OperatorError(
                "auth requires SCHEME:CREDENTIAL", self.where, mend, code="invalid_value"
            )
        return self.text
