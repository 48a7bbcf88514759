"""The settings of a running server, for the commands that are given its CONFIG.

The file does not have the settings from `--set`, java.env or a container's variables, and it may
have been edited. A server therefore states its settings in its private runtime directory, and
`load` prefers them to the file's.

The statement has no secret. Root reads what the server's user has written, so the statement also
chooses no command to run and no file to open, apart from the server's log. Without a readable
statement, the file alone counts.

The file also counts alone if the server does not use its `dataDir`, or if the stated settings are
invalid together with the rest of the file. The command's own `--set` takes precedence over both.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zkd.base.system.files import open_descriptor
from zkd.config import holder, keys, loader, runtime
from zkd.config.kinds import MIB, OPTIONAL_PATH, PATH
from zkd.config.loader import Examination
from zkd.config.model import Config
from zkd.config.redaction import is_harmless, shown

STATEMENT_BYTES_MAX: Final = 16 * MIB
_ONLY_IN_FILE: Final = re.compile(
    r"(backup|plugin)\..*|name|dataDir|runtime\.dir|dynamicConfigFile"
)
"""The keys that say which server is meant, and the keys that `zkd backup` and plugins interpret."""
_OF_A_STORE: Final = re.compile(r"\.(key|trust)Store\.")


@dataclass(frozen=True, slots=True)
class RunningSettings:
    """What the server of the CONFIG `source` has stated. `texts` has None for a value with a
    secret. `overridden` has the keys that the server did not take from its file."""

    source: Path
    texts: Mapping[str, str | None]
    overridden: frozenset[str]

    def in_force(self, overrides: Mapping[str, str], *, with_files: bool = False) -> Config | None:
        """Return the server's configuration; None if it does not fit the rest of the file.
        `with_files` also takes the paths of its files, for a caller that only judges them."""

        def is_taken(name: str) -> bool:
            is_withheld = self.texts.get(name.removeprefix(keys.PREFIX), "") is None
            return _is_stated(name) and not is_withheld and (with_files or not _is_of_file(name))

        taken = {name: text or "" for name, text in self.texts.items() if is_taken(name)}
        return loader.examine(self.source, {**taken, **overrides}, skips=is_taken).config

    def after_restart(self, overrides: Mapping[str, str]) -> Config | None:
        """Return the configuration of a restart with the same options; None if it has errors."""
        names = filter(_is_stated, self.overridden)
        kept = {name: text for name in names if (text := self.texts.get(name)) is not None}
        return loader.examine(self.source, {**kept, **overrides}).config


def load(path: Path | None, overrides: Mapping[str, str]) -> Config:
    """Like `zkd.config.load`, but with the settings of the server that runs with this file.
    `overrides` take precedence over those too."""
    examined = loader.examine(path, overrides)
    running = settings_of(path, examined) if path else None
    config = running.in_force(overrides) if running else None
    return config or examined.valid_config(path)


def settings_of(path: Path, examined: Examination) -> RunningSettings | None:
    """Return the settings of the server that was started with this file and uses its dataDir."""
    try:
        data_dir = Path(examined.raw["dataDir"]).absolute()
        configured = examined.config.runtime_dir if examined.config else data_dir
        if (sockets := runtime.of_a_running_server(data_dir, configured)) is None:
            return None
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
        with open_descriptor(sockets / holder.SETTINGS, flags) as descriptor:
            stated = json.loads(os.read(descriptor, STATEMENT_BYTES_MAX))
        if not path.samefile(stated["source"]):
            return None
        texts = {
            name: None if text is None else str(text) for name, text in stated["texts"].items()
        }
        return RunningSettings(path, texts, frozenset(map(str, stated["overridden"])))
    except OSError, ValueError, KeyError, TypeError, AttributeError:
        return None


def statement(config: Config) -> bytes:
    """Return the statement of the calling server. A command can have another working directory, so
    the paths are absolute."""
    texts: dict[str, str | None] = {}
    for name in filter(_is_stated, config.raw):
        text = config.raw[name]
        if text and _is_path(name):
            text = str(config.session_key if name == "session.key" else Path(text).absolute())
        texts[name] = text if shown(name, text) == text else None
    overridden = sorted(config.overridden & texts.keys())
    source = str(config.source or "")
    return json.dumps({"source": source, "texts": texts, "overridden": overridden}).encode()


def _is_stated(name: str) -> bool:
    key = keys.find(name)
    if key is None or not key.attribute:
        return False
    return is_harmless(name) and not _ONLY_IN_FILE.fullmatch(key.name)


def _is_path(name: str) -> bool:
    return (key := keys.find(name)) is not None and key.kind in (PATH, OPTIONAL_PATH)


def _is_of_file(name: str) -> bool:
    """Whether a key names a file, or says how to read one."""
    return name != "dataLogDir" and (_is_path(name) or _OF_A_STORE.search(name) is not None)
