"""`zkd export`: folders from which Apache ZooKeeper starts, from a server or from a snapshot."""

from __future__ import annotations

import json
import re
import shlex
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from itertools import chain, takewhile
from pathlib import Path

import apsw
import click

from zkd.apache.exporting import Exported, ExportSource, export_folders, first_transactions
from zkd.apache.folders import ID_MAX, MYID, outer, read_number
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli.default_server import profile_option
from zkd.cli.files import bar, server_of
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.snapshots.current import data_missing, open_current
from zkd.snapshots.reading import native_file
from zkd.storage import identity
from zkd.storage.apache_log import FOLDER
from zkd.storage.check import scan_all
from zkd.storage.database import leaving_no_trace
from zkd.storage.files import find_log
from zkd.storage.log import LogReader
from zkd.storage.schema import split
from zkd.storage.snapshot import opened
from zkd.storage.stored_settings import is_member
from zkd.system import rights
from zkd.system.termination import unwound_on_sigterm
from zkd.tree.settings import TreeSettings

_PATH = click.Path(path_type=Path)
_ADDRESS = re.compile(r"[^/]+:\d+(/.*)?")


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("target", metavar="DATADIR", type=_PATH)
@click.argument("target_log", metavar="[DATALOGDIR]", required=False, type=_PATH)
@click.option("--config", type=_PATH, metavar="CONFIG", help="The configuration of zkd's server.")
@profile_option
@click.option("--data", type=_PATH, help="The dataDir of zkd's server, in place of --config.")
@click.option("--log-dir", type=_PATH, help="Its dataLogDir, if that is another folder.")
@click.option(
    "--snapshot", type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Export this snapshot in place of a server.",
)  # fmt: skip
@click.option(
    "--myid", "my_id", type=click.IntRange(0, ID_MAX), metavar="N",
    help="The number for the file myid. [default: that of zkd's server]",
)  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@rights.private()
@unwound_on_sigterm()
def export(
    target: Path,
    target_log: Path | None,
    config: Path | None,
    data: Path | None,
    log_dir: Path | None,
    snapshot: Path | None,
    my_id: int | None,
    as_json: bool,
) -> None:
    """Write folders from which Apache ZooKeeper starts, alone or as a member.

    DATADIR and DATALOGDIR get a folder version-2 each. Existing data is never overwritten.

    The server of zkd may be running or stopped. It is given by --config or --data, or it is the
    default server.
    For a file with a subtree see `zkd subtree export`.
    """
    if snapshot is not None and (config or data or log_dir):
        raise click.UsageError("give --snapshot or a server, not both")
    _require_folders(target, target_log)
    if snapshot is not None:
        reading = _snapshot(snapshot)
    else:
        server = server_of(config, data, log_dir)
        missing = data_missing(server.data_dir, server.data_log_dir)
        if missing is not None:
            mend = f"give --config or --data; for a subtree: {_subtree_command(target)}"
            raise OperatorError(missing.what, missing.where, mend)
        my_id = read_number(server.data_dir / MYID, ID_MAX) if my_id is None else my_id
        reading = _server(server)
    data_dir, data_log_dir = (outer(one.absolute()) for one in (target, target_log or target))
    try:
        with leaving_no_trace(), reading as source, bar(as_json) as progress:
            _require_no_znode(target, source)
            done = export_folders(source, data_dir, data_log_dir, my_id, progress)
    except (apsw.Error, UnicodeDecodeError) as error:
        where = str(snapshot or server.data_dir)
        raise OperatorError(
            f"the tree cannot be read: {error}", where, "see `zkd check`"
        ) from error
    _print(done, data_dir, data_log_dir, as_json)


def _subtree_command(target: Path) -> str:
    return f"zkd subtree export {shlex.quote(str(target))}"


def _not_a_folder(what: str, target: Path) -> OperatorError:
    return OperatorError(
        f"{what}; `zkd export` writes a whole tree into folders for Apache ZooKeeper",
        str(target),
        f"for a subtree: {_subtree_command(target)}; for this folder: zkd export "
        + shlex.quote(str(target / FOLDER)),
    )


def _require_folders(target: Path, target_log: Path | None) -> None:
    """Raises OperatorError for arguments that look like those of `zkd subtree export`."""
    if target_log is not None and not target_log.is_dir():
        if target_log.is_file() or target_log.suffix in (".json", ".jsonl"):
            mend = f"give a configuration with --config; for a subtree: {_subtree_command(target)}"
            raise OperatorError("this is a file, not a dataLogDir", str(target_log), mend)
        if _ADDRESS.fullmatch(str(target_log)):
            mend = f"for a subtree: {_subtree_command(target)} {target_log}"
            raise OperatorError("this is an address, not a dataLogDir", str(target_log), mend)
    parent = target.parent
    new = target.name != FOLDER and not target.exists()
    if new and (parent == Path("/") or not parent.is_dir()):
        raise _not_a_folder("there is no such folder", target)


def _require_no_znode(target: Path, source: ExportSource) -> None:
    """Raises OperatorError if the folder has the name of a znode, and is no dataDir already."""
    if not target.is_absolute() or target.name == FOLDER or (target / MYID).exists():
        return
    key = split(str(target))
    before = takewhile(lambda node: split(node[0]) <= key, source.nodes())
    if any(node[0] == str(target) for node in before):
        raise _not_a_folder("this is the path of a znode", target)


@contextmanager
def _server(server: Config) -> Iterator[ExportSource]:
    """A server's committed tree, and the rest of its log: a member may have acknowledged that."""
    settings = tree_settings(server)
    with (
        closing(open_current(server.data_dir, server.data_log_dir, settings)) as tree,
        closing(LogReader(find_log(server.data_log_dir))) as log,
    ):
        meta, last = log.meta(), max(tree.zxid, log.last())
        floor = identity.if_sound(server.data_dir).floor
        rows: Iterable[tuple[int, bytes]] = log.read(tree.zxid, last)
        if floor and last >> 32 <= floor and not (server.distributed or is_member(tree.reader.db)):
            rows = chain(rows, first_transactions(floor, tree.sessions()))
        yield ExportSource(
            tree.zxid,
            tree.digest,
            tree.node_count,
            lambda: ((one.path, one.data, one.stat, one.acl) for one in tree.nodes()),
            tree.sessions(),
            tree.acls(),
            rows,
            (max(meta.accepted_epoch, floor), meta.current_epoch),
        )


@contextmanager
def _snapshot(path: Path) -> Iterator[ExportSource]:
    with (
        tempfile.TemporaryDirectory(prefix="zkd-") as scratch,
        native_file(path, {}, TreeSettings()) as file,
        opened(file, Path(scratch)) as reader,
    ):
        yield ExportSource(
            reader.zxid,
            reader.digest or None,
            reader.node_count,
            lambda: scan_all(reader),
            reader.sessions(),
            reader.acl_lists(),
        )


def _print(done: Exported, data_dir: Path, log_dir: Path, as_json: bool) -> None:
    if as_json:
        report = {
            "snapshot": str(done.snapshot),
            "data_dir": str(data_dir),
            "data_log_dir": str(log_dir),
            "zxid": f"0x{done.zxid:x}",
            "nodes": done.nodes,
            "sessions": done.sessions,
            "transactions": done.transactions,
            "accepted_epoch": done.epochs[0],
            "current_epoch": done.epochs[1],
            "myid": read_number(data_dir / MYID, ID_MAX),
            "properties": done.properties,
        }
        click.echo(json.dumps(report))
        return
    click.echo(printable(f"wrote {done.snapshot}"))
    if done.transactions:
        click.echo(printable(f"and {done.transactions} transactions into {log_dir / FOLDER}"))
    click.echo(f"{done.nodes} znodes and {done.sessions} sessions at 0x{done.zxid:x}")
    if done.properties:
        flags = " ".join(f"-D{key}={value}" for key, value in done.properties.items())
        click.echo(f"Apache ZooKeeper needs this in SERVER_JVMFLAGS for these znodes: {flags}")
