"""Parses connect strings, and distinguishes an address from a CONFIG.

An argument that names a file is a CONFIG. An argument that only looks like a file path is reported
as a missing file, not as an unknown host.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

from zkd.base import on_disk
from zkd.base.addresses import WILDCARDS
from zkd.base.errors import OperatorError
from zkd.base.system import network

DEFAULT_PORT = 2181
DEFAULT_TLS_PORT = 2281
ANY_HOST = WILDCARDS | {""}
_NAME_MAX = 255
"""The longest name of a file. A connect string can be longer."""
_LOOKS_LIKE_A_FILE = re.compile(r"(~|\.{0,2}/).*|[^:,]+\.(cfg|conf|config|properties)")


def address_of(server: str, port: int = DEFAULT_PORT) -> tuple[str, int]:
    """Host and port of "host", "host:port" or "[v6]:port". Raises OperatorError."""
    match = re.fullmatch(r"(?:\[([^\]]+)\]|([^:]+))(?::(\d+))?", server.strip())
    if match is None or not 0 <= int(match[3] or 0) <= 65535:
        raise OperatorError(
            "this is not a valid server address",
            repr(server),
            "specify HOST:PORT",
            code="invalid_address",
        )
    return match[1] or match[2], int(match[3] or port)


def joined(host: str, port: int | str) -> str:
    """The text that `address_of` reads."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split(hosts: str) -> tuple[list[str], str]:
    """The addresses in a connect string, and its chroot with the slash (empty without one). As in
    Apache ZooKeeper, empty entries are ignored; a list of only such entries is one invalid address.
    """
    servers, slash, chroot = hosts.partition("/")
    return [server.strip() for server in servers.split(",") if server.strip()] or [
        ""
    ], slash + chroot


def config_in(server: str) -> Path | None:
    """The file that this argument names; None if it is an address. Raises OperatorError."""
    if names_no_file(server):
        return None
    path = Path(server)
    if on_disk.is_file(path):
        return path
    if (on_disk.is_dir(path) and not is_host(server)) or _LOOKS_LIKE_A_FILE.fullmatch(server):
        mend = "specify HOST:PORT, or the server's CONFIG or dataDir"
        if on_disk.is_dir(path):
            what = "this directory does not contain a server's data"
            raise OperatorError(what, server, mend, code="no_data")
        raise OperatorError("there is no such file", server, mend, code="not_found")
    return None


def names_no_file(server: str) -> bool:
    """Whether an argument is an address that the file system cannot be asked about: it is too long,
    or the current directory is closed, as it often is after `sudo -u zkd`."""
    if len(os.fsencode(server.partition("/")[0])) > _NAME_MAX:
        return True
    is_closed = not os.access(".", os.X_OK, effective_ids=True)
    return is_closed and not _LOOKS_LIKE_A_FILE.fullmatch(server)


def is_host(name: str) -> bool:
    """Whether the name resolves. `zkd ensemble create` names its directories after hosts."""
    try:
        return "/" not in name and bool(name and network.resolve(name))
    except OSError:
        return False
