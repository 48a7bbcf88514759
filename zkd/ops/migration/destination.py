"""Chooses the user and the directories of the new server, and checks that they are usable."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system.file_systems import nearest_directory
from zkd.base.system.service_user import SERVICE_CONFIGS, ServiceUser
from zkd.config import Finding, Level
from zkd.config.loader import data_directories
from zkd.ops.ensemble.secured.installation import has_systemd, service_user
from zkd.ops.local.first_directories import data_in
from zkd.ops.local.units import HIDDEN, STATE
from zkd.ops.migration.old_server import OldServer

_NOBODY: Final = ServiceUser(65534, 65534)
"""The stand-in for the service's user, before that user is created."""
_UNFIT: Final = (*HIDDEN, Path("/dev"), Path("/run"))
"""The volumes that a service cannot see, or from which systemd removes its files."""
_OTHER_PLACE: Final = "choose other directories with --data and --log-dir"


@dataclass(frozen=True, slots=True)
class NewServer:
    """The places of the new server. Without `by_systemd`, zkServer.sh runs it as the old user.

    The server reaches a directory below another user's through a bind mount, because that user or
    its package may close the way at any time. `mounts` has the directory of each mount point.
    """

    config: Path
    data_dir: Path
    log_dir: Path
    by_systemd: bool
    user: ServiceUser
    mounts: dict[Path, Path] = field(default_factory=dict)

    def reached_at(self, directory: Path) -> Path:
        """Return the path of one of `directories` in the server's configuration."""
        for point, source in reversed(self.mounts.items()):
            if directory.is_relative_to(source):
                return point / directory.relative_to(source)
        return directory

    @property
    def files_dir(self) -> Path:
        """The directory for the copies of key stores, keytabs and the JAAS file."""
        return self.config.with_suffix(".files")

    @property
    def directories(self) -> tuple[Path, ...]:
        """dataDir, and dataLogDir if that is another directory."""
        return tuple(dict.fromkeys((self.data_dir, self.log_dir)))


def choose(old: OldServer, config: Path, data_dir: Path | None, log_dir: Path | None) -> NewServer:
    """Return the new server. By default, its data and its log stay on their volumes."""
    by_systemd = has_systemd() and config.parent == SERVICE_CONFIGS and config.suffix == ".cfg"
    user, usual = old.service.user, STATE.with_name(f"zkd-{config.stem}")
    if by_systemd:
        entry = service_user(create=False)
        user = _NOBODY if entry is None else ServiceUser(entry.pw_uid, entry.pw_gid)
        usual = STATE if config.stem == "zoo" else STATE / config.stem

    def on_volume_of(directory: Path) -> Path:
        mount = _mount_of(directory)
        is_usual = mount in (_mount_of(usual), Path("/")) or any(map(mount.is_relative_to, _UNFIT))
        return usual if is_usual else mount / f"zkd-{config.stem}"

    old_data, old_log = old.directories()
    data_dir = data_dir or on_volume_of(old_data)
    if log_dir is None:
        log_dir = data_dir if _mount_of(old_log) == _mount_of(old_data) else on_volume_of(old_log)
    new = NewServer(config, data_dir, log_dir, by_systemd, user)
    of_old = {old_data.resolve(), old_log.resolve()}
    for name, directory in (("data", data_dir), ("log", log_dir)) if by_systemd else ():
        above = [*filter(os.path.isdir, directory.resolve().parents)]
        is_foreign = any(p in of_old or p.stat().st_uid not in (0, user.uid) for p in above)
        is_fit = not any(map(directory.is_relative_to, _UNFIT))
        if is_foreign and is_fit and new.reached_at(directory) == directory:
            point = STATE.with_name(f"zkd-{config.stem}-{name}")
            new = replace(new, mounts=new.mounts | {point: directory})
    return new


def _mount_of(path: Path) -> Path:
    path = nearest_directory(path).resolve()
    return next(place for place in (path, *path.parents) if place.is_mount())


def findings(old: OldServer, new: NewServer, chosen: set[Path]) -> Iterator[Finding]:
    """Yield the problems of the new server's places. The operator has named those in `chosen`."""
    names = (("dataDir", "--data"), ("dataLogDir", "--log-dir"))
    for directory, (key, option) in zip(new.directories, names, strict=False):
        for outer in {path.resolve() for path in old.directories()} & set(
            directory.resolve().parents
        ):
            what = f"deleting Apache ZooKeeper's directory {outer} would delete zkd's data too"
            level, mend = Level.ERROR, f"{_OTHER_PLACE}, or accept this with {option} {directory}"
            if directory in chosen:
                level, mend = (
                    Level.WARNING,
                    "delete only version-2* there, purge no package, and run no chown -R",
                )
            yield Finding(level, key, what, str(directory), mend, "apache_data")
    yield from _in_use(new)
    for directory in (new.config.parent, *new.directories):
        yield from _closed(new, directory)
    yield from _of_dependents(old, new)
    if os.geteuid() != 0 and old.service.unit:
        what = f"only root can stop {old.service.unit}"
        yield Finding(Level.ERROR, "", what, "", "run this as root", "permission_denied")
    if not new.by_systemd:
        what = "nothing starts zkd at boot, because it will not be a systemd service"
        mend = f"point your init scripts at zkd's zkServer.sh, with ZOOCFGDIR={new.config.parent}"
        yield Finding(Level.WARNING, "", what, "", mend, "start_at_boot")
    elif not old.service.unit:
        what = "this command cannot disable whatever starts Apache ZooKeeper at boot"
        mend = "afterwards, disable the units, scripts and cron jobs that start it"
        yield Finding(Level.WARNING, "", what, "", mend, "start_at_boot")


def _of_dependents(old: OldServer, new: NewServer) -> Iterator[Finding]:
    """Yield what the switch does to the units that depend on the old one."""
    name = old.service.unit
    if new.by_systemd:
        for other in old.dependents("BoundBy"):
            what = f"{other} is stopped during the switch, because it has BindsTo={name}"
            yield Finding(Level.WARNING, "", what, "", "", "other_service")
        return
    needing = old.dependents("RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf")
    for other in sorted({*needing, *old.dependents("WantedBy")}):
        if other in needing or other.endswith(".service"):
            what = f"{other} depends on {name}, and zkd will have no unit to take that place"
            mend = f"write the configuration to {SERVICE_CONFIGS}, or remove {name} from {other}"
            level = Level.ERROR if other in needing else Level.WARNING
            yield Finding(level, "", what, "", mend, "other_service")


def _in_use(new: NewServer) -> Iterator[Finding]:
    """Yield an obstacle for each file that the new server would replace or take over."""
    with suppress(OperatorError):  # there is no usable configuration yet
        if any(any(data_in(directory)) for directory in data_directories(new.config)):
            mend = (
                "choose another file with --output; if this is an unused zkd server, stop it and "
                f"run zkd init {new.config} --empty"
            )
            what = "this is the configuration of a server that has data"
            yield Finding(Level.ERROR, "", what, str(new.config), mend, "data_exists")
            return
    for directory in new.directories:
        if on_disk.is_dir(directory) and os.access(directory, os.R_OK):
            is_own = directory.stat().st_uid == new.user.uid or directory == STATE
            used = data_in(directory) if is_own else directory.iterdir()
            if any(path.name != "lost+found" and path != new.log_dir for path in used):
                what = "this directory already contains data"
                where = str(directory)
                yield Finding(Level.ERROR, "dataDir", what, where, _OTHER_PLACE, "data_exists")
    for point, source in new.mounts.items():
        if os.access(point, os.R_OK) and (point.is_mount() or any(point.iterdir())):
            what = f"{source} is to be mounted here, but this directory is in use"
            yield Finding(Level.ERROR, "dataDir", what, str(point), "move it away", "data_exists")


def _closed(new: NewServer, directory: Path) -> Iterator[Finding]:
    """Yield an obstacle if this user cannot create a directory, or the server cannot reach it."""
    is_config = directory == new.config.parent
    is_mounted = new.reached_at(directory) != directory
    other = "choose another file with --output" if is_config else _OTHER_PLACE
    if not os.access(nearest_directory(directory), os.W_OK | os.X_OK):
        mend = other if os.geteuid() == 0 else f"run this as root, or {other}"
        what = "this user cannot write here"
        yield Finding(
            Level.ERROR, "", what, str(nearest_directory(directory)), mend, "permission_denied"
        )
    elif os.geteuid() == 0 and not ((is_config and new.by_systemd) or is_mounted):
        above = nearest_directory(directory if is_config else directory.parent)
        if denial := new.user.entry_denial(above):
            what = "the new server's user cannot enter this directory"
            mend = f"run {denial.command}, or {other}"
            yield Finding(Level.ERROR, "", what, str(denial.path), mend, "permission_denied")
