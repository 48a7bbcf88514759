"""Writes the configuration that a new server starts with before it becomes a member."""

from __future__ import annotations

import os
import shutil
from dataclasses import replace
from pathlib import Path

from zkd.base.addresses import WILDCARDS
from zkd.base.errors import OperatorError
from zkd.base.system.files import make_durable
from zkd.config import dynamic_files, properties
from zkd.config.servers import OBSERVER, Endpoint, Membership, ServerLine
from zkd.ops.client.addresses import ANY_HOST, config_in
from zkd.ops.ensemble.changes import as_listed

_CLIENT_KEYS = ("clientport", "clientportaddress", "secureclientport", "secureclientportaddress")


def source_for(file: Path, server: str) -> Path:
    """Return the CONFIG from which `file` is made. Raises OperatorError if it cannot be made."""
    if (source := config_in(server)) is None:
        raise OperatorError("--write requires a member's CONFIG in -s")
    if file.exists():
        raise OperatorError("the file already exists", str(file), "choose another name")
    if not os.access(where := file.absolute().parent, os.W_OK):
        raise OperatorError(
            "this directory is not writable", str(where), "choose another directory"
        )
    return source


def write(file: Path, source: Path, membership: Membership, line: ServerLine) -> None:
    """Write the new server's configuration with the mode of the member's configuration."""
    text = properties.decode(source.read_bytes())
    file.touch(0o600)  # there may be secrets in it
    shutil.copymode(source, file)
    file.write_text(for_new_server(text, membership, line))
    make_durable(file)


def for_new_server(text: str, membership: Membership, line: ServerLine) -> str:
    """The text of a member's zoo.cfg with the lines of all members and that of the new server.

    It is an observer there: it finds the leader however many voters there are, gets all data, and
    waits for its role. Its client port is there twice, as its line is its own only once it has its
    number.
    """
    listed = as_listed(line, membership)
    secure = line.secure_client or listed.secure_client or _secure_port(text, line)
    kept = [dynamic_files.without_members(text, _CLIENT_KEYS).rstrip()]
    for key, endpoint in (("clientPort", line.client), ("secureClientPort", secure)):
        if endpoint is not None:
            kept.append(f"{key}={endpoint.port}")
            if endpoint.host not in ANY_HOST:
                kept.append(f"{key}Address={endpoint.host}")
    servers = dict(membership.servers) | {line.id: replace(listed, role=OBSERVER)}
    members = replace(membership, servers=servers).text().split("\n")[:-1]
    return "\n".join([*kept, *members]) + "\n"


def _secure_port(text: str, line: ServerLine) -> Endpoint | None:
    """The TLS port of a member's zoo.cfg, for the new server. If the member listens on one address,
    the new server listens on the host of its line."""
    values = {entry.key.lower(): entry.value.strip() for entry in properties.parse(text)[0]}
    port = values.get("secureclientport", "")
    if not port.isdecimal():
        return None
    is_bound = values.get("secureclientportaddress", "0.0.0.0") not in WILDCARDS
    return Endpoint(line.addresses[0].host if is_bound else "0.0.0.0", int(port))
