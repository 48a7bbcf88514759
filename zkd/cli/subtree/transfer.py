"""`zkd subtree export` and `zkd subtree import`: a subtree as a file, and back."""

from __future__ import annotations

import json
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli.files import bar
from zkd.cli.subtree.access import as_a_client, checked, connected, longest_request
from zkd.cli.subtree.offline import OFFLINE, files_named, stored_subtree, znode_of
from zkd.client.access import Access
from zkd.system import rights
from zkd.system.files import replacing

if TYPE_CHECKING:
    from zkd.client.session import Client
    from zkd.client.subtree.lines import Znode
    from zkd.client.subtree.writing import Writer

_HELP = {"help_option_names": ["-h", "--help"]}
_TOLD_EVERY = 1000
NAMED = 10
"""How many paths one message names."""
EPHEMERALS = click.option(
    "--ephemerals", type=click.Choice(["skip", "persistent"]), default="skip", show_default=True,
    help="Leave ephemeral znodes out, or create persistent ones in their place.",
)  # fmt: skip


@click.group(context_settings=_HELP)
def subtree() -> None:
    """Save a subtree in a file, and create it from one."""


@subtree.command(name="export", context_settings=_HELP)
@click.argument("path")
@as_a_client
@OFFLINE
@click.option(
    "--output", type=click.Path(path_type=Path, dir_okay=False), metavar="FILE",
    help="Write to a new FILE, which gets its name when it is complete.",
)  # fmt: skip
def export_(path: str, files: Path | None, output: Path | None, access: Access) -> None:
    """Write the znode PATH and all below it to standard output, a JSON object a line.

    Clients go on writing meanwhile: each znode is as it was when it was read. Exit status 1 if some
    znodes are not readable for this session; they are named and left out.

    Only an export from files, with --from, shows which znodes are containers or have a TTL.
    """
    from zkd.client.subtree import lines
    from zkd.client.subtree.reading import subtree as znodes_of

    path = checked(path)
    if output is not None and output.exists():
        raise OperatorError("the file exists already", str(output), "choose another name")
    if output is not None and not output.parent.is_dir():
        raise OperatorError("there is no such folder", str(output.parent), "create it first")
    files = files_named(files, access)
    refused: list[str] = []
    with rights.private(), ExitStack() as stack:
        if files is None:
            client = stack.enter_context(connected(access))
            client.sync(path)
            zxid, total = (
                client.last_zxid,
                _number_below(client, path) if sys.stderr.isatty() else 0,
            )
            znodes = (found.relative_to(path) for found in znodes_of(client, path, refused))
        else:
            (zxid, nodes), total = stack.enter_context(stored_subtree(files, path)), 0
            znodes = (znode_of(node, path) for node in nodes)
        file = stack.enter_context(_new_file(output))
        progress = stack.enter_context(bar(output is None and sys.stdout.isatty()))
        count = _export(znodes, path, zxid, file, lambda n: progress("znodes", n, total))
        file.write(f"{lines.last_line(count, len(refused))}\n".encode())
    if output is not None:
        click.echo(f"wrote {count} znodes to {output}")
    tell_refused(refused)


def _export(
    znodes: Iterable[Znode], path: str, zxid: int, file: IO[bytes], progress: Callable[[int], None]
) -> int:
    """Write the first line and those of the znodes; their number. Raises ZkError."""
    from zkd.client.subtree import lines

    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    count = 0
    for znode in znodes:
        if not count:
            file.write(f"{lines.first_line(path, now, zxid)}\n".encode())
        file.write(f"{lines.line_of(znode)}\n".encode())
        count += 1
        if not count % _TOLD_EVERY:
            progress(count)
    return count


def _number_below(client: Client, path: str) -> int:
    """For a progress bar; 0 if the server cannot say it."""
    from zkd.client.session import ZkError

    try:
        return client.descendants_count(path) + 1
    except ZkError:
        return 0


@contextmanager
def _new_file(path: Path | None) -> Iterator[IO[bytes]]:
    """Standard output, or a file that gets its name when the context ends without an error."""
    if path is None:
        with click.open_file("-", "wb") as file:
            yield file
            file.flush()
        return
    with replacing(path, sync="nothing", draft=path.with_name(f"{path.name}.part")) as file:
        yield file


def tell_refused(refused: list[str]) -> None:
    """Name the znodes that were left out, and end with status 1 if there are any."""
    if refused:
        shown = ", ".join(map(printable, refused[:NAMED]))
        more = f" and {len(refused) - NAMED} more" if len(refused) > NAMED else ""
        click.echo(f"left out, because this session may not read them: {shown}{more}", err=True)
        raise click.exceptions.Exit(1)


# -- import --------------------------------------------------------------------------------------


@subtree.command(name="import", context_settings=_HELP)
@click.argument(
    "file", type=click.Path(path_type=Path, exists=True, dir_okay=False, allow_dash=True)
)
@as_a_client
@click.option("--to", "top", metavar="PATH", help="Where to create it. [default: where it was]")
@click.option(
    "--format", "form", type=click.Choice(["zkd", "etcd", "consul"], case_sensitive=False),
    default="zkd", show_default=True,
    help="etcd: FILE is of `etcdctl get --prefix -w json`. consul: of `consul kv export`.",
)  # fmt: skip
@click.option("--plan", is_flag=True, help="Show what would be done; change nothing.")
@click.option("--replace", is_flag=True, help="Set data and ACL of znodes that exist and differ.")
@click.option(
    "--delete", is_flag=True, help="Delete znodes that are not in FILE. Needs --plan or --yes."
)
@click.option("-y", "--yes", is_flag=True, help="Confirm --delete.")
@EPHEMERALS
@click.option(
    "--max-request", type=click.IntRange(min=1), metavar="BYTES",
    help="jute.maxbuffer of the servers. [default: that of CONFIG, or 1048575]",
)  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print the numbers as a JSON object.")
def import_(
    file: Path,
    top: str | None,
    form: str,
    plan: bool,
    replace: bool,
    delete: bool,
    yes: bool,
    ephemerals: str,
    max_request: int | None,
    as_json: bool,
    access: Access,
) -> None:
    """Create the znodes in FILE that do not exist. FILE is one of `zkd subtree export`, or -.

    Nothing is written before the whole file was read and found complete. Znodes that exist are left
    alone without --replace. After an interruption run the same command again.
    """
    from zkd.client.subtree import key_values, lines
    from zkd.client.subtree.writing import Writer

    if delete and not (plan or yes):
        raise click.UsageError("--delete needs --plan, which only shows what it does, or --yes")
    limit = max_request or longest_request(access)
    name = "standard input" if str(file) == "-" else str(file)
    with ExitStack() as stack:
        source = stack.enter_context(_opened(file))
        znodes: Iterable[Znode]
        implied: set[str] = set()
        if form == "zkd":
            known, top = _examined(source, name, checked(top) if top else None, limit, delete)
            source.seek(0)
            znodes = (znode for _, znode in lines.read(source, name))
        else:
            keys, top = key_values.parse(source.read(), form, name), checked(top or "/")
            znodes, implied = keys.znodes, keys.implied
            known = _examined_keys(znodes, name, top, limit)
        client = stack.enter_context(connected(access))
        require_parent(client, top)
        progress = stack.enter_context(bar(as_json or plan))

        def tell(what: str, path: str) -> None:
            if plan and not as_json:
                click.echo(f"{what} {printable(path)}")

        writer = Writer(
            client,
            top,
            replace=replace,
            plan=plan,
            ephemerals=ephemerals != "skip",
            tell=tell,
            keep_acls=form != "zkd",
            keep_data=implied,
            max_request=limit,
        )
        writer.write(znodes, lambda done: progress("znodes", done, len(known)))
        if delete:
            writer.delete_others(known.__contains__)
    tell_counts(writer, as_json=as_json)


def _examined(
    source: IO[bytes], name: str, to: str | None, limit: int, delete: bool
) -> tuple[set[str], str]:
    """The paths in a file, and where its top is to be. Raises OperatorError for all that keeps the
    file from being written whole, and if `delete` would remove what the export could not read."""
    from zkd.client.subtree import lines

    top = to or checked(lines.top_of(source, name))
    source.seek(0)
    known: set[str] = set()
    childless: set[str] = set()
    last: dict[str, Any] = {}
    for number, znode in lines.read(source, name, last):
        parent = znode.path.rpartition("/")[0]
        fault = ""
        if znode.path in known:
            fault = f"{printable(znode.path) or 'the top'} is there twice"
        elif znode.path and parent not in known:
            fault = f"the parent of {printable(znode.path)} is not on a line before it"
        elif znode.path and parent in childless:
            fault = f"the parent of {printable(znode.path)} is ephemeral and cannot have children"
        if fault:
            raise OperatorError(fault, f"{name}, line {number}", "correct the line")
        _require_size(znode, top, limit, f"{name}, line {number}")
        known.add(znode.path)
        if znode.kind == lines.EPHEMERAL:
            childless.add(znode.path)
    if delete and last.get("left_out"):
        raise OperatorError(
            f"--delete would remove what the export could not read: {last['left_out']} znodes or "
            "more are not in the file",
            name,
            "export the subtree as a user who may read all of it, or omit --delete",
        )
    return known, top


def _examined_keys(znodes: Iterable[Znode], name: str, top: str, limit: int) -> set[str]:
    """The paths of znodes that were keys. Raises OperatorError if one cannot be written."""
    known = set()
    for znode in znodes:
        where = f"{name}, key {znode.path!r}"
        if top == "/" and znode.path == "zookeeper":
            mend = "import the keys below another path, with --to"
            raise OperatorError("/zookeeper belongs to the servers", where, mend)
        _require_size(znode, top, limit, where)
        known.add(znode.path)
    return known


def _require_size(znode: Znode, top: str, limit: int, where: str) -> None:
    """Raises OperatorError if a request that writes a znode has more than `limit` bytes."""
    from zkd.client.subtree.writing import request_bytes

    size = request_bytes(znode.below(top), znode)
    if size > limit:
        raise OperatorError(
            f"this znode needs a request of {size} bytes; the servers take {limit}",
            where,
            "raise jute.maxbuffer on all servers, and give it with --max-request",
        )


@contextmanager
def _opened(path: Path) -> Iterator[IO[bytes]]:
    """The file, or a copy of what can be read only once."""
    with click.open_file(str(path), "rb") as file:
        if path.is_file():
            yield file
            return
        with tempfile.TemporaryFile() as copy:
            shutil.copyfileobj(file, copy)
            copy.seek(0)
            yield copy


def require_parent(client: Client, path: str) -> None:
    """OperatorError if there is no znode to create this one in."""
    parent = path.rpartition("/")[0] or "/"
    if client.exists(parent) is None:
        where = client.full(parent)
        mend = f"create it first: zkd shell create {printable(where)}"
        raise OperatorError("the parent does not exist", where, mend)


def tell_counts(writer: Writer, *, as_json: bool) -> None:
    """What a writer has done, or would do."""
    counts = writer.counts
    if as_json:
        click.echo(json.dumps({"path": writer.top, "plan": writer.plan} | counts.as_object()))
        return
    parts = [f"{counts.created} created", f"{counts.changed} changed"]
    parts += [f"{counts.deleted} deleted", f"{counts.left_alone} left alone"]
    if counts.ephemerals_skipped:
        parts.append(f"{counts.ephemerals_skipped} ephemerals skipped")
    click.echo(f"{'would be: ' if writer.plan else ''}{', '.join(parts)}")
