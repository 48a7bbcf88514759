"""`zkd doctor --bundle`: one archive with all that is needed to find a fault of a server."""

from __future__ import annotations

import io
import json
import os
import socket
import tarfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import BinaryIO, Final

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli.default_server import default_config, profile_option
from zkd.cli.files import is_configuration

ENDINGS: Final = (".tar.gz", ".tgz")
README: Final = """\
A support bundle of zkd, written by `zkd doctor --bundle`.

It has no data of znodes, no session passwords and no files with keys. Secret values are ***.
It does have paths of znodes, session ids, and the addresses and user names of clients.
`zkd timeline FILE...` shows the events of the bundles of several members in one order.
"""


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("paths", metavar="[FILE] [CONFIG]", nargs=-1, type=click.Path(path_type=Path))
@profile_option
@click.option(
    "--data", type=click.Path(path_type=Path), help="The server's dataDir, in place of CONFIG."
)
@click.option(
    "--log", "logs", multiple=True, metavar="FILE", type=click.Path(path_type=Path),
    help="Add the end of this log file, such as the standard error of a stopped server.",
)  # fmt: skip
@click.option(
    "-t", "--timeout", type=click.FloatRange(0, 600, min_open=True), default=5.0,
    show_default=True, metavar="SECONDS", help="How long to wait for the server's processes.",
)  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def bundle(
    paths: tuple[Path, ...],
    data: Path | None,
    logs: tuple[Path, ...],
    timeout: float,
    as_json: bool,
) -> None:
    """Pack a server's configuration, metrics, timeline and logs into one file, without secrets.

    `zkd doctor --bundle` is the same command. FILE is a new .tar.gz that only its owner may read;
    without FILE it is zkd-HOST-TIME.tar.gz. The server may be running, hanging or stopped: the
    command lists what it could not get. Run it on the server's machine, as its user or as root.
    """
    from zkd.diagnosis.bundle_contents import collect

    file, config = _file_and_config(paths)
    if config is not None and data is not None:
        raise click.UsageError("give CONFIG or --data, not both")
    if config is None and data is None:
        config = default_config()
    name = f"zkd-{socket.gethostname()}-{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}"
    file = file or Path(f"{name}.tar.gz")
    with _create(file) as output:
        try:
            contents = collect(config, data, logs, timeout)
            missing = "".join(f"- {line}\n" for line in contents.missing) or "- nothing\n"
            files = {"README.txt": f"{README}\nMissing:\n{missing}", **contents.files}
            _pack(output, name, files)
        except BaseException:
            file.unlink()
            raise
    if as_json:
        click.echo(json.dumps({"file": str(file), "parts": [*files], "missing": contents.missing}))
        return
    click.echo(f"wrote {printable(str(file))}: {len(files)} files, {file.stat().st_size} bytes")
    for line in contents.missing:
        click.echo(f"missing: {line}")


def _file_and_config(paths: Sequence[Path]) -> tuple[Path | None, Path | None]:
    """FILE is the argument that has the ending of an archive, in whichever place it stands."""
    files = [path for path in paths if path.name.lower().endswith(ENDINGS)]
    configs = [path for path in paths if path not in files]
    if len(paths) == 2 and not files and not is_configuration(paths[0]):
        files, configs = configs[:1], configs[1:]
    if len(files) > 1 or len(configs) > 1:
        raise click.UsageError("give at most one FILE (NAME.tar.gz) and one CONFIG")
    if configs and not configs[0].is_file():
        mend = "give the server's CONFIG, or its dataDir with --data; FILE ends in .tar.gz"
        raise OperatorError("there is no such configuration file", str(configs[0]), mend)
    return next(iter(files), None), next(iter(configs), None)


def _create(file: Path) -> BinaryIO:
    try:
        return os.fdopen(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb")
    except OSError as error:
        what = f"the bundle cannot be created: {error.strerror}"
        raise OperatorError(what, str(file), "give the name of a new file") from None


def _pack(output: BinaryIO, folder: str, files: Mapping[str, str]) -> None:
    with tarfile.open(fileobj=output, mode="w:gz", compresslevel=6) as archive:
        for name, text in files.items():
            data = text.encode("utf-8", "backslashreplace")
            member = tarfile.TarInfo(f"{folder}/{name}")
            member.size, member.mode, member.mtime = len(data), 0o600, int(time.time())
            archive.addfile(member, io.BytesIO(data))
    output.flush()
