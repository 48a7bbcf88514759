"""Which server a command means: HOST:PORT or CONFIG, for all commands that look at one that runs.

An argument that names a file is a CONFIG. One that only looks like the path of a file is an error
that says so, rather than the name of a host which does not exist.
"""

from __future__ import annotations

import re
from pathlib import Path

from zkd.errors import OperatorError

DEFAULT_PORT = 2181
DEFAULT = f"localhost:{DEFAULT_PORT}"
_LOOKS_LIKE_A_FILE = re.compile(r"(~|\.{0,2}/).*|[^:,]+\.(cfg|conf|config|properties)")


def address_of(server: str) -> tuple[str, int]:
    """Host and port of "host", "host:port" or "[v6]:port". Raises OperatorError."""
    match = re.fullmatch(r"(?:\[([^\]]+)\]|([^:]+))(?::(\d+))?", server.strip())
    if match is None or not 0 <= int(match[3] or 0) <= 65535:
        raise OperatorError("this is not the address of a server", repr(server), "give HOST:PORT")
    return match[1] or match[2], int(match[3] or DEFAULT_PORT)


def config_in(server: str) -> Path | None:
    """The file that this argument names; None if it is an address. Raises OperatorError."""
    path = Path(server)
    if path.is_file():
        return path
    if path.is_dir() or _LOOKS_LIKE_A_FILE.fullmatch(server):
        what = "this is a folder" if path.is_dir() else "there is no such file"
        raise OperatorError(what, server, "give HOST:PORT, or the CONFIG of the server")
    return None


def request_max_of(server: str) -> int | None:
    """The longest request that the server of this CONFIG takes; None if it is an address."""
    path = config_in(server)
    if path is None:
        return None
    from zkd import config as configuration

    return configuration.load(path, {}).jute_maxbuffer


def hosts_of(server: str, *, secure: bool = False) -> str:
    """The connect string that this argument is or, for a CONFIG, the address of its server.

    `secure`: that of its port for TLS. Raises OperatorError."""
    path = config_in(server)
    if path is None:
        return server
    from zkd import config as configuration
    from zkd.cli.own_port import require_own

    config = configuration.load(path, {})
    port = config.secure_listen_port if secure else config.listen_port
    if port == -1:
        mend = "leave --ca and --cert out" if secure else "give --ca and --cert"
        raise OperatorError("the server has no such client port", str(path), mend)
    host = config.secure_listen_address if secure else config.listen_address
    if host in ("", "0.0.0.0", "::"):
        host = "localhost"
    require_own(config, host, port)
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
