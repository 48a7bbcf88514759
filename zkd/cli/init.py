"""`zkd init`: make the folders of a configuration, and the file myid, before the first start.

What zkServer-initialize.sh does for Apache ZooKeeper, except that nothing is ever deleted: a folder
that holds data of a server is refused, or its data are put aside as `zkd restore` does it.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import click

from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.config import ConfigError
from zkd.config.loader import data_directories
from zkd.storage.aside import Folders, put_aside, take_back
from zkd.storage.files import IDENTITY_NAME, LOG_NAME, MEMBERS_NAME, OLD_LOG_NAME, TREES
from zkd.storage.renaming import take_new_names
from zkd.storage.restore import files_of, later_snapshots, locked
from zkd.system import rights
from zkd.system.ownership import give_to_owner, make_folder

MYID = "myid"
MARK = "initialize"
"""An empty file that allows an empty member of an ensemble to vote with db.autocreate=false."""
_APACHE = "version-2"
_DATA = (LOG_NAME, OLD_LOG_NAME, TREES, _APACHE)
_KNOWN = (IDENTITY_NAME, MEMBERS_NAME, "diverged.json")
"""What a member remembers of its ensemble."""


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("file", metavar="CONFIG", type=click.Path(path_type=Path))
@click.option(
    "--myid",
    "my_id",
    type=click.IntRange(min=0),
    help="The id of this server, for the file myid in dataDir.",
)
@click.option(
    "--empty",
    is_flag=True,
    help="Put the data aside that are there, so that the server begins empty. `zkd restore --undo` "
    "brings them back.",
)
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@rights.private()
def init(file: Path, my_id: int | None, empty: bool, as_json: bool) -> None:
    """Create the folders that CONFIG names, and the file myid."""
    data_dir, log_dir = data_directories(file)
    aside = put_data_aside(data_dir, log_dir) if empty else ()
    for folder in {data_dir, log_dir}:
        _refuse_data(folder)
    made = [folder for folder in dict.fromkeys((data_dir, log_dir)) if _make(folder)]
    if my_id is not None:
        _write_my_id(file, data_dir / MYID, my_id)
    (data_dir / MARK).touch()
    for folder in {data_dir, log_dir}:
        give_to_owner(folder)
    if as_json:
        summary = {"data_dir": str(data_dir), "data_log_dir": str(log_dir), "myid": my_id}
        lists = {"made": list(map(str, made)), "aside": list(map(str, aside))}
        click.echo(json.dumps(summary | lists))
        return
    for folder in aside:
        click.echo(f"the old data are in {folder}")
    for folder in made:
        click.echo(f"created {folder}")
    click.echo(f"wrote {data_dir / MYID}" if my_id is not None else f"no {MYID} was written")


def data_in(folder: Path) -> Iterator[Path]:
    """The files of a server's data in a directory."""
    for pattern in _DATA:
        yield from folder.glob(pattern)


def _refuse_data(folder: Path) -> None:
    found = next(data_in(folder), None)
    if found is not None:
        raise OperatorError(
            "this folder already has the data of a server",
            str(found),
            "start the server with it, give another folder, or put the data aside with --empty",
        )


def put_data_aside(data_dir: Path, log_dir: Path) -> tuple[Path, ...]:
    """Move a stopped server's data into folders beside them; these folders. OperatorError."""
    for folder in (data_dir, log_dir):
        if (folder / _APACHE).exists():
            what, where = "this folder has the data of Apache ZooKeeper", str(folder / _APACHE)
            raise OperatorError(what, where, "move them away, or choose another folder")
    if not (data_dir.is_dir() and log_dir.is_dir()):
        return ()
    with locked(data_dir, log_dir):
        there = Folders(data_dir, log_dir)
        take_back(there)
        take_new_names(log_dir)
        found = [*files_of(log_dir), *files_of(data_dir), *later_snapshots(data_dir, -1)]
        found += [data_dir / name for name in _KNOWN if (data_dir / name).exists()]
        return put_aside(there, dict.fromkeys(found))


def _make(folder: Path) -> bool:
    """Whether the folder had to be made."""
    try:
        return make_folder(folder)
    except OSError as error:
        raise OperatorError(f"cannot be created: {error.strerror}", str(folder)) from None


def _write_my_id(file: Path, path: Path, my_id: int) -> None:
    """Write the id, if the configuration can be used with it."""
    try:
        before = path.read_bytes() if path.exists() else None
        path.write_text(f"{my_id}\n")
    except OSError as error:
        raise OperatorError(f"cannot be written: {error.strerror}", str(path)) from None
    try:
        configuration.load(file)
    except ConfigError:
        if before is None:
            path.unlink()
        else:
            path.write_bytes(before)
        raise
