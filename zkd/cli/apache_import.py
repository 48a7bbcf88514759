"""`zkd import`: a stopped server's data from the folders of an Apache ZooKeeper server."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import click

from zkd.apache.folders import ID_MAX, MYID, ApacheFolders, read_number
from zkd.apache.importing import Imported, ImportOptions, import_folders, require_apart
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli.files import bar, server_to_fill
from zkd.config import Config, ConfigError
from zkd.config.derived import storage_settings
from zkd.config.loader import data_directories
from zkd.snapshots.current import CurrentTree
from zkd.snapshots.origin import seal_history
from zkd.storage.apache_format import is_snapshot
from zkd.storage.generation import NodeRow
from zkd.storage.reader import TreeReader
from zkd.system import rights
from zkd.system.ownership import adopt, make_folder

_PATH = click.Path(path_type=Path)
_DIGEST = {
    True: "the digest is the one that Apache ZooKeeper recorded",
    False: "the digest differs",
    None: "there is no digest to compare",
}


@click.command(name="import", context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("source", metavar="DATADIR", type=_PATH)
@click.argument("source_log", metavar="[DATALOGDIR]", required=False, type=_PATH)
@click.option("--config", type=_PATH, metavar="CONFIG", help="The configuration of zkd's server.")
@click.option("--data", type=_PATH, help="The dataDir of zkd's server, in place of --config.")
@click.option("--log-dir", type=_PATH, help="Its dataLogDir, if that is another folder.")
@click.option("--replace", is_flag=True, help="Replace its data; the old files are moved aside.")
@click.option(
    "--accept-log-end", is_flag=True,
    help="Import although the log is missing, damaged or too short: as far as it can be read.",
)  # fmt: skip
@click.option(
    "--accept-digest", is_flag=True,
    help="Import although the tree does not have the digest that Apache ZooKeeper recorded.",
)  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@rights.private()
def import_(
    source: Path,
    source_log: Path | None,
    config: Path | None,
    data: Path | None,
    log_dir: Path | None,
    as_json: bool,
    **allowed: bool,
) -> None:
    """Create a stopped server's data from the folders of Apache ZooKeeper.

    DATADIR and DATALOGDIR are those of a stopped Apache ZooKeeper server, or the folders version-2
    in them. They are only read. The result is compared with them znode by znode.

    The server of zkd is that of --config, the one whose data is in --data, or by default the one
    that `zkd serve` without a configuration starts in this folder. For a file with a subtree see
    `zkd subtree import`.
    """
    _require_folders(source, source_log)
    found = ApacheFolders.find(source, source_log)
    my_id = found.my_id()
    try:
        server = server_to_fill(config, data, log_dir)
    except ConfigError:
        if config is None or my_id is None:
            raise
        targets = data_directories(config)  # raises again unless the fault is about the file myid
        require_apart(found, *targets)
        _keep_my_id(targets[0], my_id)
        server = server_to_fill(config, data, log_dir)
    settings = storage_settings(server)

    def tree_after(
        reader: TreeReader, rows: Iterator[tuple[int, bytes]]
    ) -> tuple[Iterable[NodeRow], Mapping[int, int]]:
        tree = CurrentTree(reader, rows, settings.tree)
        return ((one.path, one.data, one.stat, one.acl) for one in tree.nodes()), tree.sessions()

    with bar(as_json) as progress:
        done = import_folders(
            found,
            server.data_dir,
            server.data_log_dir,
            settings,
            ImportOptions(**allowed),
            tree_after=tree_after,
            progress=progress,
            before_replacing=lambda: seal_history(server),
        )
    own_id = _keep_my_id(server.data_dir, my_id)
    warnings = done.source.warnings + _advice(server, done)
    if my_id not in (None, own_id):
        warnings.append(f"the source is server {my_id}, but this server's myid stays {own_id}")
    if as_json:
        click.echo(json.dumps(_report(server, done) | {"myid": own_id, "warnings": warnings}))
    else:
        _print(found, server, done, warnings)
    if done.refusal is not None:
        raise done.refusal


def _require_folders(source: Path, source_log: Path | None) -> None:
    """Raises OperatorError, with the command that was probably meant, for a file."""
    name = shlex.quote(str(source))
    if source.is_dir():
        if source_log is not None and source_log.is_file():
            mend = f"give zkd's configuration with an option: --config {source_log}"
            raise OperatorError("this is a file, not a dataLogDir", str(source_log), mend)
        return
    mend = f"give its dataDir; for a file with a subtree: zkd subtree import {name}"
    if source.is_file() and (source.name.startswith("snapshot.") or is_snapshot(source)):
        mend = f"give its dataDir; for this snapshot alone: zkd restore {name}"
    what = "this is not a folder" if source.exists() else "there is no such folder"
    raise OperatorError(f"{what}: `zkd import` reads Apache ZooKeeper's data", str(source), mend)


def _keep_my_id(data_dir: Path, my_id: int | None) -> int | None:
    """Write the file myid unless it exists; the number that it has then."""
    own = read_number(data_dir / MYID, ID_MAX)
    if own is not None or my_id is None:
        return own
    make_folder(data_dir)
    (data_dir / MYID).write_text(f"{my_id}\n")
    adopt(data_dir / MYID)
    return my_id


def _advice(server: Config, done: Imported) -> list[str]:
    """What the configuration lacks for the imported data."""
    enabled = {
        "extendedTypesEnabled": server.extended_types_enabled,
        "emulate353TTLNodes": server.emulate_353_ttl_nodes,
    }
    advice = [
        f"there are TTL znodes: set {key}={value} before the first start"
        for key, value in done.settings.items()
        if not enabled[key]
    ]
    if done.sessions and (not server.servers or "session.key" in server.raw):
        advice.append(
            "clients can keep their sessions only if the configuration has a line server.N and no "
            "session.key (docs/migration.md)"
        )
    return advice


def _report(server: Config, done: Imported) -> dict[str, Any]:
    source = done.source
    return {
        "snapshot": None if source.snapshot is None else str(source.snapshot),
        "data_dir": str(server.data_dir),
        "data_log_dir": str(server.data_log_dir),
        "snapshot_zxid": f"0x{source.snapshot_zxid:x}",
        "zxid": f"0x{source.zxid:x}",
        "nodes": done.nodes,
        "sessions": done.sessions,
        "transactions": source.transactions,
        "digest_equal": source.digest_equal,
        "accepted_epoch": done.epochs[0],
        "current_epoch": done.epochs[1],
        "settings": done.settings,
        "moved": [str(folder) for folder in done.moved],
    }


def _print(found: ApacheFolders, server: Config, done: Imported, warnings: list[str]) -> None:
    source = done.source
    lines = [
        f"imported {source.snapshot or found.log_dir} into {server.data_dir}",
        f"and {source.transactions} transactions of the log above it",
        f"{done.nodes} znodes and {done.sessions} sessions at 0x{source.zxid:x}",
        f"all are equal to the source; {_DIGEST[source.digest_equal]}",
    ]
    lines += [
        f"the previous data is in {folder}; `zkd restore --undo` brings it back"
        for folder in done.moved
    ]
    for line in lines:
        click.echo(printable(line))
    for warning in warnings:
        click.echo(f"warning: {printable(warning)}", err=True)
