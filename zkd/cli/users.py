"""`zkd users`: who may log in by DIGEST-MD5, in the file that `sasl.users` names.

Only hashes are written. A running server reads the file again by itself (docs/sasl.md).
"""

from __future__ import annotations

import sys
from pathlib import Path

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli import options
from zkd.sasl import users as file_of_users
from zkd.system import textfiles

CLIENTS, SERVERS = "clients", "servers"

_file = click.argument("file", metavar="FILE", type=options.FILE)
_user = options.together(
    _file,
    click.argument("name"),
    options.option(
        "--for-servers", "group", old=["--server"], flag_value=SERVERS, default=CLIENTS,
        help="The user is a server of the ensemble.",
    ),
    options.as_json(),
)  # fmt: skip


@click.group()
def users() -> None:
    """Add and remove users of DIGEST-MD5 in FILE, which the key sasl.users names."""


@users.command()
@_user
def add(file: Path, name: str, group: str, as_json: bool) -> None:
    """Add NAME to FILE, or change the password of NAME. A missing FILE is created.

    The command asks for the password, or reads it from standard input if that is not a terminal.
    """
    existed = file_of_users.set_password(file, group, name, lambda: _password(name))
    text = f"{'changed' if existed else 'added'} {name} in {group} of {file}"
    options.print_result(as_json, {"name": name, "group": group, "added": not existed}, text)


@users.command()
@_user
def remove(file: Path, name: str, group: str, as_json: bool) -> None:
    """Remove NAME from FILE. Existing connections stay open."""
    file_of_users.remove(file, group, name)
    text = f"removed {name} from {group} of {file}"
    options.print_result(as_json, {"name": name, "group": group}, text)


@users.command("list")
@_file
@options.as_json()
def list_(file: Path, as_json: bool) -> None:
    """List the names in FILE."""
    found = file_of_users.read(file)
    if as_json:
        names = {group: sorted(members) for group, members in found.groups.items()}
        options.print_json(names | {"login": found.login or None})
        return
    for group, members in found.groups.items():
        for name in sorted(members):
            own = (
                "  (the name with which this server logs in)"
                if (group, name) == (SERVERS, found.login)
                else ""
            )
            click.echo(f"{printable(group)}  {printable(name)}{own}")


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
