"""`zkd doctor`: checks to run when something seems wrong with a server or an ensemble."""

from __future__ import annotations

import os
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Final

import click

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.cli import options
from zkd.cli.terminal import say, tell
from zkd.config import Config
from zkd.config.exposures import Exposure
from zkd.ops.client.addresses import is_host
from zkd.ops.client.target import Target
from zkd.ops.diagnosis import checkup, file_modes
from zkd.ops.diagnosis.examination import Examined
from zkd.ops.diagnosis.tree_checks import (
    KEPT_EVERY,
    Comparison,
    PortsUnknown,
    compare_trees,
    servers_of,
)
from zkd.ops.local.server_files import is_configuration
from zkd.ops.reasons import one_line, reason_lists

_ALONE = (
    "warning: only one server was queried, so no trees were compared; specify the addresses of "
    "all members, or the CONFIG of one member"
)


class Doctor(options.Group):
    """A group in which the option `--bundle` means the subcommand `bundle`, and no subcommand means
    `all`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Replace `--bundle` and `--bundle=FILE` before click reads the arguments."""
        flags = [argument for argument in args if argument.partition("=")[0] == "--bundle"]
        if flags and args[0] not in self.commands:
            files = filter(None, (flag.partition("=")[2] for flag in flags))
            args = ["bundle", *files, *(argument for argument in args if argument not in flags)]
        elif not args or (_is_argument(args[0]) and args[0] not in self.commands):
            args = ["all", *args]
        return super().parse_args(ctx, args)


def _is_argument(word: str) -> bool:
    """Whether a word is an option, an address or a file, and so no mistyped subcommand."""
    if word.startswith("-"):
        return word not in ("-h", "--help")
    return not set(word).isdisjoint(".:,/") or os.path.lexists(word) or is_host(word)


@click.group(cls=Doctor)
@click.option("--bundle", is_flag=True, expose_value=False, help="Same as `zkd doctor bundle`.")
def doctor() -> None:
    """Diagnose problems of running servers. The default COMMAND is `all`."""


@doctor.command("all")
@options.server(options.ANSWER_S)
@options.as_json()
def all_(target: Target, as_json: bool) -> None:
    """Check the local server's file permissions, the state of all members, and their trees.

    The command includes `zkd doctor files` and `zkd doctor digest` where they apply, and changes
    nothing. On a member's host, it also shows the problems that all other members report.

    Exit status: 0 if there are at most warnings, 1 if there are errors. Every critical problem is
    an error. So are exposed files, differing trees, a refused reload, and refused connections or
    requests. A member that SERVER does not name causes only warnings.
    """
    try:
        names, alone = servers_of(target), _ALONE
    except PortsUnknown as error:
        names = target.addresses
        alone = f"warning: no trees were compared: {error.what}; {error.mend}"
    local = file_modes.local_files(target)
    exposed = [] if local is None else file_modes.wrong_permissions(local)
    if local is not None and not as_json:
        _print_files(local, exposed)
    with ThreadPoolExecutor(1) as thread:  # so that a hung server is waited for only once
        comparing = thread.submit(compare_trees, target, names) if len(names) > 1 else None
        found = checkup.checked(target, names)
        trees = comparing.result() if comparing is not None else None
    statuses, reports = found.statuses, found.replies
    if as_json:
        servers = [
            status.as_object() | reason_lists("faults", checkup.faults_of(status))
            for status in statuses
        ]
        rows = list(map(file_modes.file_object, exposed))
        compared = None if trees is None else trees.as_object()
        members = [{"id": sid, **report} for sid, report in reports.answers.items()]
        others = {"members": members, "silent_members": reports.silent_json()}
        others["problems"] = found.problems_json()
        options.print_json({"files": rows, "servers": servers, "digest": compared, **others})
    else:
        for server in statuses:
            faults, mode = checkup.faults_of(server), server.facts.get("mode", "in an unknown mode")
            say(f"{server.server}: {one_line(faults) or server.error or f'serving, {mode}'}")
            for problem in server.listed:
                if problem.as_reason() not in faults:
                    say(f"  warning: {problem}")
        _print_members(found)
        if trees is not None:
            _print_trees(trees)
    for sid, silence in reports.silent.items():
        if sid in found.verdict.unknown and not found.verdict.of(sid):
            tell(f"warning: server {sid} did not answer: {silence.text}")
    if trees is None and statuses[0].facts.get("mode") in ("leader", "follower", "observer"):
        tell(alone)
    differ = trees is not None and trees.equal is False
    raise SystemExit(1 if exposed or differ or any(map(checkup.faults_of, statuses)) else 0)


@doctor.command()
@options.server(options.ANSWER_S)
@click.option(
    "--advance",
    is_flag=True,
    help="Open and close sessions until the ensemble reaches a zxid for which every server keeps "
    "a digest.",
)
@options.as_json()
def digest(target: Target, advance: bool, as_json: bool) -> None:
    """Compare the trees of all members by their digests at a common zxid.

    Specify the addresses of all members, or a CONFIG with all server.N lines. The digests come from
    the four-letter command `hash`. Apache ZooKeeper requires it in 4lw.commands.whitelist, and so
    does zkd for requests from another host. If `hash` is not allowed, each zkd member reports
    instead whether its digests have matched the leader's.

    A server keeps one digest per 128 transactions. After an election the servers may have no digest
    in common; use --advance in that case.

    Exit status: 0 if all trees are equal, 1 if they differ, 2 if a server did not respond or there
    is no common zxid.

    \b
    zkd doctor digest -s localhost:2181
    """
    names = servers_of(target)
    trees = compare_trees(target, names, advance=advance)
    if len(names) == 1:
        tell(_ALONE)
    if as_json:
        options.print_json(trees.as_object())
    else:
        _print_trees(trees)
    raise SystemExit({True: 0, False: 1, None: 2}[trees.equal])


@doctor.command()
@options.server()
@options.as_json()
def files(target: Target, as_json: bool) -> None:
    """Find local files with wrong permissions, and print the commands that fix them.

    A server refuses to start if its secrets or znodes are world-readable and it cannot close them,
    or if its own user cannot open a file. When run as root, the command checks access for the
    server's user.

    Exit status: 1 if such files are found.
    """
    exposures = file_modes.wrong_permissions(target.files)
    if as_json:
        options.print_json({"files": list(map(file_modes.file_object, exposures))})
    else:
        _print_files(target.files, exposures)
    raise SystemExit(1 if exposures else 0)


def _print_files(server: Config, exposures: list[Exposure]) -> None:
    for exposure in exposures:
        say(f"{exposure.path}: {exposure.what}")
        say(f"  to fix it: {exposure.command}")
        if exposure.advice:
            say(f"  {exposure.advice}")
        if not exposure.starts:
            say("  the server will not start with these permissions")
    if not exposures:
        say(f"{server.data_dir}: the permissions are correct")


def _print_members(found: Examined) -> None:
    """Print the members that SERVER does not name, and the remaining problems."""
    for member in found.verdict.members:
        if not member.is_asked and member.id in found.replies.answers:
            state = "serving" if member.serving else "not serving"
            say(f"server {member.id}: {state}, {member.role or 'in an unknown mode'}")
    for problem in found.further():
        say(f"warning: {problem}")


def _print_trees(trees: Comparison) -> None:
    zxid = trees.zxid
    for digests in trees.digests:
        text = digests.error or ("no digest" if zxid is None else f"{digests.at[zxid]:016x}")
        say(f"{digests.server:<24} {text}")
    for check in trees.checks:
        text = f"{check.mismatches} mismatches with the leader's digests up to zxid {check.zxid:#x}"
        say(f"{check.server:<24} {check.error or text}")
    if zxid is not None:
        say(f"at zxid {zxid:#x} the trees {'DIFFER' if trees.equal is False else 'are equal'}")
    elif any(check.error for check in trees.checks):
        say("the trees cannot be compared: not all servers responded")
    elif trees.checks:
        say("the trees cannot be compared: the servers do not follow the same leader")
    elif all(digests.error for digests in trees.digests):
        say("the trees cannot be compared: no server reported a digest")
    else:
        say(
            "the servers have no digest at a common zxid yet: Apache ZooKeeper keeps one digest "
            f"per {KEPT_EVERY} transactions; use --advance to create that many"
        )


# -- zkd doctor bundle -----------------------------------------------------------------------------

ENDINGS: Final = (".tar.gz", ".tgz")


@doctor.command()
@click.argument("paths", metavar="[FILE] [SERVER]", nargs=-1, type=options.FILE)
@options.server(argument=False)
@click.option(
    "--log", "logs", multiple=True, metavar="FILE", type=options.FILE,
    help="Include the end of this log file, such as the standard error of a stopped server.",
)  # fmt: skip
@options.timeout("How long to wait for the server's processes.", default="5s")
@options.as_json()
def bundle(
    paths: tuple[Path, ...], target: Target, logs: tuple[Path, ...], timeout: float, as_json: bool
) -> None:
    """Write a support bundle with a server's configuration, metrics, event timeline and logs.

    Secrets are removed. FILE is a new .tar.gz file that only its owner can read; the default is
    zkd-HOST-TIME.tar.gz. `zkd doctor --bundle` is the same command.

    Run it on the server's host, as the server's user or as root. The server may be running, hung or
    stopped. The command lists whatever it could not collect.

    \b
    zkd doctor --bundle support.tar.gz
    """
    from zkd.ops.diagnosis.bundle import write_bundle

    file, server = _file_and_server(paths)
    if server is not None:
        if target.given is not None or target.data is not None:
            raise click.UsageError("specify only one of SERVER, --server and --data")
        target = replace(target, given=str(server))
    file, parts, missing = write_bundle(file, target, logs, timeout)
    if as_json:
        options.print_json({"file": str(file), "parts": parts, "missing": missing})
        return
    say(f"wrote {file}: {len(parts)} files, {file.stat().st_size} bytes")
    for line in missing:
        say(f"missing: {line}")


def _file_and_server(paths: Sequence[Path]) -> tuple[Path | None, Path | None]:
    """FILE is the argument that has the ending of an archive, in whichever place it stands."""
    files = [path for path in paths if path.name.lower().endswith(ENDINGS)]
    servers = [path for path in paths if path not in files]
    if len(paths) == 2 and not files and not is_configuration(paths[0]):
        files, servers = servers[:1], servers[1:]
    if len(files) > 1 or len(servers) > 1:
        raise click.UsageError("specify at most one FILE (NAME.tar.gz) and one SERVER")
    if servers and not on_disk.exists(servers[0]) and ":" not in str(servers[0]):
        mend = "specify the server's CONFIG, its dataDir or HOST:PORT; FILE must end in .tar.gz"
        raise OperatorError(
            "there is no such configuration file", str(servers[0]), mend, code="not_found"
        )
    return next(iter(files), None), next(iter(servers), None)
