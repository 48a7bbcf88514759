"""`zkd init`: create a server's directories and myid file before the first start."""

from __future__ import annotations

from pathlib import Path

import click

from zkd.cli import options
from zkd.ops.local.first_directories import MYID, initialize


@click.command()
@click.argument("file", metavar="CONFIG", type=options.FILE)
@options.myid("Server ID to write to the myid file in dataDir.", type=click.IntRange(min=0))
@options.empty()
@options.as_json()
def init(file: Path, my_id: int | None, empty: bool, as_json: bool) -> None:
    """Create the directories named in CONFIG, and the myid file.

    In an ensemble, --myid must match one of the server.N lines. Like zkServer-initialize.sh, the
    command also writes the empty file dataDir/initialize, which allows the first start with
    datadir.autocreate=false or db.autocreate=false.

    A server that has data and no myid keeps its data, and gets only that file.
    """
    done = initialize(file, my_id, empty=empty)
    summary = {"data_dir": str(done.data_dir), "data_log_dir": str(done.log_dir), "myid": my_id}
    lists = {"made": list(map(str, done.made)), "aside": list(map(str, done.aside))}
    lines = [f"the old data is in {directory}" for directory in done.aside]
    lines += ["kept the data"] if done.kept else []
    lines += [f"created {directory}" for directory in done.made]
    lines.append(f"no {MYID} was written" if my_id is None else f"wrote {done.data_dir / MYID}")
    options.print_result(as_json, summary | lists, *lines)
