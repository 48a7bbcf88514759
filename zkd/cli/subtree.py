"""The commands for whole subtrees: `zkd subtree export`, `zkd subtree import`, `cp` and `du`."""

from __future__ import annotations

import sys
from dataclasses import asdict
from pathlib import Path

import click

from zkd.base.escape import printable
from zkd.base.units import plural
from zkd.cli import options, terminal
from zkd.cli.progress import bar
from zkd.cli.tables import show
from zkd.ops.client.access import connected, longest_request
from zkd.ops.client.requests import REQUEST_MAX
from zkd.ops.client.subtree import exporting, importing, lines, scanning, writing
from zkd.ops.client.subtree.counters import STEPS_MAX
from zkd.ops.client.subtree.exporting import names_files, stored_subtree, znode_of
from zkd.ops.client.subtree.usage import Usages
from zkd.ops.client.subtree.writing import SubtreeWriter
from zkd.ops.client.target import Target
from zkd.ops.client.text import explain, parse_acl, some_of

_KEPT = {
    writing.EXISTS: "where the data or the ACL differs from the source; --overwrite replaces them",
    writing.UNREADABLE: "which this session may not read, and so cannot compare",
    lines.EPHEMERAL: "because an ephemeral znode belongs to its client",
    writing.NOT_EMPTY: "because of an ephemeral descendant",
}
"""Why an import leaves a znode that differs from its file."""
_SERVER = options.server(options.SESSION_S)
_EPHEMERALS = click.option(
    "--ephemerals", type=click.Choice(["skip", "persistent"]), default="skip", show_default=True,
    help="Skip ephemeral znodes, or create them as persistent znodes.",
)  # fmt: skip
_COUNTERS = click.option(
    "--counters", type=click.Choice([importing.AUTO, importing.KEEP, importing.RESET]),
    default=importing.AUTO, show_default=True,
    help=f"auto keeps the sequence counters, and refuses if that takes over {STEPS_MAX:,} steps. "
    "keep does not refuse. reset lets sequential names be used again. Counters are advanced last, "
    "also on existing znodes. Each step creates and deletes a child, which requires both "
    "permissions. A counter is also raised above the names that end in a ten-digit number with a "
    "leading 0. If that exceeds the limit of auto, or if the server refuses it, the parent gets "
    "only the source's counter, with a warning. The limit for names also applies to keep, unless "
    "the source is an export without counters.",
)  # fmt: skip


@click.group(cls=options.Group)
def subtree() -> None:
    """Export a subtree to a file, or import one."""


@subtree.command(name="export")
@click.argument("path", type=options.ZNODE)
@_SERVER
@options.output("Write to a new FILE, which appears only when it is complete.")
@options.format_file()
def export_(path: str, target: Target, output: Path | None) -> None:
    """Export the subtree at PATH to standard output, one JSON object per line.

    Clients can keep writing, so each znode is exported as it was when it was read. Containers and
    TTL znodes become persistent, because servers do not reveal these types. An ACL with a digest
    entry requires the admin permission. An export of / omits /zookeeper, including the quotas, and
    ClickHouse Keeper's /keeper.

    If SERVER is a snapshot or a data directory, the export preserves containers and TTLs, and
    ignores read permissions. It has every acknowledged write; if a member is stopped or behind, a
    warning names the last zxid.

    Exit status: 1 if ACLs hide some znodes, which are omitted; 2 if PATH does not exist.

    \b
    zkd subtree export /app --output app.jsonl
    """
    refused: list[str] = []
    opened = click.open_file("-", "wb") if output is None else exporting.new_file(output)
    quiet = output is None and sys.stdout.isatty()
    with opened as file:
        if not names_files(target):
            with connected(target) as client, bar(quiet) as progress:
                count, refused = exporting.export_served(
                    client, path, file, progress, with_total=sys.stderr.isatty()
                )
        else:
            with (
                stored_subtree(target, path, terminal.tell) as (zxid, nodes),
                bar(quiet) as progress,
            ):
                znodes = (znode_of(node, path) for node in nodes)
                count = exporting.export(znodes, path, zxid, file, progress)
    if output is not None:
        click.echo(f"wrote {plural(count, 'znode')} to {output}")
    _tell_refused(refused)


@subtree.command(name="import")
@click.argument("file", type=click.Path(exists=True, dir_okay=False, allow_dash=True))
@_SERVER
@click.option(
    "--into", "top", type=options.ZNODE,
    help="Where to create the subtree. [default: its original path]",
)  # fmt: skip
@click.option(
    "--input-format", "form", default="zkd", show_default=True,
    type=click.Choice(["zkd", "etcd", "consul"], case_sensitive=False),
    help="etcd reads the output of `etcdctl get --prefix -w json`; consul reads the output of "
    "`consul kv export`. The whole file is held in memory. Each key becomes a znode under --into "
    "(default /), without leading and trailing slashes, and missing parents are created empty. If "
    "a key is an invalid path, or if two keys map to one znode, nothing is written. An etcd key "
    "with a lease counts as ephemeral, unless it is the parent of other keys. Revisions and "
    "Consul flags are lost.",
)  # fmt: skip
@click.option(
    "--acl", metavar="ACL",
    help="With etcd or consul: the ACL of new znodes, as SCHEME:ID:PERMISSIONS,... Required below "
    "a znode that is not open to everyone. [default: world:anyone:cdrwa]",
)  # fmt: skip
@options.plan()
@click.option(
    "--overwrite", is_flag=True,
    help="Overwrite the data and ACL of existing znodes that differ; with etcd or consul, only "
    "the data. Without this option, the command names those znodes.",
)  # fmt: skip
@click.option(
    "--delete-others", "deletes", is_flag=True,
    help="Delete znodes that are not in FILE, except ephemeral znodes and their ancestors. "
    "Requires --plan or --yes. An export with left_out is refused.",
)  # fmt: skip
@options.yes("Confirm --delete-others.")
@_EPHEMERALS
@_COUNTERS
@click.option(
    "--max-request", type=click.IntRange(min=1), metavar="BYTES",
    help="jute.maxbuffer of the servers. [default: the value in CONFIG, or 1048575]",
)  # fmt: skip
@options.as_json(
    "Print a JSON object with path, plan, created, changed, left_alone, deleted, "
    "ephemerals_skipped and counters_advanced. kept, skipped, unreadable and counters_behind list "
    "what is still different, and exact is true if nothing is."
)
def import_(
    file: str,
    target: Target,
    top: str | None,
    form: str,
    acl: str | None,
    plan: bool,
    overwrite: bool,
    deletes: bool,
    yes: bool,
    ephemerals: str,
    counters: str,
    max_request: int | None,
    as_json: bool,
) -> None:
    """Import a subtree from FILE, which is the output of `zkd subtree export`.

    Use - for standard input. The whole file is validated first, which takes about 150 MB of memory
    per million znodes. The parent of the subtree's root must exist.

    Znodes are created in transactions of up to 500, so start the application only after the import.
    TTLs start again. After an interruption, run the same command again.

    The ACL of a new znode applies to the creation of its children, so log in with those
    permissions, or as the superuser. A masked hash, such as digest:app:x, is refused. An existing
    zookeeper_stats or /zookeeper/config is never changed.

    Exit status: 1 if a sequence counter could not be advanced.

    \b
    zkd subtree import app.jsonl --into /copy --plan
    zkd subtree import app.jsonl --into /copy
    zkd subtree import app.jsonl --into /copy --overwrite --delete-others --yes
    """
    if deletes and not (plan or yes):
        raise click.UsageError("--delete-others requires --yes, or --plan to preview the changes")
    if acl is not None and form == "zkd":
        raise click.UsageError(
            "--acl requires --input-format etcd or consul: FILE has its own ACLs"
        )
    entries, complaints = ([], []) if acl is None else parse_acl(acl)
    if complaints:
        raise click.UsageError(f"--acl: {printable(complaints[0])}")

    def tell(what: str, path: str) -> None:
        if plan and not as_json:
            click.echo(f"{what} {printable(path)}")

    limit = max_request or longest_request(target)
    name = "standard input" if file == "-" else file
    with (
        click.open_file(file, "rb") as source,
        importing.examined(
            source, name, form, top, limit, deletes=deletes, acl=tuple(entries)
        ) as contents,
        connected(target) as client,
        bar(as_json or plan) as progress,
    ):
        writer = importing.write(
            client,
            contents,
            progress,
            deletes=deletes,
            mode=counters,
            replace=overwrite,
            plan=plan,
            ephemerals=ephemerals != "skip",
            tell=tell,
            max_request=limit,
        )
    _tell_counts(writer, [], as_json=as_json)
    if contents.lacks_counters and counters != importing.RESET:
        terminal.tell(
            "warning: this export has no sequence counters, so they continue after the highest "
            "sequential name in it; numbers of deleted znodes can be used again, which makes "
            "applications such as ClickHouse lose data; export again with this version of zkd"
        )
    if _tell_counters_behind(writer, "repeat this"):
        raise SystemExit(1)


@click.command()
@click.argument("source", type=options.ZNODE)
@click.argument("destination", type=options.ZNODE)
@_SERVER
@options.recursive("Also copy the znodes below SOURCE.")
@_EPHEMERALS
@_COUNTERS
@options.as_json("Print the same JSON fields as `zkd subtree import`.")
def cp(
    source: str,
    destination: str,
    target: Target,
    recursive: bool,
    ephemerals: str,
    counters: str,
    as_json: bool,
) -> None:
    """Copy the znode SOURCE to DESTINATION, which must not exist.

    Data, ACLs and sequence counters are copied; versions and timestamps are not. The copy is not
    atomic: clients see the znodes appear in batches. Counters are advanced last, as by `zkd subtree
    import`. If the server masks the hash of a digest entry, nothing is copied: log in as a user
    with the admin permission.

    Exit status: 1 if ACLs hide some znodes, or if a sequence counter could not be advanced.

    \b
    zkd cp -R /app /app-before
    """
    with connected(target) as client, bar(as_json) as progress:
        writer, refused = importing.copy(
            client,
            source,
            destination,
            progress,
            recursive=recursive,
            ephemerals=ephemerals != "skip",
            mode=counters,
        )
    _tell_counts(writer, refused, as_json=as_json)
    is_behind = _tell_counters_behind(writer, "delete the copy and repeat this")
    _tell_refused(refused)
    if is_behind:
        raise SystemExit(1)


@click.command()
@click.argument("path", default="/", metavar="[PATH]", type=options.ZNODE)
@_SERVER
@click.option(
    "--depth", type=click.IntRange(min=0), default=1, show_default=True,
    help="Number of levels below PATH to show.",
)  # fmt: skip
@options.format_file()
@options.as_json(
    "Print a JSON object with path, jute_maxbuffer and rows. Each row has path, znodes, bytes and "
    "listing (in bytes)."
)
def du(path: str, target: Target, depth: int, as_json: bool) -> None:
    """Show the znode count and data size of PATH and of each subtree under it, largest first.

    Listing is the largest getChildren response in the subtree, as a percentage of jute.maxbuffer. A
    client cannot read a response that exceeds its own jute.maxbuffer. The totals of / omit
    /zookeeper.

    On a zkd server's host, as root or as the server's user, the command scans the server's files,
    and ACLs still apply. Elsewhere it requests all data in the subtree, which takes much longer.

    If SERVER is a snapshot or a data directory, no running server is needed, and Listing refers to
    the default jute.maxbuffer.

    Exit status: 1 if an ACL hides some znodes, 2 if PATH does not exist.

    \b
    zkd du /app
    """
    usages = Usages(path, depth)
    if not names_files(target):
        with connected(target) as client, bar(as_json) as progress:
            limit = longest_request(target)
            refused = scanning.count_for(usages, client, target.hosts, progress)
    else:
        with bar(as_json) as progress:
            limit, refused = (
                REQUEST_MAX,
                scanning.count_files(usages, target, terminal.tell, progress),
            )
    rows = usages.sorted()
    if as_json:
        options.print_json({"path": path, "jute_maxbuffer": limit, "rows": rows})
    else:
        cells = ((r.znodes, r.bytes, f"{r.listing / limit:.0%}", r.path) for r in rows)
        show(("Znodes", "Bytes", "Listing", "Path"), cells)
    _tell_refused(refused)


def _tell_refused(refused: list[str]) -> None:
    """Name the znodes that were left out, and end with status 1 if there are any."""
    if refused:
        click.echo(
            f"omitted, because this session has no read permission: {some_of(sorted(refused))}",
            err=True,
        )
        raise SystemExit(1)


def _tell_counters_behind(writer: SubtreeWriter, remedy: str) -> bool:
    """Name the sequence counters that were not advanced. Return whether any is below the
    source's."""
    if parents := writer.counters_below_names:
        terminal.tell(
            f"warning: the sequence counters of {some_of(parents)} stay below names that look "
            f"sequential, because raising them takes over {STEPS_MAX:,} steps in all or was "
            "refused; if applications create sequential znodes there, import an export whose last "
            "line has the right `counters`, with --counters keep"
        )
    if errors := writer.counters_behind:
        terminal.tell(
            f"the sequence counters of {some_of([error.path or '' for error in errors])} were not "
            f"advanced, so sequential names can be used again ({explain(errors[0])}); {remedy} "
            "as a user who can create and delete children there, or add --counters reset"
        )
    return bool(errors)


def _tell_counts(writer: SubtreeWriter, refused: list[str], *, as_json: bool) -> None:
    """Print what a writer has done or would do, and what is still different. `refused`: the znodes
    of the source that an ACL hides."""
    counts = writer.counts
    if as_json:
        behind = [error.path for error in writer.counters_behind]
        remains = {
            "kept": [{"path": path, "reason": reason} for path, reason in writer.kept.items()],
            "skipped": writer.skipped,
            "unreadable": refused,
            "counters_behind": [*behind, *writer.counters_below_names],
        }
        head = {"path": writer.top, "plan": writer.plan} | asdict(counts)
        options.print_json(head | remains | {"exact": not any(remains.values())})
        return
    parts = [f"{counts.created} created", f"{counts.changed} changed"]
    parts += [f"{counts.deleted} deleted", f"{counts.left_alone} unchanged"]
    if counts.ephemerals_skipped:
        parts.append(f"{counts.ephemerals_skipped} ephemerals skipped")
    click.echo(f"{'planned: ' if writer.plan else ''}{', '.join(parts)}")
    for reason, text in _KEPT.items():
        if paths := [path for path, own in writer.kept.items() if own == reason]:
            terminal.tell(f"still different: kept {some_of(paths)}, {text}")
    if writer.skipped:
        terminal.tell(
            f"still different: skipped the ephemeral {some_of(writer.skipped)}; only a client's "
            "session can own an ephemeral znode"
        )
