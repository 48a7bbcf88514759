"""Finds the end of a server's log for a bundle: in its files, or in systemd's journal."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.telemetry.logs.settings import read_settings

BYTES_MAX: Final = 4 << 20
JOURNAL_LINES: Final = 20_000
JOURNAL_WAIT_S: Final = 20
SERVICES: Final = Path("/etc/zkd")
"""Where the units of systemd/ have their configurations."""


def log_files(config: Config, pid: int | None) -> Iterator[Path]:
    """The files that `log.config` names, and the file that is standard error of process `pid`."""
    if config.log_config is not None:
        with suppress(OperatorError):
            for output in read_settings(config.log_config).outputs:
                if output.to == "file":
                    path = Path(output.path.replace("{server}", config.name))
                    yield (Path(f"/proc/{pid}/cwd") / path).resolve() if pid else path
    if pid is not None:
        with suppress(OSError):
            if (path := Path(f"/proc/{pid}/fd/2").readlink()).is_file():
                yield path


def end_of_file(path: Path) -> str:
    """The last lines of a log, also from the rotated file before it. Raises OSError."""
    end = _last_bytes(path, BYTES_MAX)
    with suppress(OSError):
        if path.stat().st_size < BYTES_MAX:
            end = _last_bytes(Path(f"{path}.1"), BYTES_MAX - len(end)) + end
    return end.decode("utf-8", "replace")


def unit_of(config: Config, pid: int | None) -> str | None:
    """The service of zkd in which process `pid` runs, or else the one that has this CONFIG."""
    if pid is not None:
        with suppress(OSError):
            groups = Path(f"/proc/{pid}/cgroup").read_text()
            match = re.search(r"/(zkd[^/\n]*\.service)$", groups, re.MULTILINE)
            return match[1] if match else None
    source = config.source.absolute() if config.source is not None else None
    if source is None or source.parent != SERVICES:
        return None
    return "zkd.service" if source.stem == "zoo" else f"zkd@{source.stem}.service"


def end_of_journal(unit: str) -> str:
    """The last lines of a unit in the journal. Raises OSError with the reason if there are none."""
    command = ["journalctl", f"--unit={unit}", f"--lines={JOURNAL_LINES}", "--utc", "--quiet"]
    command += ["--no-pager", "--all", "--output=short-iso-precise"]
    try:
        done = subprocess.run(command, capture_output=True, timeout=JOURNAL_WAIT_S, check=False)
    except subprocess.TimeoutExpired:
        raise OSError(f"journalctl did not respond within {JOURNAL_WAIT_S} s") from None
    if not done.stdout:
        said = done.stderr.decode("utf-8", "replace").strip()
        raise OSError(said or f"the journal has no entries for {unit} that this user can read")
    return done.stdout.decode("utf-8", "replace")


def _last_bytes(path: Path, count: int) -> bytes:
    """Return a file's last whole lines: the rest of a line may be the rest of a secret."""
    if path.exists() and not path.is_file():
        raise OSError(f"{path} is not a regular file")
    with path.open("rb") as file:
        start = file.seek(max(0, file.seek(0, os.SEEK_END) - count))
        data = file.read(count)
    return data.partition(b"\n")[2] if start else data
