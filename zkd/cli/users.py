"""`zkd users`: manage the DIGEST-MD5 users in the `sasl.users` file.

Only hashes are stored. A running server reloads the file automatically (docs/sasl.md).
"""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import Any

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.sasl import digest
from zkd.base.sasl import users as file_of_users
from zkd.base.system import textfiles
from zkd.cli import options, terminal, withdrawal
from zkd.ops.ensemble.withdrawal import of_password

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
@click.option("--keep-old", is_flag=True, help="Keep the previous password valid, for a rotation.")
def add(file: Path, name: str, group: str, as_json: bool, keep_old: bool) -> None:
    """Add the user NAME to FILE, or change the user's password.

    FILE is created if it does not exist. The command prompts for the password. If standard input is
    not a terminal, it reads the password from there.

    Without --keep-old, a client that has the previous password fails when it next connects.
    """
    ask = partial(_password, name)
    existed, dropped, has_old = file_of_users.set_password(
        file, group, name, ask, keep_old=keep_old
    )
    text = f"{'changed' if existed else 'added'} {name} in {group} of {file}"
    if has_old:
        text += "; the old password is valid until `zkd users remove --old`"
    options.print_result(as_json, {"name": name, "group": group, "added": not existed}, text)
    if dropped:
        harm = "loses its session and its locks" if group == CLIENTS else "cannot join the others"
        terminal.warn(f"when a holder of the previous password next connects, it {harm}")
        terminal.warn("to rotate instead, set that password again, then this one with --keep-old")


@users.command()
@_user
@click.option("--old", is_flag=True, help="Withdraw only the old password, to end a rotation.")
@withdrawal.check_options
def remove(file: Path, name: str, group: str, as_json: bool, old: bool, **check: Any) -> None:
    """Remove the user NAME from FILE, or its old password. Existing connections stay open.

    With --old, the command first asks the server on this host who still uses the old password. If
    a caller or a member does, or if a member does not answer, the command needs a confirmation.
    """
    result = {"name": name, "group": group}
    if not old:
        if check["plan"] or check["target"].is_named:
            raise click.UsageError("--plan and --server require --old")
        if file_of_users.has_old(file, group, name) and not check["yes"]:
            mend = "to end the rotation, add --old; to remove the user, add --yes"
            options.confirm(f"{name} has two passwords. Remove the user with both?", mend)
        file_of_users.remove(file, group, name)
        options.print_result(as_json, result, f"removed {name} from {group} of {file}")
    elif (keys := file_of_users.keys_of(file, group, name))[digest.OLD]:
        find = partial(of_password, group, name, keys)
        remove_old = partial(file_of_users.remove_old, file, group, name)
        what = f"the old password of {name} from {file}"
        withdrawal.withdraw(what, find, remove_old, as_json=as_json, **check)
    else:
        options.print_result(as_json, result, f"{name} has no old password in {file}")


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
            old = "  (also has an old password)" if members[name][digest.OLD] else ""
            click.echo(f"{printable(group)}  {printable(name)}{own}{old}")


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
