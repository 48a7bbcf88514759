"""The shell's commands about quotas: setquota, listquota, delquota."""

from __future__ import annotations

from zkd.cli.shell_commands import COMMANDS, Surroundings, command
from zkd.cli.shell_text import Arguments, ShellError
from zkd.client import quotas
from zkd.client.text import check_path

_OF_OPTION = {"n": quotas.COUNT, "b": quotas.BYTES, "N": quotas.COUNT_HARD, "B": quotas.BYTES_HARD}


@command("listquota", "path", arguments=1, reads=True)
def list_quota(shell: Surroundings, a: Arguments) -> None:
    """Show the quota of a path and its use."""
    path = check_path(a.words[0])
    shell.err(f"absolute path is {quotas.limits_path(path)}")
    limits, stats = quotas.limits_and_usage(shell.client, path)
    if shell.as_json:
        shell.emit({"path": path, "limits": limits, "usage": stats})
    else:
        shell.out(f"Output quota for {path} {quotas.format_track(limits)}")
        shell.out(f"Output stat for {path} {quotas.format_track(stats)}")


@command("setquota", "-n|-b|-N|-B val path", "", "nbNB", arguments=1)
def set_quota(shell: Surroundings, a: Arguments) -> None:
    """Limit the nodes or bytes below a path: -n, -b soft (a warning), -N, -B hard (refused)."""
    path = check_path(a.words[0])
    if path.startswith(quotas.ROOT):
        raise ShellError(f"cannot set a quota under the path: {quotas.ROOT}")
    for what, used in quotas.set_limits(shell.client, path, _wanted(a)).items():
        shell.out(f"[Warning]: the {what} quota you create is less than the existing {what}:{used}")


def _wanted(a: Arguments) -> dict[str, int]:
    """The limit that is asked for; exactly one option is allowed, as in zkCli."""
    if len(a.options) != 1:
        raise ShellError(COMMANDS["setquota"].usage_line)
    option, text = next(iter(a.options.items()))
    try:
        value = int(text)
    except ValueError:
        raise ShellError("NumberFormatException happens when parsing the option value") from None
    if option in "nN" and value <= 0:
        raise ShellError("the num quota must be greater than zero")
    if option in "bB" and value < 0:
        raise ShellError("the bytes quota must be greater than or equal to zero")
    return {_OF_OPTION[option]: value}


@command("delquota", "[-n|-b|-N|-B] path", "nbNB", arguments=1)
def del_quota(shell: Surroundings, a: Arguments) -> None:
    """Remove one limit of a quota, or all."""
    path = check_path(a.words[0])
    if len(a.options) > 1:
        raise ShellError(COMMANDS["delquota"].usage_line)
    quotas.remove(shell.client, path, next((_OF_OPTION[one] for one in a.options), None))
