"""`zkd users`: who may log in by DIGEST-MD5, in the file that `sasl.users` names.

Only hashes are written. A running server reads the file again by itself (docs/sasl.md).
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.sasl import users as file_of_users
from zkd.system import textfiles

CLIENTS, SERVERS = "clients", "servers"

_file = click.argument("file", metavar="FILE", type=click.Path(path_type=Path))
_name = click.argument("name")
_server = click.option(
    "--server",
    "group",
    flag_value=SERVERS,
    default=CLIENTS,
    help="The user is a server of the ensemble.",
)


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
def users() -> None:
    """Add and remove users of DIGEST-MD5 in FILE, which the key sasl.users names."""


@users.command()
@_file
@_name
@_server
def add(file: Path, name: str, group: str) -> None:
    """Add NAME to FILE, or change the password of NAME. A missing FILE is created.

    The command asks for the password, or reads it from standard input if that is not a terminal.
    """
    if not name.isprintable() or not name:
        raise OperatorError("a user name must consist of printable characters", repr(name))
    data = file_of_users.document(file) if file.exists() else {}
    had = _change(data, group, name, file_of_users.hashed(name, group, _password(name)))
    file_of_users.write(file, data)
    click.echo(f"{'changed' if had else 'added'} {name} in {group} of {file}")


@users.command()
@_file
@_name
@_server
def remove(file: Path, name: str, group: str) -> None:
    """Remove NAME from FILE. Existing connections stay open."""
    data = file_of_users.document(file)
    if not _change(data, group, name, None):
        raise OperatorError(f"there is no {name} in {group}", str(file))
    if data.get("login") == name and group == SERVERS:
        del data["login"]
    file_of_users.write(file, data)
    click.echo(f"removed {name} from {group} of {file}")


@users.command("list")
@_file
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def list_(file: Path, as_json: bool) -> None:
    """List the names in FILE."""
    found = file_of_users.read(file)
    if as_json:
        names = {group: sorted(members) for group, members in found.groups.items()}
        click.echo(json.dumps(names | {"login": found.login or None}))
        return
    for group, members in found.groups.items():
        for name in sorted(members):
            own = (
                "  (the name with which this server logs in)"
                if (group, name) == (SERVERS, found.login)
                else ""
            )
            click.echo(f"{printable(group)}  {printable(name)}{own}")


def _change(data: dict[str, Any], group: str, name: str, said: dict[str, str] | None) -> bool:
    """Set or remove a user; whether there was one."""
    members = data.get(group) or {}
    had = members.pop(name, None) is not None
    if said is not None:
        members[name] = said
    data[group] = members
    return had


def _password(name: str) -> str:
    if sys.stdin.isatty():
        password = click.prompt(f"password of {name}", hide_input=True, confirmation_prompt=True)
    else:
        line = next(textfiles.lines(sys.stdin.buffer, "standard input"), b"")
        password = textfiles.text_of(line, "the password", "standard input")
    if not password:
        raise OperatorError(
            "the password is empty", "", "give the password as the first line of the input"
        )
    return str(password)
