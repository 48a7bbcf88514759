"""Writes a support bundle: a compressed archive that only its owner may read."""

from __future__ import annotations

import io
import os
import socket
import tarfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import BinaryIO, Final

from zkd.base.errors import OperatorError
from zkd.client.target import Target
from zkd.diagnosis.bundle_contents import collect

README: Final = """\
A support bundle of zkd, written by `zkd doctor --bundle`.

It has no data of znodes, no session passwords and no files with keys. Secret values are ***.
It does have paths of znodes, session ids, and the addresses and user names of clients.
`zkd timeline FILE...` shows the events of the bundles of several members in one order.
"""


def write_bundle(
    file: Path | None, target: Target, logs: Sequence[Path], wait_s: float
) -> tuple[Path, list[str], list[str]]:
    """Write a new bundle, by default zkd-HOST-TIME.tar.gz. Return its path, the names of its parts,
    and what is missing. Raises OperatorError."""
    name = f"zkd-{socket.gethostname()}-{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}"
    file = file or Path(f"{name}.tar.gz")
    with _create(file) as output:
        try:
            contents = collect(target, logs, wait_s)
            missing = "".join(f"- {line}\n" for line in contents.missing) or "- nothing\n"
            files = {"README.txt": f"{README}\nMissing:\n{missing}", **contents.files}
            _pack(output, name, files)
        except BaseException:
            file.unlink()
            raise
    return file, [*files], contents.missing


def _create(file: Path) -> BinaryIO:
    try:
        return os.fdopen(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb")
    except OSError as error:
        what = f"the bundle cannot be created: {error.strerror}"
        raise OperatorError(what, str(file), "give the name of a new file") from None


def _pack(output: BinaryIO, folder: str, files: Mapping[str, str]) -> None:
    with tarfile.open(fileobj=output, mode="w:gz", compresslevel=6) as archive:
        for name, text in files.items():
            data = text.encode("utf-8", "backslashreplace")
            member = tarfile.TarInfo(f"{folder}/{name}")
            member.size, member.mode, member.mtime = len(data), 0o600, int(time.time())
            archive.addfile(member, io.BytesIO(data))
    output.flush()
