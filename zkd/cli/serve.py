"""`zkd serve [CONFIG]`: run a server in the foreground.

The command line is parsed without click, because this module must not import more than the
supervisor does.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence

from zkd.base.errors import OperatorError

USAGE = """\
Usage: zkd serve [OPTIONS] [CONFIG]

  Run a server in the foreground until SIGTERM or Ctrl-C.

  CONFIG is a ZooKeeper configuration file (zoo.cfg). Without CONFIG, the
  server runs standalone on 127.0.0.1:2181 and stores its data in ./zkd-data.
  The log goes to standard error.

Options:
  --set KEY=VALUE  Override a key of CONFIG; may be repeated.
  --help           Show this message and exit.
"""

_MEND = "see zkd serve --help"


def parse(arguments: Sequence[str]) -> tuple[str | None, dict[str, str]]:
    """The configuration file, or None, and the settings of `--set`; the last of a key wins.

    Raises OperatorError for anything else.
    """
    config: str | None = None
    overrides: dict[str, str] = {}
    rest = list(arguments)
    options_end = False
    while rest:
        argument = rest.pop(0)
        if options_end or not argument.startswith("-") or argument == "-":
            if config is not None:
                raise OperatorError(
                    "more than one configuration file", argument, _MEND, code="usage"
                )
            config = argument
        elif argument == "--":
            options_end = True
        elif argument == "--set" or argument.startswith("--set="):
            if argument == "--set" and not rest:
                raise OperatorError(
                    "--set requires KEY=VALUE", "the command line", _MEND, code="usage"
                )
            pair = rest.pop(0) if argument == "--set" else argument.removeprefix("--set=")
            key, equals, value = pair.partition("=")
            if not equals or not key.strip():
                raise OperatorError("--set requires KEY=VALUE", repr(pair), _MEND, code="usage")
            overrides[key.strip()] = value.strip()
        else:
            raise OperatorError("unknown option", argument, _MEND, code="usage")
    return config, overrides


def wants_help(arguments: Sequence[str]) -> bool:
    """Whether the command line asks for the usage, and starts no server."""
    return "--help" in arguments or "-h" in arguments


def serve(arguments: Sequence[str]) -> int:
    """Run a server as the command line says; the exit status."""
    if wants_help(arguments):
        sys.stdout.write(USAGE)
        return 0
    config, overrides = parse(arguments)
    from zkd.server.supervisor.process import run
    from zkd.server.supervisor.systemd import Systemd

    try:
        run(config, overrides)
    except OperatorError as error:
        Systemd(os.environ).refused(error)
        raise
    return 0


def refusal_status(error: OperatorError) -> int:
    """The exit status of a refused start: 2, or for a fault in the configuration the status that
    the unit asks for, after which systemd does not try again."""
    from zkd.config import ConfigError

    wanted = os.environ.get("ZKD_CONFIG_FAULT_STATUS", "")
    # myid is missing as long as its disk is not mounted.
    lasting = isinstance(error, ConfigError) and any(
        finding.key != "myid" for finding in error.findings
    )
    return int(wanted) if lasting and wanted.isdecimal() else 2
