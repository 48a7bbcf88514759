"""`zkd doctor`: what an operator looks at when something seems wrong with an ensemble."""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import click

from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli import terminal
from zkd.cli.connecting import asking
from zkd.cli.diagnosis.bundle import bundle
from zkd.cli.files import require_folders, server_of, which_server
from zkd.client.access import Access, session
from zkd.client.addresses import ANY_HOST, address_of, joined
from zkd.client.server_status import ask, inquire
from zkd.client.tls import Tls
from zkd.config import exposures
from zkd.diagnosis.tree_checks import Check, checks_of, verdict
from zkd.local import data_folders
from zkd.local.service_files import closed_files

KEPT_EVERY: Final = 128
"""Every server keeps the digest of the tree at the zxids that are multiples of this."""
MASK: Final = (1 << 64) - 1


@dataclass(slots=True)
class Digests:
    """What one server says of its tree. `at`: the digest by zxid."""

    server: str
    at: dict[int, int] = field(default_factory=dict)
    error: str | None = None
    refused: bool = False
    """Whether the server does not allow `hash` from here."""


def digests_of(server: str, timeout_s: float, tls: Tls | None = None) -> Digests:
    """Ask one server, by the word `hash`; whatever goes wrong is in the result."""
    found = Digests(server)
    try:
        text = ask(*address_of(server), "hash", timeout_s, tls)
    except OSError as error:
        found.error = str(error.strerror or error)
        return found
    if "not in the whitelist" in text:
        found.error = "`hash` is not in its 4lw.commands.whitelist"
        found.refused = True
    elif "not currently serving" in text:
        found.error = "it does not serve clients"
    else:
        for line in text.splitlines():
            zxid, _, digest = line.partition(":")
            found.at[int(zxid, 16)] = int(digest) & MASK
    return found


def servers_of(access: Access) -> list[str]:
    """The servers to compare: the given addresses, or all members that a CONFIG names.

    Raises OperatorError."""
    if access.config is None or not access.config.servers:
        return access.addresses
    own = address_of(access.hosts)[1]
    found = []
    for line in access.config.servers.values():
        client = line.secure_client if access.secure else line.client
        host = client.host if client is not None else ""
        if host in ANY_HOST:
            host = line.addresses[0].host
        found.append(joined(host, client.port if client is not None else own))
        access.expect(found[-1], line)
    if len(set(found)) < len(found):  # several on one machine, none of which says its port
        what = "the server lines do not name the client ports of all members"
        raise OperatorError(what, access.target, "give the addresses: HOST:PORT,HOST:PORT")
    return found


def newest_common(found: list[Digests]) -> int | None:
    """The last zxid at which all of them know their digest."""
    known = set.intersection(*(set(one.at) for one in found)) if found else set()
    return max(known, default=None)


class Doctor(click.Group):
    """A group in which the option `--bundle` means the subcommand `bundle`, and no subcommand means
    `all`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Replace `--bundle` and `--bundle=FILE` before click reads the arguments."""
        options = [one for one in args if one.partition("=")[0] == "--bundle"]
        if options and args[0] not in self.commands:
            files = filter(None, (one.partition("=")[2] for one in options))
            args = ["bundle", *files, *(one for one in args if one not in options)]
        elif not args or (_is_argument(args[0]) and args[0] not in self.commands):
            args = ["all", *args]
        return super().parse_args(ctx, args)


def _is_argument(word: str) -> bool:
    """Whether a word is an option, an address or a file, and so no mistyped subcommand."""
    option = word.startswith("-") and word not in ("-h", "--help")
    return option or not set(word).isdisjoint(".:,/")


@click.group(cls=Doctor, context_settings={"help_option_names": ["-h", "--help"]})
@click.option("--bundle", is_flag=True, expose_value=False, help="The same as the command bundle.")
def doctor() -> None:
    """Look for faults of running servers. Without a COMMAND it is `zkd doctor all`."""


doctor.add_command(bundle)


@doctor.command("all")
@click.argument("servers", metavar="[HOST:PORT,...|CONFIG]", required=False)
@asking
@click.pass_context
def all_(context: click.Context, access: Access) -> None:
    """Check the files of the server on this machine, the state of all members, and their trees.

    This runs `zkd doctor files` and `zkd doctor digest` where they apply, and changes nothing. Exit
    status 0: no fault was found; 1: there are faults.
    """
    names, faults = servers_of(access), 0
    local = access.config
    if local is None and access.given is None and access.named is None:
        local = configuration.load(None, {})
    if local is not None and local.data_dir.is_dir():
        try:
            context.invoke(files, config=local.source)
        except click.exceptions.Exit as end:
            faults += end.exit_code
    for name in names:
        found = inquire(name, access.timeout_s, access.context())
        problems = list(
            dict.fromkeys(filter(None, (found.error, *found.facts.get("problems", ()))))
        )
        state = "; ".join(problems) or f"serves, {found.facts.get('mode', 'in an unknown mode')}"
        click.echo(terminal.wrapped(printable(f"{name}: {state}"), terminal.columns()))
        faults += len(problems)
    if len(names) > 1:
        faults += _compare(access, advance=False, as_json=False) == 1
    context.exit(1 if faults else 0)


@doctor.command()
@click.argument("servers", metavar="[HOST:PORT,...|CONFIG]", required=False)
@click.option(
    "--advance",
    is_flag=True,
    help="Open and close sessions until the ensemble reaches a zxid at which every server keeps "
    "its digest.",
)
@asking
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@click.pass_context
def digest(context: click.Context, access: Access, advance: bool, as_json: bool) -> None:
    """Compare the trees of all members by their digests at one zxid.

    The digests come from the word `hash`, also with Apache ZooKeeper. If that word is not allowed,
    each member of zkd reports whether its digests have matched the leader's.

    Exit status 0: all trees are equal; 1: they differ;
    2: unknown, because a server did not answer or there is no common zxid.
    """
    context.exit(_compare(access, advance=advance, as_json=as_json))


def _compare(access: Access, *, advance: bool, as_json: bool) -> int:
    """Print the digests; the exit status of `zkd doctor digest`."""
    names, timeout, tls = servers_of(access), access.timeout_s, access.context()

    def look() -> list[Digests]:
        return _ask_all(names, timeout, tls)

    found = look()
    if any(one.refused for one in found) and (checks := checks_of(names, timeout, tls)):
        _show_checks(checks, as_json=as_json)
        return {True: 0, False: 1, None: 2}[verdict(checks)]
    if advance and newest_common(found) is None and not any(one.error for one in found):
        _advance(names[0], access)
        end = time.monotonic() + timeout
        while newest_common(found := look()) is None and time.monotonic() < end:
            time.sleep(0.1)
    errors = any(one.error for one in found)
    zxid = newest_common([one for one in found if not one.error])
    alike = zxid is not None and len({one.at[zxid] for one in found if not one.error}) == 1
    if as_json:
        click.echo(json.dumps(_as_object(found, zxid, alike)))
    else:
        _print(found, zxid, alike)
    return 1 if zxid is not None and not alike else 2 if errors or zxid is None else 0


@doctor.command()
@which_server
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@click.pass_context
def files(
    context: click.Context,
    config: Path | None,
    data: Path | None,
    log_dir: Path | None,
    as_json: bool,
) -> None:
    """Find files on this machine with wrong permissions, and show the commands that correct them.

    A server does not start if every user may read its secrets or znodes, or if its own user
    cannot open a file; root's check is for that user.

    Exit status 0: no such files; 1: there are some.
    """
    server = server_of(config, data, log_dir)
    require_folders(server)
    found = [
        *exposures.readable(server),
        *exposures.writable(server),
        *data_folders.foreign(server),
        *closed_files(server),
    ]
    if as_json:
        rows = [
            {"path": str(one.path), "what": one.what, "mend": one.command, "starts": one.starts}
            for one in found
        ]
        click.echo(json.dumps({"files": rows}))
    else:
        for one in found:
            click.echo(f"{one.path}: {one.what}\n  to fix it: {one.command}")
            if one.advice:
                click.echo(f"  {one.advice}")
            if not one.starts:
                click.echo("  the server does not start with these permissions")
        if not found:
            click.echo(f"{server.data_dir}: the permissions are correct")
    context.exit(1 if found else 0)


def _ask_all(names: list[str], timeout_s: float, tls: Tls | None) -> list[Digests]:
    with ThreadPoolExecutor(len(names)) as pool:
        return list(pool.map(lambda name: digests_of(name.strip(), timeout_s, tls), names))


def _advance(server: str, access: Access) -> None:
    """A session is two transactions that change no znode."""
    for _ in range(KEPT_EVERY // 2 + 1):
        with session(server, access):
            pass


def _show_checks(checks: list[Check], *, as_json: bool) -> None:
    equal = verdict(checks)
    zxid = None if equal is None else min(one.zxid for one in checks if not one.error)
    if as_json:
        servers = [
            {"server": one.server, "digest": None, "error": one.error, "mismatches": one.mismatches}
            for one in checks
        ]
        shown = None if zxid is None else hex(zxid)
        click.echo(json.dumps({"zxid": shown, "alike": bool(equal), "servers": servers}))
        return
    for one in checks:
        text = f"{one.mismatches} mismatches with the leader's digests up to zxid {one.zxid:#x}"
        click.echo(printable(f"{one.server:<24} {one.error or text}"))
    if zxid is not None:
        click.echo(f"at zxid {zxid:#x} the trees {'are equal' if equal else 'DIFFER'}")
    elif any(one.error for one in checks):
        click.echo("the trees cannot be compared: not every server has reported")
    else:
        click.echo("the trees cannot be compared: the servers do not follow the same leader")


def _as_object(found: list[Digests], zxid: int | None, alike: bool) -> dict[str, object]:
    servers = [
        {
            "server": one.server,
            "digest": f"{one.at[zxid]:016x}" if zxid in one.at else None,
            "error": one.error,
        }
        for one in found
    ]
    return {"zxid": None if zxid is None else hex(zxid), "alike": alike, "servers": servers}


def _print(found: list[Digests], zxid: int | None, alike: bool) -> None:
    for one in found:
        text = one.error or ("no digest" if zxid is None else f"{one.at[zxid]:016x}")
        click.echo(f"{one.server:<24} {text}")
    if all(one.error for one in found):
        click.echo("the trees cannot be compared: no server has reported its digest")
    elif zxid is None:
        click.echo(
            "there is no zxid yet at which all servers have a digest: Apache ZooKeeper keeps "
            f"one of {KEPT_EVERY} transactions; --advance creates as many"
        )
    else:
        click.echo(f"at zxid {zxid:#x} the trees {'are equal' if alike else 'DIFFER'}")
