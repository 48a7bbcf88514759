"""Recognizes the files by which a command names a server: a CONFIG or a data directory."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.storage.files import LOG_NAME, TREES, find_log
from zkd.storage.treefile.stored_settings import log_dir_of

HEAD_BYTES: Final = 64 << 10


def is_configuration(path: Path) -> bool:
    """Whether a file is a server's configuration, judged by its content."""
    text = _text_in(path) if on_disk.is_file(path) else None
    return text is not None and "dataDir" in text


def is_binary(path: Path) -> bool:
    """Whether a path is a regular file that is not text, such as a snapshot or a log."""
    return on_disk.is_file(path) and _text_in(path) is None


def _text_in(path: Path) -> str | None:
    with path.open("rb") as file:
        head = file.read(HEAD_BYTES)
    text = head.decode(json.detect_encoding(head), "replace")
    return None if "\0" in text else text


def has_tree(directory: Path) -> bool:
    """Whether a directory is the dataDir of a zkd server that has been started."""
    return any(directory.glob(TREES))


def folders_of(data: Path) -> dict[str, str]:
    """The settings dataDir and dataLogDir of the server that has its data in a directory."""
    return {"dataDir": str(data), "dataLogDir": str(log_dir_of(data))}


def arguments_for(server: Config) -> list[str]:
    """The arguments that name this server in another command."""
    if server.source is not None:
        return [str(server.source)]
    apart = ["--log-dir", str(server.data_log_dir)] * (server.data_log_dir != server.data_dir)
    return ["--data", str(server.data_dir), *apart]


def require_folders(config: Config) -> None:
    """Raise OperatorError if dataDir or dataLogDir does not exist."""
    for folder in (config.data_dir, config.data_log_dir):
        if not on_disk.is_dir(folder):
            raise OperatorError(
                "no such directory",
                str(folder),
                "specify the server's CONFIG, or its dataDir with --data",
                code="directory_missing",
            )


def require_log(server: Config) -> None:
    """Raise OperatorError unless the server's directories and its log exist."""
    require_folders(server)
    if not on_disk.exists(find_log(server.data_log_dir)):
        raise OperatorError(
            f"{LOG_NAME} does not exist",
            str(server.data_log_dir),
            "if this is the server's dataLogDir, see docs/repair.md; otherwise specify the correct "
            "directory",
            code="log_missing",
        )
