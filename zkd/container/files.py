"""The files of a container's server: zoo.cfg, mounted or generated, and myid."""

from __future__ import annotations

import dataclasses
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.config import ConfigError, dynamic_files
from zkd.config.reader import GivenKey, is_dynamic
from zkd.container import dropped, resources, variables
from zkd.system import rights
from zkd.system.ownership import adopt, make_folder

NAME = "zoo.cfg"
HEADING = "# Written by `zkd container` from the environment at each start. Changes are lost.\n"
_MEMBERS = "# Members in the environment: "


@dataclass(frozen=True, slots=True)
class ConfigFile:
    """The configuration file of the server, and the settings that are added to a mounted one."""

    file: Path
    mounted: bool
    overrides: Mapping[str, str]


def source_of(environ: Mapping[str, str]) -> ConfigFile:
    """Which configuration the variables mean. Nothing is written. Raises OperatorError."""
    file = Path(variables.value_of(environ, "ZOO_CONF_DIR") or "/conf") / NAME
    if file.is_dir():
        mend = "Docker mounts a new folder if the file on the host is missing: check that path"
        raise OperatorError("this is a folder, not a file", str(file), mend)
    if not (file.exists() or file.is_symlink()):
        data_dir = variables.merged(variables.settings(environ))["dataDir"].text
        return ConfigFile(Path(data_dir).absolute() / NAME, False, {})
    # As in Apache ZooKeeper, a line of the file wins over a Java flag.
    written = configuration.examine(file).raw
    added = variables.merged([*resources.of_this_container(), *variables.flags(environ)])
    return ConfigFile(
        file, True, {name: one.text for name, one in added.items() if name not in written}
    )


@rights.private()
def prepare(environ: Mapping[str, str], hostname: str | None) -> ConfigFile:
    """Write zoo.cfg unless it is mounted, and myid if a member lacks it. `hostname` gives the id
    in place of the variables. Raises OperatorError, and leaves both files as they were then."""
    my_id = variables.server_id(environ, hostname)
    source = source_of(environ)
    if source.mounted:
        dropped.refuse_requests(environ, configuration.examine(source.file, source.overrides).raw)
        _check(source.file, source.overrides, my_id, {})
        return source
    given = variables.settings(environ, my_id.text if my_id else "1")
    settings = list(variables.merged([*resources.of_this_container(), *given]).values())
    dropped.refuse_requests(environ, {one.name: one.text for one in settings})
    before = _generated_before(source.file)
    text = text_of(settings)
    _make(source.file.parent)
    with tempfile.NamedTemporaryFile("w", dir=source.file.parent, prefix=f".{NAME}.") as draft:
        draft.write(text)
        draft.flush()
        origins = {f"{draft.name}:{2 + 2 * n}": one.where for n, one in enumerate(settings, 1)}
        _check(Path(draft.name), {}, my_id, origins | {draft.name: "the environment"})
        if _members_comment(settings) in before:
            text = _with_reconfiguration(text, source.file)
        dynamic_files.replace_file(source.file, text.encode(), Path(draft.name))
    adopt(source.file)
    return source


def text_of(settings: Sequence[GivenKey]) -> str:
    """A zoo.cfg: two lines of comment, then two lines for each setting, its origin and itself."""
    lines = (f"# {one.where}\n{one.name}={_escaped(one.text)}\n" for one in settings)
    return HEADING + _members_comment(settings) + "".join(lines)


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").encode(errors="replace").decode()


def _members_comment(settings: Sequence[GivenKey]) -> str:
    members = sorted(f"{one.name}={_escaped(one.text)}" for one in settings if is_dynamic(one.name))
    return f"{_MEMBERS}{' '.join(members) or 'none'}\n"


def _generated_before(file: Path) -> str:
    """The text of the last start, or empty. Raises OperatorError for a file of another origin."""
    if not file.exists():
        return ""
    text = file.read_text(errors="replace")
    if not text.startswith(HEADING):
        what = "this file was not generated, and would be replaced"
        raise OperatorError(what, str(file), f"mount it as /conf/{NAME}, or move it away")
    return text


def _with_reconfiguration(text: str, file: Path) -> str:
    """`text` with the members that `reconfig` has written into the file of the last start. The
    server would take the older members of the variables for an edit."""
    last = configuration.examine(file).config
    if last is None or last.dynamic_config_file is None or last.my_id is None:
        return text
    mine = last.listed.servers.get(last.my_id)
    return dynamic_files.static_text(text, last.dynamic_config_file, mine)


def _check(
    file: Path, overrides: Mapping[str, str], my_id: GivenKey | None, origins: Mapping[str, str]
) -> None:
    """Write a missing myid, and raise ConfigError if the server would not start. `origins` has
    the names that an error shows in place of `file:line`."""
    examined = configuration.examine(file, overrides)
    if any(fault.key == "myid" for fault in examined.errors):
        path = Path(examined.raw.get("dataDir", "")) / "myid"
        if "dataDir" in examined.raw and not path.exists():
            _make(path.parent)
            path.write_text(f"{my_id.text if my_id else 1}\n")
            adopt(path)
            examined = configuration.examine(file, overrides)
            if examined.config is None:
                path.unlink()
            if any(fault.key == "myid" for fault in examined.errors):
                what = f"{my_id.text if my_id else 1} cannot be the id of this server"
                mend = "give the N of one of the entries server.N (with TTL znodes at most 254)"
                raise OperatorError(what, my_id.where if my_id else "ZOO_MY_ID", mend)
    config = examined.config
    if config is None:
        faults = [
            dataclasses.replace(fault, where=origins.get(fault.where, fault.where))
            for fault in examined.errors
        ]
        raise ConfigError(faults, origins.get(str(file), str(file)))
    if config.distributed and my_id is not None and config.my_id != int(my_id.text):
        what = f"these are the data of server {config.my_id}, but {my_id.where} says {my_id.text}"
        mend = "give this server its own volume, or correct the id"
        raise OperatorError(what, str(config.data_dir / "myid"), mend)


def _make(folder: Path) -> None:
    """Make a folder in which this user can write. Raises OperatorError."""
    try:
        make_folder(folder)
        tempfile.TemporaryFile(dir=folder).close()
    except OSError as error:
        mend = "mount a volume there that belongs to the container's user (1000 in zkd's image)"
        raise OperatorError(f"cannot be written: {error.strerror}", str(folder), mend) from None
