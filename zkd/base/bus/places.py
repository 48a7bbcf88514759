"""The paths of the processes' inboxes in the server's private runtime directory.

Apart from the sockets themselves, so that the supervisor can bind a child's listener before it
forks without having ZeroMQ in its address space.
"""

from __future__ import annotations

import os
import socket
from pathlib import Path
from typing import Final

UNIX: Final = "unix"
ZEROMQ: Final = "zeromq"
TRANSPORTS: Final = (UNIX, ZEROMQ)
"""The values of `bus.transport`, which selects the sockets for the messages of a write."""
SOCKETS_NAME = "run"
"""The directory in dataDir that holds the sockets if no other place can."""
SOCKETS_RECORD = "runtime.dir"
"""The file in dataDir that names the directory of the sockets while the server runs."""
SOCKET_PATH_MAX = 107
"""Longest path of a Unix socket in bytes (unix(7))."""
SOCKET_NAME_MAX = 27
"""Longest name of a socket inside the directory, with the slash before it."""
_descriptors: dict[Path, int] = {}
"""Open directories whose paths are too long for a socket; a forked process inherits them."""


def short_enough(directory: Path) -> bool:
    """Whether the path of a directory leaves room for the name of a socket in it."""
    return len(os.fsencode(directory)) + SOCKET_NAME_MAX <= SOCKET_PATH_MAX


def reach(directory: Path) -> str:
    """Return a name of the directory that is short enough to append a socket's name.

    The name of a long path is /proc/self/fd/N, which is valid in this process and in its forks. It
    stays the same when the directory is removed and made again, because ZeroMQ connects again by
    it. Raises OSError if the directory has never been there.
    """
    if short_enough(directory):
        return str(directory)
    known = _descriptors.get(directory)
    try:
        if known is None or not os.path.samestat(os.fstat(known), directory.stat()):
            opened = os.open(directory, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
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
    """Return the path of the listener for a process's stream connections."""
    return place(runtime_dir, name, launch) + "d"


def trusted_place(runtime_dir: Path, name: str) -> str:
    """Return the path of a front-end's socket for trusted clients, such as the admin process. It is
    the same in all launches."""
    return f"{reach(runtime_dir)}/{name.replace(' ', '-')}.trusted"


def trusted_places(runtime_dir: Path) -> list[Path]:
    """Return the paths of all sockets for trusted clients, including those of ended front-ends."""
    return sorted(Path(reach(runtime_dir)).glob("*.trusted")) if runtime_dir.is_dir() else []


def is_there(path: str) -> bool:
    """Whether a socket exists. Each process asks once a second, and pathlib would intern the name
    each time, until Python doubles its table of interned strings."""
    return os.path.exists(path)  # noqa: PTH110


def listen(runtime_dir: Path, name: str, launch: int) -> socket.socket:
    """Bind the listener for a process's stream connections. The supervisor calls this before the
    fork, so that no sender connects too early. Raises OSError."""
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
    """Whether a process listens on a socket; False for anything that is no socket.

    `path` is short enough for a socket. Raises PermissionError.
    """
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
        if path.is_socket() and not is_answered(path):
            path.unlink(missing_ok=True)
