"""Whether the server that listens in a directory of sockets holds a certain data directory.

A path proves nothing: the file `runtime.dir` and zoo.cfg go along with every copy of dataDir. A
server therefore keeps the device and the inode of its dataDir in a file beside its sockets. A
server of an earlier release has no such file, and is recognized by the lock on dataDir.
"""

from __future__ import annotations

import contextlib
import re
import socket
import struct
from pathlib import Path
from typing import Final

from zkd.bus.places import SOCKETS_NAME, is_answered, reach
from zkd.storage.files import LOCK_NAME, is_locked

STATEMENT: Final = "holds"
"""In the directory of the sockets: the device and the inode of dataDir."""
_OF_A_SERVER: Final = re.compile(r"(frontend-\d+|peer|storage|admin)\.\d+d?")
_CREDENTIALS: Final = struct.Struct("iII")
"""Linux's `struct ucred`: process, user, group."""


def state(sockets: Path, data_dir: Path) -> None:
    """Bring the statement of the calling server up to date. Raises OSError."""
    text, path = _inode_of(data_dir), sockets / STATEMENT
    with contextlib.suppress(FileNotFoundError):
        if path.read_bytes() == text:
            return
    draft = path.with_suffix(".new")
    draft.write_bytes(text)
    draft.replace(path)


def is_in_use(sockets: Path) -> bool:
    """Whether a process of any server listens there. Raises PermissionError."""
    try:
        paths = Path(reach(sockets)).iterdir()
        return any(is_answered(path) for path in paths if _OF_A_SERVER.fullmatch(path.name))
    except (FileNotFoundError, NotADirectoryError):  # a server that stops removes the directory
        return False


def holds(sockets: Path, data_dir: Path) -> bool:
    """Whether the server that listens there has `data_dir`. Raises PermissionError."""
    try:
        if (sockets / STATEMENT).exists():
            return (sockets / STATEMENT).read_bytes() == _inode_of(data_dir)
        if sockets.name == SOCKETS_NAME and sockets.resolve().parent.samefile(data_dir):
            return True
        named = (data_dir / LOCK_NAME).read_bytes().strip()
        listeners = map(_process_at, Path(reach(sockets)).glob("storage.*"))
        return any(b"%d" % pid == named for pid in listeners) and is_locked(data_dir)
    except (FileNotFoundError, NotADirectoryError):
        return False


def _inode_of(directory: Path) -> bytes:
    found = directory.stat()
    return b"%d %d\n" % (found.st_dev, found.st_ino)


def _process_at(path: Path) -> int:
    """The process that listens on a socket, according to the kernel; -1 if none does."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as probe:
        if probe.connect_ex(str(path)):
            return -1
        found = probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    return int(_CREDENTIALS.unpack(found)[0])
