"""`zkd doctor`: what an operator looks at when something seems wrong with an ensemble."""

from __future__ import annotations

import os

import click

from zkd.cli import options
from zkd.cli.diagnosis.bundle import bundle
from zkd.cli.terminal import say, tell
from zkd.client.addresses import is_host
from zkd.client.target import Target
from zkd.config import Config
from zkd.config.exposures import Exposure
from zkd.diagnosis import checkup
from zkd.diagnosis.tree_checks import KEPT_EVERY, Comparison, compare_trees, servers_of

_ALONE = (
    "warning: only one server was asked, so no trees were compared; give the addresses of all "
    "members, or the CONFIG of one"
)


class Doctor(click.Group):
    """A group in which the option `--bundle` means the subcommand `bundle`, and no subcommand means
    `all`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Replace `--bundle` and `--bundle=FILE` before click reads the arguments."""
        flags = [one for one in args if one.partition("=")[0] == "--bundle"]
        if flags and args[0] not in self.commands:
            files = filter(None, (one.partition("=")[2] for one in flags))
            args = ["bundle", *files, *(one for one in args if one not in flags)]
        elif not args or (_is_argument(args[0]) and args[0] not in self.commands):
            args = ["all", *args]
        return super().parse_args(ctx, args)


def _is_argument(word: str) -> bool:
    """Whether a word is an option, an address or a file, and so no mistyped subcommand."""
    if word.startswith("-"):
        return word not in ("-h", "--help")
    return not set(word).isdisjoint(".:,/") or os.path.lexists(word) or is_host(word)


@click.group(cls=Doctor)
@click.option("--bundle", is_flag=True, expose_value=False, help="The same as the command bundle.")
def doctor() -> None:
    """Look for faults of running servers. Without a COMMAND it is `zkd doctor all`."""


doctor.add_command(bundle)


@doctor.command("all")
@options.server(options.ANSWER_S)
@options.as_json()
def all_(target: Target, as_json: bool) -> None:
    """Check the files of the server on this machine, the state of all members, and their trees.

    This runs `zkd doctor files` and `zkd doctor digest` where they apply, and changes nothing. Exit
    status 0: no fault was found, though there may be warnings; 1: there are faults.
    """
    names, local = servers_of(target), checkup.local_files(target)
    exposed = [] if local is None else checkup.wrong_permissions(local)
    if local is not None and not as_json:
        _print_files(local, exposed)
    statuses = checkup.statuses_of(target, names)
    trees = compare_trees(target, names) if len(names) > 1 else None
    if as_json:
        servers = [one.as_object() | {"faults": checkup.faults_of(one)} for one in statuses]
        rows = list(map(checkup.file_object, exposed))
        compared = None if trees is None else trees.as_object()
        options.print_json({"files": rows, "servers": servers, "digest": compared})
    else:
        for one in statuses:
            faults, mode = checkup.faults_of(one), one.facts.get("mode", "in an unknown mode")
            say(f"{one.server}: {'; '.join(faults) or f'serves, {mode}'}")
            for text in one.facts.get("problems", ()):
                if text not in faults:
                    say(f"  warning: {text}")
        if trees is not None:
            _print_trees(trees)
    if trees is None and statuses[0].facts.get("mode") in ("leader", "follower", "observer"):
        tell(_ALONE)
    differ = trees is not None and trees.equal is False
    raise SystemExit(1 if exposed or differ or any(map(checkup.faults_of, statuses)) else 0)


@doctor.command()
@options.server(options.ANSWER_S)
@click.option(
    "--advance",
    is_flag=True,
    help="Open and close sessions until the ensemble reaches a zxid at which every server keeps "
    "its digest.",
)
@options.as_json()
def digest(target: Target, advance: bool, as_json: bool) -> None:
    """Compare the trees of all members by their digests at one zxid.

    The digests come from the word `hash`, also with Apache ZooKeeper. If that word is not allowed,
    each member of zkd reports whether its digests have matched the leader's.

    Exit status 0: all trees are equal; 1: they differ;
    2: unknown, because a server did not answer or there is no common zxid.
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
    """Find files on this machine with wrong permissions, and show the commands that correct them.

    A server does not start if every user may read its secrets or znodes, or if its own user
    cannot open a file; root's check is for that user.

    Exit status 0: no such files; 1: there are some.
    """
    found = checkup.wrong_permissions(target.files)
    if as_json:
        options.print_json({"files": list(map(checkup.file_object, found))})
    else:
        _print_files(target.files, found)
    raise SystemExit(1 if found else 0)


def _print_files(server: Config, found: list[Exposure]) -> None:
    for one in found:
        say(f"{one.path}: {one.what}")
        say(f"  to fix it: {one.command}")
        if one.advice:
            say(f"  {one.advice}")
        if not one.starts:
            say("  the server does not start with these permissions")
    if not found:
        say(f"{server.data_dir}: the permissions are correct")


def _print_trees(trees: Comparison) -> None:
    zxid = trees.zxid
    for one in trees.digests:
        text = one.error or ("no digest" if zxid is None else f"{one.at[zxid]:016x}")
        say(f"{one.server:<24} {text}")
    for check in trees.checks:
        text = f"{check.mismatches} mismatches with the leader's digests up to zxid {check.zxid:#x}"
        say(f"{check.server:<24} {check.error or text}")
    if zxid is not None:
        say(f"at zxid {zxid:#x} the trees {'DIFFER' if trees.equal is False else 'are equal'}")
    elif any(check.error for check in trees.checks):
        say("the trees cannot be compared: not every server has reported")
    elif trees.checks:
        say("the trees cannot be compared: the servers do not follow the same leader")
    elif all(one.error for one in trees.digests):
        say("the trees cannot be compared: no server has reported its digest")
    else:
        say(
            "there is no zxid yet at which all servers have a digest: Apache ZooKeeper keeps "
            f"one of {KEPT_EVERY} transactions; --advance creates as many"
        )
