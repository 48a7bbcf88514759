"""The options of all commands that connect to a client port. They become one `Access`."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from pathlib import Path
from typing import Any, Final

import click

from zkd.cli.default_server import Command, named_profile, profile_option
from zkd.client.access import PASSWORD
from zkd.client.target import Target
from zkd.client.tls import NO_CHECK

SERVERS: Final = "HOST:PORT,...|CONFIG"
_FILE: Final = click.Path(readable=False)
_OPTIONS: Final = (
    profile_option,
    click.option(
        "--ca", type=_FILE, metavar="FILE",
        help="Use TLS; the CA certificate of the servers, in PEM.",
    ),
    click.option(
        "--cert", type=_FILE, metavar="FILE",
        help="Use TLS; the client's key and certificate, in one PEM file.",
    ),
    click.option(
        NO_CHECK, "any_host", is_flag=True,
        help="Accept a certificate that was issued for another host.",
    ),
    click.option(
        "-a", "--auth", multiple=True, metavar="SCHEME:CREDENTIAL",
        help="Log in; may be repeated. digest:USER and sasl:USER ask for the password.",
    ),
    click.option(
        "--password-file", type=click.Path(exists=True, dir_okay=False, path_type=Path),
        metavar="FILE",
        help=f"File with the password for --auth in its first line, like {PASSWORD}.",
    ),
)  # fmt: skip


def connecting(timeout_s: float, timeout_help: str) -> Callable[[Command], Command]:
    """A decorator that adds the options, and passes them to the command as `access`.

    The command's parameters `server` and `servers` go into `access`, too.
    """
    timeout = click.option(
        "-t", "--timeout", type=click.FloatRange(min=0, min_open=True),
        default=timeout_s, show_default=True, metavar="SECONDS", help=timeout_help,
    )  # fmt: skip

    def decorate(command: Command) -> Command:
        @wraps(command)
        def with_access(*arguments: Any, **options: Any) -> Any:
            server, servers = options.pop("server", None), options.pop("servers", None)
            if server is not None and servers is not None:
                raise click.UsageError("give the servers only once, with --server or without")
            access = Target(
                options.pop("timeout"),
                options.pop("ca"),
                options.pop("cert"),
                options.pop("auth"),
                options.pop("password_file"),
                verifies_host=not options.pop("any_host"),
                given=server or servers or None,
                named=named_profile(),
            )
            return command(*arguments, access=access, **options)

        decorated: Command = with_access
        for option in reversed((timeout, *_OPTIONS)):
            decorated = option(decorated)
        return decorated

    return decorate


asking: Final = connecting(5.0, "How long to wait for each answer.")
"""For commands that ask by four-letter words."""
in_a_session: Final = connecting(
    30.0, "Session timeout; also the longest wait for a connection and for an answer."
)
"""For commands that work on znodes."""


def from_any_member(command: Command) -> Command:
    """The argument and the option that name one server or more."""
    option = click.option(
        "-s", "--server", "servers", metavar=SERVERS,
        help="The same as the argument, as in `zkd shell`.",
    )  # fmt: skip
    return click.argument("server", metavar=f"[{SERVERS}]", required=False)(option(command))
