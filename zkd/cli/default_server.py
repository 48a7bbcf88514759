"""Which server a command means if it names none.

The order is the same for all commands: the profile, the server that `zkd serve` runs in the current
directory if it has data there, the installed service, and last the defaults of `zkd serve`.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import Any, Final

import click

from zkd.base.errors import OperatorError
from zkd.client.addresses import DEFAULT_PORT, DEFAULT_TLS_PORT, address_of, split
from zkd.client.profile import VARIABLE, Profile, read_profile
from zkd.client.target import _has_data_here, _service_config

Command = Callable[..., Any]
_GIVEN: Final = "zkd.profile"


def _remember(context: click.Context, _: click.Parameter, file: str | None) -> None:
    if file is not None:
        context.meta[_GIVEN] = file


def profile_option(command: Command) -> Command:
    """The option --profile; `named_profile` has its value."""
    return click.option(
        "--profile", type=click.Path(readable=False), metavar="FILE", expose_value=False,
        callback=_remember,
        help=f"File that names the servers, certificates and login. [default: ${VARIABLE}]",
    )(command)  # fmt: skip


def named_profile() -> Profile | None:
    """The profile of --profile or the variable; None without either. Raises OperatorError.

    An empty --profile gives an empty profile, and so switches other profiles off.
    """
    context = click.get_current_context(silent=True)
    file = context.meta.get(_GIVEN) if context is not None else None
    if file == "":
        return Profile()
    file = file or os.environ.get(VARIABLE)
    return read_profile(Path(file)) if file else None


def default_config() -> Path | None:
    """The CONFIG of the server on this machine; None for `zkd serve` without a file.

    Raises OperatorError if the profile names servers, and this machine has no default server."""
    config, profile = config_if_any(), named_profile()
    if config is None and profile is not None and profile.servers and not _has_data_here():
        raise OperatorError(
            "this command needs the files of a server, but the profile has only addresses",
            str(profile.path),
            "run it on the machine of a server, or give that server's CONFIG",
        )
    return config


def config_if_any() -> Path | None:
    """`default_config` for a command that can also work without a server.

    Raises OperatorError if that would be the service, and the profile lists only other servers.
    """
    profile = named_profile() or Profile()
    if profile.config is not None:
        return profile.config
    path = _service_config()
    if path is not None and profile.servers is not None and _is_another(path, profile.servers):
        raise OperatorError(
            f"the profile does not name the server of {path}",
            str(profile.path),
            "this command works on the machine of a server: run it there, or give a CONFIG",
        )
    return path


def _is_another(path: Path, servers: str) -> bool:
    """Whether none of the addresses is a client port of this CONFIG on this machine."""
    from zkd import config as configuration
    from zkd.local.listeners import local_addresses

    try:
        config = configuration.load(path, {})
    except OperatorError:  # the command reports it
        return False
    ports = (config.listen_port, config.secure_listen_port)
    for server, default in product(split(servers)[0], (DEFAULT_PORT, DEFAULT_TLS_PORT)):
        host, port = address_of(server, default)
        with suppress(OperatorError):
            if port in ports and local_addresses(host):
                return False
    return True
