"""`zkd users`: manage the DIGEST-MD5 users in the `sasl.users` file.

Only hashes are stored. A running server reloads the file automatically (docs/sasl.md).
"""

from __future__ import annotations

import sys
from pathlib import Path

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.sasl import users as file_of_users
from zkd.base.system import textfiles
from zkd.cli import options

CLIENTS, SERVERS = "clients", "servers"

_file = click.argument("file", metavar="FILE", type=options.FILE)
_user = options.together(
    _file,
    click.argument("name"),
    click.option(
        "--for-servers", "group", flag_value=SERVERS, default=CLIENTS,
        help="The user is an ensemble member, not a client.",
    ),
    options.as_json(),
)  # fmt: skip


@click.group(cls=options.Group)
def users() -> None:
    """Manage the DIGEST-MD5 users in FILE, the file named by sasl.users."""


@users.command()
@_user
def add(file: Path, name: str, group: str, as_json: bool) -> None:
    """Add the user NAME to FILE, or change the user's password.

    FILE is created if it does not exist. The command prompts for the password. If standard input is
    not a terminal, it reads the password from there.
    """
    existed = file_of_users.set_password(file, group, name, lambda: _password(name))
    text = f"{'changed' if existed else 'added'} {name} in {group} of {file}"
    options.print_result(as_json, {"name": name, "group": group, "added": not existed}, text)


@users.command()
@_user
def remove(file: Path, name: str, group: str, as_json: bool) -> None:
    """Remove the user NAME from FILE. Existing connections stay open."""
    file_of_users.remove(file, group, name)
    text = f"removed {name} from {group} of {file}"
    options.print_result(as_json, {"name": name, "group": group}, text)


@users.command("list")
@_file
@options.as_json()
def list_(file: Path, as_json: bool) -> None:
    """List the users in FILE."""
    listed = file_of_users.read(file)
    if as_json:
        names = {group: sorted(members) for group, members in listed.groups.items()}
        options.print_json(names | {"login": listed.login or None})
        return
    for group, members in listed.groups.items():
        for name in sorted(members):
            own = "  (this server's own login)" if (group, name) == (SERVERS, listed.login) else ""
            click.echo(f"{printable(group)}  {printable(name)}{own}")


def _password(name: str) -> str:
    if sys.stdin.isatty():
        password = click.prompt(f"password for {name}", hide_input=True, confirmation_prompt=True)
    else:
        line = next(textfiles.lines(sys.stdin.buffer, "standard input"), b"")
        password = textfiles.text_of(line, "the password", "standard input")
    if not password:
        raise OperatorError(
            "the password is empty", "", "provide the password as the first line of standard input"
        )
    return str(password)
