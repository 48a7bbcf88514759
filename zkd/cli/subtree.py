"""The commands for whole subtrees: `zkd subtree export`, `zkd subtree import`, `cp` and `du`."""

from __future__ import annotations

import sys
from dataclasses import asdict
from pathlib import Path

import click

from zkd.base.escape import printable
from zkd.cli import options, terminal
from zkd.cli.progress import bar
from zkd.cli.tables import show
from zkd.client.access import connected, longest_request
from zkd.client.requests import REQUEST_MAX
from zkd.client.subtree import exporting, importing
from zkd.client.subtree.stored import names_files, stored_subtree, znode_of
from zkd.client.subtree.usage import Usages
from zkd.client.subtree.writing import Writer
from zkd.client.target import Target
from zkd.client.text import some_of

_SERVER = options.server(options.SESSION_S)
_FROM = click.option("--from", "files", type=click.Path(exists=True), hidden=True)
_EPHEMERALS = click.option(
    "--ephemerals", type=click.Choice(["skip", "persistent"]), default="skip", show_default=True,
    help="Leave ephemeral znodes out, or create persistent ones in their place.",
)  # fmt: skip


@click.group()
def subtree() -> None:
    """Save a subtree in a file, and create it from one."""


@subtree.command(name="export")
@click.argument("path", type=options.ZNODE)
@_SERVER
@_FROM
@options.output("Write to a new FILE, which gets its name when it is complete.")
def export_(path: str, target: Target, files: str | None, output: Path | None) -> None:
    """Write the znode PATH and all below it to standard output, a JSON object a line.

    Clients go on writing meanwhile: each znode is as it was when it was read. Exit status 1 if some
    znodes are not readable for this session; they are named and left out.

    If SERVER is a snapshot or a data directory, the command reads the files and needs no running
    server. Only such an export shows which znodes are containers or have a TTL.
    """
    stored = _files_to_read(target, files)
    refused: list[str] = []
    opened = click.open_file("-", "wb") if output is None else exporting.new_file(output)
    quiet = output is None and sys.stdout.isatty()
    with opened as file:
        if stored is None:
            with connected(target) as client, bar(quiet) as progress:
                count, refused = exporting.export_served(
                    client, path, file, progress, with_total=sys.stderr.isatty()
                )
        else:
            with (
                stored_subtree(stored, path, terminal.tell) as (zxid, nodes),
                bar(quiet) as progress,
            ):
                znodes = (znode_of(node, path) for node in nodes)
                count = exporting.export(znodes, path, zxid, file, progress)
    if output is not None:
        click.echo(f"wrote {count} znodes to {output}")
    _tell_refused(refused)


@subtree.command(name="import")
@click.argument("file", type=click.Path(exists=True, dir_okay=False, allow_dash=True))
@_SERVER
@options.option(
    "--into", "top", old=["--to"], type=options.ZNODE,
    help="Where to create the subtree. [default: where it was]",
)  # fmt: skip
@options.option(
    "--input-format", "form", old=["--format"], default="zkd", show_default=True,
    type=click.Choice(["zkd", "etcd", "consul"], case_sensitive=False),
    help="etcd: FILE is of `etcdctl get --prefix -w json`. consul: of `consul kv export`.",
)  # fmt: skip
@options.plan()
@options.option(
    "--overwrite", old=["--replace"], is_flag=True,
    help="Set data and ACL of znodes that exist and differ.",
)  # fmt: skip
@options.option(
    "--delete-others", "deletes", old=["--delete"], is_flag=True,
    help="Delete znodes that are not in FILE. Needs --plan or --yes.",
)  # fmt: skip
@options.yes("Confirm --delete-others.")
@_EPHEMERALS
@click.option(
    "--max-request", type=click.IntRange(min=1), metavar="BYTES",
    help="jute.maxbuffer of the servers. [default: the value in CONFIG, or 1048575]",
)  # fmt: skip
@options.as_json("Print the numbers as a JSON object.")
def import_(
    file: str,
    target: Target,
    top: str | None,
    form: str,
    plan: bool,
    overwrite: bool,
    deletes: bool,
    yes: bool,
    ephemerals: str,
    max_request: int | None,
    as_json: bool,
) -> None:
    """Create the znodes in FILE that do not exist. FILE is one of `zkd subtree export`, or -.

    Nothing is written before the whole file was read and found complete. Znodes that exist are left
    alone without --overwrite. After an interruption run the same command again.
    """
    if deletes and not (plan or yes):
        raise click.UsageError("--delete-others needs --plan, which changes nothing, or --yes")

    def tell(what: str, path: str) -> None:
        if plan and not as_json:
            click.echo(f"{what} {printable(path)}")

    limit = max_request or longest_request(target)
    name = "standard input" if file == "-" else file
    with (
        click.open_file(file, "rb") as source,
        importing.examined(source, name, form, top, limit, deletes=deletes) as contents,
        connected(target) as client,
        bar(as_json or plan) as progress,
    ):
        writer = importing.write(
            client,
            contents,
            progress,
            deletes=deletes,
            replace=overwrite,
            plan=plan,
            ephemerals=ephemerals != "skip",
            tell=tell,
            max_request=limit,
        )
    _tell_counts(writer, as_json=as_json)


@click.command()
@click.argument("source", type=options.ZNODE)
@click.argument("destination", type=options.ZNODE)
@_SERVER
@options.recursive("Also copy the znodes below SOURCE.", old=["-r"])
@_EPHEMERALS
@options.as_json("Print the numbers as a JSON object.")
def cp(
    source: str, destination: str, target: Target, recursive: bool, ephemerals: str, as_json: bool
) -> None:
    """Copy the znode SOURCE to DESTINATION, which must not exist.

    Data and ACLs are copied; versions and times begin again. Clients see the znodes appear one
    batch after the other.
    """
    with connected(target) as client, bar(as_json) as progress:
        writer, refused = importing.copy(
            client,
            source,
            destination,
            progress,
            recursive=recursive,
            ephemerals=ephemerals != "skip",
        )
    _tell_counts(writer, as_json=as_json)
    _tell_refused(refused)


@click.command()
@click.argument("path", default="/", metavar="[PATH]", type=options.ZNODE)
@_SERVER
@_FROM
@click.option(
    "--depth", type=click.IntRange(min=0), default=1, show_default=True,
    help="The number of levels below PATH that are shown.",
)  # fmt: skip
@options.as_json()
def du(path: str, target: Target, files: str | None, depth: int, as_json: bool) -> None:
    """Show the number of znodes and the bytes of data at and below PATH and each of its children.

    The largest are first. `Listing` is the longest answer that lists the children of one znode
    there, as a share of jute.maxbuffer: clients whose jute.maxbuffer is shorter cannot read it.

    The command reads all data in the subtree. If SERVER is a snapshot or a data directory, it needs
    no running server.
    """
    usages = Usages(path, depth)
    if (stored := _files_to_read(target, files)) is None:
        with connected(target) as client, bar(as_json) as progress:
            limit, refused = longest_request(target), usages.count_served(client, progress)
    else:
        limit, refused = REQUEST_MAX, []
        with stored_subtree(stored, path, terminal.tell) as (_, nodes), bar(as_json) as progress:
            usages.count_stored(nodes, progress)
    rows = usages.sorted()
    if as_json:
        options.print_json({"path": path, "jute_maxbuffer": limit, "rows": rows})
    else:
        cells = ((r.znodes, r.bytes, f"{r.listing / limit:.0%}", r.path) for r in rows)
        show(("Znodes", "Bytes", "Listing", "Path"), cells)
    _tell_refused(refused)


def _files_to_read(target: Target, files: str | None) -> Target | None:
    """Return the files that the command line names; None if a server is to be asked."""
    if files is None:
        return target if names_files(target) else None
    if target.given is not None or target.data is not None:
        raise click.UsageError("give --from or servers, not both")
    return Target(given=files, log_dir=target.log_dir)


def _tell_refused(refused: list[str]) -> None:
    """Name the znodes that were left out, and end with status 1 if there are any."""
    if refused:
        click.echo(
            f"left out, because this session may not read them: {some_of(refused)}", err=True
        )
        raise SystemExit(1)


def _tell_counts(writer: Writer, *, as_json: bool) -> None:
    """Print what a writer has done, or would do."""
    counts = writer.counts
    if as_json:
        options.print_json({"path": writer.top, "plan": writer.plan} | asdict(counts))
        return
    parts = [f"{counts.created} created", f"{counts.changed} changed"]
    parts += [f"{counts.deleted} deleted", f"{counts.left_alone} left alone"]
    if counts.ephemerals_skipped:
        parts.append(f"{counts.ephemerals_skipped} ephemerals skipped")
    click.echo(f"{'would be: ' if writer.plan else ''}{', '.join(parts)}")
