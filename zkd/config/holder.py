"""Determines whether the server in a runtime directory is using a given data directory.

A path proves nothing: the file `runtime.dir` and zoo.cfg go along with every copy of dataDir. A
server therefore keeps the device and the inode of its dataDir in a file beside its sockets. A
server that could not write that file is recognized by the lock on dataDir.

A second file there lets a command find the server's ports by its dataDir, and the reverse.
"""

from __future__ import annotations

import contextlib
import json
import re
import socket
import struct
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from zkd.base import on_disk
from zkd.base.bus.places import SOCKETS_NAME, is_answered, reach
from zkd.base.errors import OperatorError
from zkd.base.system.files import replace_bytes
from zkd.storage.files import LOCK_NAME, is_locked

if TYPE_CHECKING:
    from zkd.config.model import Config

STATEMENT: Final = "holds"
"""In the directory of the sockets: the device and the inode of dataDir."""
WHEREABOUTS: Final = "serves"
"""In the directory of the sockets: `Whereabouts` as a JSON array."""
SETTINGS: Final = "settings"
"""In the directory of the sockets: the statement that running.py describes."""
_OF_A_SERVER: Final = re.compile(r"(frontend-\d+|peer|storage|admin)\.\d+d?")
_CREDENTIALS: Final = struct.Struct("iII")
"""Linux's `struct ucred`: process, user, group."""


class Whereabouts(NamedTuple):
    """The directories and client ports of a running server. A port that it lacks is -1."""

    data_dir: str
    log_dir: str
    plain: tuple[str, int]
    tls: tuple[str, int]


def tls_port(config: Config) -> tuple[str, int]:
    """The address and port at which a server accepts clients with TLS; the port may be -1."""
    if config.secure_listen_port == -1 and config.client_port_unification:
        return config.listen_address, config.listen_port
    return config.secure_listen_address, config.secure_listen_port


def state_whereabouts(sockets: Path, config: Config) -> None:
    """Bring the `Whereabouts` of the calling server up to date. Raises OSError."""
    plain = config.listen_address, config.listen_port
    own = Whereabouts(str(config.data_dir), str(config.data_log_dir), plain, tls_port(config))
    _update(sockets / WHEREABOUTS, json.dumps(own).encode())


def whereabouts(sockets: Path) -> Whereabouts:
    """What the server with these sockets has stated. Raises OperatorError."""
    try:
        data_dir, log_dir, plain, tls, *_ = json.loads((sockets / WHEREABOUTS).read_bytes())
        return Whereabouts(data_dir, log_dir, tuple(plain), tuple(tls))
    except FileNotFoundError, ValueError, TypeError:
        what = "the server has not recorded its directories and ports"
        raise OperatorError(what, str(sockets), "specify the server's CONFIG") from None


def state(sockets: Path, data_dir: Path) -> None:
    """Bring the statement of the calling server up to date. Raises OSError."""
    _update(sockets / STATEMENT, _inode_of(data_dir))


def state_settings(sockets: Path, statement: bytes) -> None:
    """Bring the stated settings of the calling server up to date. Raises OSError."""
    _update(sockets / SETTINGS, statement)


def _update(path: Path, text: bytes) -> None:
    with contextlib.suppress(FileNotFoundError):
        if path.read_bytes() == text:
            return
    replace_bytes(path, text, sync="nothing")


def is_in_use(sockets: Path) -> bool:
    """Whether a process of any server listens there. Raises PermissionError."""
    try:
        paths = Path(reach(sockets)).iterdir()
        return any(is_answered(path) for path in paths if _OF_A_SERVER.fullmatch(path.name))
    except FileNotFoundError, NotADirectoryError:  # a server that stops removes the directory
        return False


def holds(sockets: Path, data_dir: Path) -> bool:
    """Whether the server that listens there has `data_dir`. Raises PermissionError."""
    try:
        if on_disk.exists(sockets / STATEMENT):
            return (sockets / STATEMENT).read_bytes() == _inode_of(data_dir)
        if sockets.name == SOCKETS_NAME and sockets.resolve().parent.samefile(data_dir):
            return True
        named = (data_dir / LOCK_NAME).read_bytes().strip()
        listeners = map(_process_at, Path(reach(sockets)).glob("storage.*"))
        return any(b"%d" % pid == named for pid in listeners) and is_locked(data_dir)
    except FileNotFoundError, NotADirectoryError:
        return False


def supervisor_at(sockets: Path) -> int | None:
    """The process ID of the supervisor whose storage process listens there. Raises OSError."""
    import psutil

    for pid in map(_process_at, Path(reach(sockets)).glob("storage.*")):
        with contextlib.suppress(psutil.Error):
            parent = psutil.Process(psutil.Process(pid).ppid()) if pid > 0 else None
            if parent and " ".join(parent.cmdline()).startswith("zkd: supervisor"):
                return parent.pid
    return None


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
