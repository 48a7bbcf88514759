"""Dynamic configuration files, which list the members of an ensemble next to zoo.cfg.

As Apache ZooKeeper does it after a reconfiguration: `zoo.cfg.dynamic.VERSION` has the server, group
and weight lines, and the line `dynamicConfigFile` of zoo.cfg names it. What zoo.cfg was before the
first one is in `zoo.cfg.bak`.
"""

from __future__ import annotations

import codecs
import os
import stat
from collections.abc import Collection
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.system.files import replacing
from zkd.config import properties
from zkd.config.reader import is_dynamic
from zkd.config.servers import Membership, ServerLine

_KEY: Final = "dynamicconfigfile"
_REPLACED: Final = (_KEY, "peertype")
_CLIENT_KEYS: Final = ("clientport", "clientportaddress")
_SECURE_KEYS: Final = ("secureclientport", "secureclientportaddress")


def static_text(
    text: str, dynamic: Path, mine: ServerLine | None, before: ServerLine | None = None
) -> str:
    """The text of zoo.cfg with a line that names the dynamic file, and without what that file says.

    `mine`: this server's line there, whose client ports take the place of `clientPort` and its
    like. If `mine` has no client port, the ports of the line `before` it become keys again.
    Comments and the ends of lines stay as they are.
    """
    gone: list[str] = []
    if mine is not None and mine.client is not None:
        gone += _CLIENT_KEYS
    if mine is not None and mine.secure_client is not None:
        gone += _SECURE_KEYS
    added: list[str] = []
    if mine is not None and before is not None and not mine.serves_clients:
        for key, at in (("clientPort", before.client), ("secureClientPort", before.secure_client)):
            if at is not None:
                gone += (key.lower(), f"{key.lower()}address")
                added += (f"{key}={at.port}", f"{key}Address={at.host}")
    end = "\r\n" if "\r\n" in text else "\n"
    whole = without_members(text, gone)
    if whole and not whole.endswith(("\n", "\r")):
        whole += end
    name = str(dynamic).replace("\\", "\\\\")
    return whole + "".join(line + end for line in (*added, f"dynamicConfigFile={name}"))


def without_members(text: str, others: Collection[str] = ()) -> str:
    """The text of zoo.cfg without the lines of members, in whatever file, and without `others`,
    which are keys in small letters."""
    gone = {*_REPLACED, *others}
    return "".join(piece for piece in properties.pieces(text) if not _is_one_of(piece, gone))


def _is_one_of(piece: str, gone: Collection[str]) -> bool:
    entries, _ = properties.parse(piece)
    key = entries[0].key if entries else ""
    return key.lower() in gone or bool(key and is_dynamic(key))


def dynamic_text(membership: Membership) -> str:
    """The text of the dynamic file: all lines but the version, which is in the file's name."""
    return "".join(f"{line}\n" for line in membership.text().split("\n")[:-1])


def write(
    source: Path, membership: Membership, my_id: int, before: ServerLine | None = None
) -> Path:
    """Write the dynamic file of this configuration, and name it in zoo.cfg, which is `source`.

    `before`: this server's line in the present files.

    Returns the dynamic file's path. Raises OSError, for example where the server's user may not
    write; zoo.cfg is then as it was.
    """
    dynamic = source.with_name(f"{source.name}.dynamic.{membership.version:x}")
    data = source.read_bytes()
    text = static_text(properties.decode(data), dynamic, membership.servers.get(my_id), before)
    replace_file(dynamic, dynamic_text(membership).encode(), source)
    backup = source.with_name(f"{source.name}.bak")
    if not on_disk.exists(backup):
        replace_file(backup, data, source)
    mark = codecs.BOM_UTF8 if data.startswith(codecs.BOM_UTF8) else b""
    replace_file(source, mark + text.encode(), source)
    return dynamic


def replace_file(path: Path, data: bytes, like: Path) -> None:
    """Write a file durably, whole or not at all, with owner and rights of the file `like`."""
    owner = like.stat()
    with replacing(path, sync="content and name", mode=0o600) as file:
        os.fchmod(file.fileno(), stat.S_IMODE(owner.st_mode))
        if os.geteuid() == 0:
            os.fchown(file.fileno(), owner.st_uid, owner.st_gid)
        file.write(data)
