"""The declaration of a plugin's setting. It is part of `zkd.plugins.api`."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Literal, get_args

SettingKind = Literal["text", "flag", "int", "duration", "list", "file"]

_NAME: Final = re.compile(r"[A-Za-z][\w-]*(\.[\w-]+)*", re.ASCII)


@dataclass(frozen=True, slots=True)
class Setting:
    """The declaration of a key of zoo.cfg, for the module's `zkd_settings`.

    - `name`: the key without the prefix `plugin.KIND.NAME.`.
    - `help`: one sentence, which `zkd config check` shows.
    - `kind`: `text` (str), `flag` (bool), `int`, `duration` (`500ms` or `2h`, as float seconds),
      `list` (a tuple of the strings between commas) or `file` (the absolute Path of a readable
      file).
    - `default`: the value as it would be written in zoo.cfg.
    - `required`: whether the plugin needs a value.
    - `secret`: zkd never prints the value, and `name.file=PATH` reads it from the first line of a
      file. A secret of the kind `file` is a file that other users must not be able to read.
    - `choices`: the allowed values of a text, or of the items of a list.
    """

    name: str
    help: str
    kind: SettingKind = "text"
    default: str | None = None
    required: bool = False
    secret: bool = False
    choices: Sequence[str] = ()

    def __post_init__(self) -> None:
        if not _NAME.fullmatch(self.name):
            raise ValueError(f"{self.name!r} is not a valid name for a setting")
        if self.kind not in get_args(SettingKind):
            raise ValueError(f"setting {self.name} has the unknown kind {self.kind!r}")
        if not isinstance(self.default, str | None):
            raise TypeError(f"the default of setting {self.name} must be a str, as in zoo.cfg")


class SettingError(ValueError):
    """Raised by a hook or by `reload` for a setting that cannot be used.

    `name` is the setting without the plugin's prefix. `problem` says what is wrong, and `mend` says
    what to do. zkd shows both with the full key. `code` names the kind of problem for programs.
    """

    def __init__(
        self, name: str, problem: str, mend: str = "", *, code: str = "invalid_value"
    ) -> None:
        super().__init__(name, problem, mend)
        self.name = name
        self.problem = problem
        self.mend = mend
        self.code = code

    def __str__(self) -> str:
        return f"{self.name}: {self.problem}"
