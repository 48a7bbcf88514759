"""The paths of the processes' sockets in the server's private runtime directory. This module does
not import ZeroMQ, so the supervisor can use it to bind a child's listener before the fork."""

from __future__ import annotations

import os
import socket
from pathlib import Path
from typing import Final

from zkd.base import on_disk, syscalls

UNIX: Final = "unix"
ZEROMQ: Final = "zeromq"
TRANSPORTS: Final = (UNIX, ZEROMQ)
"""The values of `bus.transport`: the kind of socket that carries writes between processes."""
SOCKETS_NAME = "run"
"""The subdirectory of dataDir for the bus's sockets if no runtime directory is writable."""
SOCKETS_RECORD = "runtime.dir"
"""The file in dataDir that names the directory of the sockets while the server runs."""
SOCKET_PATH_MAX = 107
"""The maximum length of a Unix socket's path in bytes (unix(7))."""
SOCKET_NAME_MAX = 27
"""The maximum length in bytes of a bus socket's file name, including the slash before it."""
_descriptors: dict[Path, int] = {}
"""The open directories whose paths are too long for a socket, which uses /proc/self/fd/N."""


def short_enough(directory: Path) -> bool:
    """Whether the path of a directory leaves room for the name of a socket in it."""
    return len(os.fsencode(directory)) + SOCKET_NAME_MAX <= SOCKET_PATH_MAX


def reach(directory: Path) -> str:
    """Return a path to `directory` that leaves room for a socket's name within SOCKET_PATH_MAX.

    A long path becomes /proc/self/fd/N, valid in this process and its forks. N survives recreating
    the directory, as ZeroMQ reconnects to the same path. Raises OSError if it never existed.
    """
    if short_enough(directory):
        return str(directory)
    known = _descriptors.get(directory)
    try:
        if known is None or not os.path.samestat(os.fstat(known), directory.stat()):
            opened = os.open(directory, syscalls.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
            if known is None:
                known = _descriptors[directory] = opened
            else:
                os.dup2(opened, known, inheritable=False)
                os.close(opened)
    except OSError:
        if known is None:
            raise
    return f"/proc/self/fd/{known}"


def place(runtime_dir: Path, name: str, launch: int) -> str:
    """The path of a process's ZeroMQ inbox in one of its launches."""
    return f"{reach(runtime_dir)}/{name.replace(' ', '-')}.{launch}"


def direct_place(runtime_dir: Path, name: str, launch: int) -> str:
    """Return the path of a process's plain Unix socket (not ZeroMQ) for urgent messages."""
    return place(runtime_dir, name, launch) + "d"


def trusted_place(runtime_dir: Path, name: str) -> str:
    """Return the path of a front-end's socket for trusted clients, such as the admin process."""
    return f"{reach(runtime_dir)}/{name.replace(' ', '-')}.trusted"


def trusted_places(runtime_dir: Path) -> list[Path]:
    """Return the paths of all sockets for trusted clients, including those of ended front-ends."""
    return sorted(Path(reach(runtime_dir)).glob("*.trusted")) if on_disk.is_dir(runtime_dir) else []


def listen(runtime_dir: Path, name: str, launch: int) -> socket.socket:
    """Create the plain Unix socket on which a process receives urgent messages. The supervisor
    calls this before it forks the process, so that no sender connects too early. Raises OSError."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    try:
        path = direct_place(runtime_dir, name, launch)
        Path(path).unlink(missing_ok=True)
        listener.bind(path)
        listener.listen(64)
    except OSError:
        listener.close()
        raise
    return listener


def is_answered(path: Path) -> bool:
    """Return whether a process listens on the Unix socket at `path`. Raises PermissionError."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as probe:
        try:
            probe.connect(str(path))
        except BlockingIOError:  # it listens, and its queue is full
            return True
        except PermissionError:
            raise
        except OSError:
            return False
    return True


def remove_dead(runtime_dir: Path) -> None:
    """Remove the sockets on which no process listens any more. Raises OSError."""
    for path in Path(reach(runtime_dir)).iterdir():
        if on_disk.is_socket(path) and not is_answered(path):
            path.unlink(missing_ok=True)
