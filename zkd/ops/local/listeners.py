"""Finds the local zkd server that listens on a port, and checks that it is the intended one.

Read from Linux's /proc: the process that has the listening socket also has the Unix sockets by
which the server's processes talk to each other, and their directory is what `zkd sessions` needs.
Only the server's own user and root may look into its processes, and only they may ask them.
psutil gives neither a socket's user, nor all processes that share it, nor a path with blanks.
"""

from __future__ import annotations

import contextlib
import os
import re
import socket
import sys
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError, os_errors_as
from zkd.base.system import network
from zkd.config import Config, holder
from zkd.config.runtime import of_a_running_server
from zkd.storage.files import TREES, is_locked

PROC = Path("/proc")
LISTENING = "0A"
_SOCKET = re.compile(r"socket:\[(\d+)\]")
_OF_A_SERVER = re.compile(r"frontend-\d+\.\d+")


def folder_of(host: str, port: int) -> Path:
    """The directory of the sockets of the server that listens there. Raises OperatorError."""
    where = f"{host}:{port}"
    addresses = local_addresses(host)
    if not addresses:
        raise OperatorError(
            "this command must run on the server's machine, but the address belongs to another "
            "machine",
            where,
            "run the command there",
        )
    folder = folder_at(addresses, port)
    if folder is None:
        raise OperatorError(
            "no zkd server on this machine is listening there, or this user cannot access it",
            where,
            "run this as the server's user or as root, or specify the server's CONFIG",
            code="not_running",
        )
    return folder


def local_addresses(host: str) -> set[bytes]:
    """Those of the host's addresses that belong to this machine, as 4 or 16 bytes."""
    with os_errors_as("cannot resolve the host name", host):
        places = filter(network.is_local, network.resolve(host))
    return {socket.inet_pton(place.family, place.host.partition("%")[0]) for place in places}


def is_this_host(host: str) -> bool:
    """Return whether a host is this machine; False if its name cannot be resolved."""
    try:
        return bool(local_addresses(host))
    except OperatorError:
        return False


def process_at(port: int) -> str:
    """The process that listens on a port, as `title (pid N)`; empty if it cannot be seen."""
    listening = _listening(None, port).keys()
    for process, inodes in _sockets_of_processes():
        if not listening.isdisjoint(inodes):
            with contextlib.suppress(OSError):
                title = (process / "cmdline").read_text(errors="replace").replace("\0", " ")
                return f"{title.strip()} (pid {process.name})"
    return ""


def users_at(addresses: set[bytes], port: int) -> set[int]:
    """The users whose sockets listen on this port for one of these addresses."""
    return set(_listening(addresses, port).values())


def _listening(addresses: set[bytes] | None, port: int) -> dict[str, int]:
    """Return the user ID of each socket that listens on `port` at one of `addresses`, by the
    socket's inode. None for `addresses` matches any address."""
    listening = {}
    for name in ("tcp", "tcp6"):
        for fields in _rows(PROC / "net" / name):
            listens_at, colon, hexadecimal = fields[1].partition(":")
            if colon and fields[3] == LISTENING and int(hexadecimal, 16) == port:
                packed = packed_address(listens_at)
                if addresses is None or not any(packed) or packed in addresses:
                    listening[fields[9]] = int(fields[7])
    return listening


def packed_address(text: str) -> bytes:
    """An address in /proc/net/tcp, which has 32-bit words in the machine's order of bytes."""
    words = (int(text[at : at + 8], 16) for at in range(0, len(text), 8))
    packed = b"".join(word.to_bytes(4, sys.byteorder) for word in words)
    mapped = packed[:12] == bytes(10) + b"\xff\xff"
    return packed[12:] if mapped else packed


def folder_at(addresses: set[bytes], port: int) -> Path | None:
    """The directory of the sockets of the zkd server that listens there, if this user can see
    one."""
    listening = set(_listening(addresses, port))
    if not listening:
        return None
    places = {fields[6]: Path(fields[7]) for fields in _rows(PROC / "net" / "unix", 8)}
    for process, inodes in _sockets_of_processes():
        if not listening.isdisjoint(inodes):
            for inode in inodes & places.keys():
                if _OF_A_SERVER.fullmatch(places[inode].name):
                    return _seen_from_here(places[inode].parent, process)
    return None


def _seen_from_here(folder: Path, process: Path) -> Path:
    """The directory in which a process has bound a socket; a long path is /proc/self/fd/N there
    (zkd/base/bus/places.py)."""
    if folder.parent == PROC / "self" / "fd":
        return (process / "fd" / folder.name).readlink()
    return folder


def _rows(path: Path, least: int = 10) -> Iterator[list[str]]:
    with contextlib.suppress(FileNotFoundError):
        for line in path.read_text(errors="surrogateescape").splitlines()[1:]:
            fields = line.split(maxsplit=7 if least == 8 else -1)
            if len(fields) >= least:
                yield fields


def _sockets_of_processes() -> Iterator[tuple[Path, set[str]]]:
    """The processes that this user may look into, each with the inodes of its sockets."""
    for process in PROC.glob("[0-9]*"):
        with contextlib.suppress(OSError):
            yield process, set(_sockets((process / "fd").iterdir()))


def _sockets(files: Iterable[Path]) -> Iterator[str]:
    for file in files:
        with contextlib.suppress(OSError):
            if match := _SOCKET.fullmatch(str(file.readlink())):
                yield match[1]


# -- whether a port belongs to a configuration's own server ----------------------------------------
# A command for a copied data directory must not reach the original server, whose ports the copy's
# zoo.cfg may still name. A CONFIG whose dataDir has no data of zkd on this machine, or is closed to
# this user, only gives an address and is not checked.

STARTS_WITHIN_S: Final = 1.0
"""How long a starting server may have its ports without its sockets."""
_POLL_S: Final = 0.1


def require_own(config: Config, host: str, port: int) -> None:
    """Raise OperatorError if another server than `config`'s would answer there."""
    if not _has_data(config):
        return
    end = time.monotonic() + STARTS_WITHIN_S
    while _is_foreign(config, host, port):
        if time.monotonic() > end:
            what = f"{host}:{port} is not the address of a server running on {config.data_dir}"
            mend = "specify the server's HOST:PORT"
            if config.source is not None:
                mend = (
                    "if that directory is a copy, set different ports in this file; to reach the "
                    f"server at that address, specify {host}:{port} instead of the file"
                )
            where = str(config.source or config.data_dir)
            raise OperatorError(what, where, mend, code="other_server")
        time.sleep(_POLL_S)


def is_abandoned(config: Config) -> bool:
    """Whether dataDir has data on which no server runs."""
    return _has_data(config) and _own_sockets(config) is None and not _may_be_locked(config)


def _own_sockets(config: Config) -> Path | None:
    try:
        return of_a_running_server(config.data_dir, config.runtime_dir)
    except PermissionError:  # the sockets of another user, who may be running the original
        return None


def _may_be_locked(config: Config) -> bool:
    """Whether dataDir is locked, or its lock cannot be examined. The lock also reveals a server of
    another user or in another container."""
    try:
        return is_locked(config.data_dir)
    except PermissionError:
        return True


def _has_data(config: Config) -> bool:
    return os.access(config.data_dir, os.R_OK | os.X_OK) and any(config.data_dir.glob(TREES))


def _is_foreign(config: Config, host: str, port: int) -> bool:
    try:
        addresses = local_addresses(host)
    except OperatorError:  # the command reports the unknown name
        return False
    users = users_at(addresses, port)
    if addresses and not users:
        return False  # the command reports that nothing listens
    own = _own_sockets(config)
    if own is None and not _may_be_locked(config):
        return True
    if not addresses:
        return own is not None  # otherwise the server is in a container that shares the volume
    folder = folder_at(addresses, port)
    if folder is not None and on_disk.is_dir(folder):
        return not holder.holds(folder, config.data_dir)
    return own is not None and users != {own.stat().st_uid}
