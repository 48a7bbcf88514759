"""Which servers the commands for subtrees work with, and how they log in there."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from zkd.base.errors import OperatorError
from zkd.cli.connecting import from_any_member, in_a_session
from zkd.cli.default_server import Command
from zkd.client.access import Access, session

if TYPE_CHECKING:
    from zkd.client.session import Client


def as_a_client(command: Command) -> Command:
    """The argument and the options that become the command's `access`."""
    return from_any_member(in_a_session(command))


@contextmanager
def connected(access: Access) -> Iterator[Client]:
    """A client of the command's servers. Its session ends with the context.

    Raises OperatorError if there is no connection, and in place of a ZkError that was not handled.
    """
    from zkd.client.session import ZkError
    from zkd.client.text import explain

    try:
        with session(access.hosts, access, access.timeout_s) as client:
            yield client
    except ZkError as error:
        raise OperatorError(explain(error), access.hosts) from None


def longest_request(access: Access) -> int:
    """`jute.maxbuffer` of the servers: the value in CONFIG, or else the default."""
    from zkd.client.session import REQUEST_MAX

    return access.config.jute_maxbuffer if access.config is not None else REQUEST_MAX


def checked(path: str) -> str:
    """A path of a znode from the command line. Raises OperatorError."""
    from zkd.client.text import ShellError, check_path

    try:
        return check_path(path)
    except ShellError as error:
        raise OperatorError(error.message, path, "give a path such as /app") from None
