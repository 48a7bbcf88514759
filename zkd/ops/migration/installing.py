"""Writes the new server's configuration, directories and units, and takes them out of use again."""

from __future__ import annotations

import os
import shlex
import shutil
import sysconfig
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from zkd.base import failpoints, on_disk
from zkd.base.installation import shipped
from zkd.base.system.files import make_durable, replacing
from zkd.config import reader
from zkd.config.servers import parse_server
from zkd.ops.ensemble.secured.handover import make_directory, pinned, set_access
from zkd.ops.ensemble.secured.installation import LOG_NAME, run_step, service_user
from zkd.ops.local import units
from zkd.ops.local.first_directories import data_in, initialize, put_data_aside
from zkd.ops.migration import host_units
from zkd.ops.migration.old_server import PID_NAME
from zkd.ops.migration.plan import MigrationPlan
from zkd.ops.migration.record import MigrationRecord, new_stamp
from zkd.ops.migration.services import ManagedServer, systemctl

_ROLLBACK_KEYS: Final = (
    "clickhouse.extensions", "extendedTypesEnabled", "jute.maxbuffer", "session.key",
)  # fmt: skip
"""The keys with which zkd can store znodes or sessions that the old server would lose or refuse."""
_INHERITED: Final = ("LANG", "LC_ALL", "LD_LIBRARY_PATH", "PYTHONPATH", "TZ")


def rollback_settings(texts: Mapping[str, str]) -> dict[str, str]:
    """Return those of a server's settings that must be equal in the two servers for a rollback."""
    lines = {
        name: str(parse_server(0, text))
        for name, text in texts.items()
        if name.removeprefix("server.").isdecimal()
    }
    members = lines if len(lines) > 1 else {}
    given = (reader.GivenKey(name, texts[name], "") for name in _ROLLBACK_KEYS if name in texts)
    return members | reader.read(given).texts()


def new_record(plan: MigrationPlan) -> MigrationRecord:
    """Return the record of a migration that begins. Creates the service's user if necessary."""
    old, new = plan.old, plan.new
    if new.by_systemd:
        entry = service_user(create=True)
        assert entry is not None
        unit = f"{units.SystemdService(new.config, Path(), ()).name}.service"
        service = ManagedServer(entry.pw_uid, entry.pw_gid, unit=unit, enable_by=unit)
    else:
        environ = {name: os.environ[name] for name in _INHERITED if name in os.environ}
        environ["PATH"] = f"{sysconfig.get_path('scripts')}:{os.environ.get('PATH', os.defpath)}"
        service = ManagedServer(
            new.user.uid, new.user.gid, list(new.user.groups),
            command=[str(shipped("conf") / "bin/zkServer.sh"), "start-foreground", str(new.config)],
            environ=environ | {"ZOOCFGDIR": str(new.config.parent)},
            output=str(new.data_dir / LOG_NAME), pid_file=str(new.data_dir / PID_NAME),
            open_files=old.service.open_files,
        )  # fmt: skip
    previous = new.config.with_suffix(f".before-{new_stamp()}")
    programs = [
        shutil.which(word, path=old.service.environ.get("PATH")) for word in old.service.command[:1]
    ]
    unit_file = old.unit.get("SourcePath") or old.unit.get("FragmentPath", "")
    needed = [
        old.config,
        *programs,
        unit_file,
        old.service.enable_by,
        *plan.translation.originals.values(),
    ]
    needed += [*filter(on_disk.exists, [old.directories()[0] / "myid"]), *old.jars()]
    return MigrationRecord(
        config=str(new.config),
        stamp=new_stamp(),
        old=old.service,
        new=service,
        old_dirs=[str(path.resolve()) for path in old.directories()],
        new_dirs=[str(new.reached_at(path)) for path in (new.data_dir, new.log_dir)],
        old_files=[str(path) for path in needed if path and Path(path).is_absolute()],
        old_settings=rollback_settings(plan.old_texts),
        previous_config=str(previous) if on_disk.exists(new.config) else "",
        old_unit_file=unit_file,
        mounts={str(point): str(source) for point, source in new.mounts.items()},
    )


def make_config_directory(record: MigrationRecord) -> None:
    """Create the directory of the configuration and of the record, if it is missing."""
    directory = Path(record.config).parent
    if not on_disk.exists(directory):
        make_directory(directory)
        set_access(directory, 0o750, group=record.new.gid)


def install(plan: MigrationPlan, record: MigrationRecord) -> None:
    """Write the files of a plan. Raises OperatorError and OSError."""
    new, user = plan.new, record.new.user
    if new.by_systemd:
        record.new.stop()  # after a reboot, an enabled unit would start an empty server
    if record.previous_config:
        new.config.rename(record.previous_config)
    if plan.translation.files:
        make_directory(new.files_dir)
        set_access(new.files_dir, 0o750, group=user.gid)
    text = f"# Written by zkd migrate.\n{plan.translation.config_text()}"
    for path, content in (plan.translation.files | {new.config: text.encode()}).items():
        with pinned(path.parent) as same, replacing(same / path.name, sync="content") as file:
            os.fchown(file.fileno(), -1 if new.by_systemd else user.uid, user.gid)
            os.fchmod(file.fileno(), 0o640 if new.by_systemd else 0o600)  # other groups are shared
            file.write(content)
        make_durable(path)
    failpoints.hit("migrate.step")
    for directory in new.directories:
        make_directory(directory)
        set_access(directory, 0o700, user.uid, user.gid)
    if new.by_systemd:
        host_units.install(record, plan.surroundings.carried)
    with record.new.as_user():
        for name in ("myid", LOG_NAME):  # an earlier attempt may have left these files
            Path(record.new_dirs[0], name).unlink(missing_ok=True)
        initialize(new.config, plan.my_id, empty=False)
    if new.by_systemd:
        service = units.plan(new.config, None, Path("/"))
        service.write(Path("/"))
        for step in service.user_steps():
            run_step(step)
        systemctl("daemon-reload")


def enable_timers(record: MigrationRecord) -> None:
    """Start the snapshots and backups of a systemd service. Raises OperatorError."""
    if record.new.unit:
        for step in units.plan(Path(record.config), None, Path("/")).starting_steps():
            run_step(step)


def uninstall(record: MigrationRecord) -> Iterator[Path]:
    """Move the data and the configuration of the stopped zkd aside, and yield their new places."""
    config, (data_dir, log_dir) = Path(record.config), map(Path, record.new_dirs)
    if record.new.unit:
        for name in ("snapshot@{}.timer", "backup@{}.timer", "backup-verify@{}.timer",
                     "backup-follow@{}.service"):  # fmt: skip
            unit = shlex.quote(f"zkd-{name.format(config.stem)}")
            run_step(f"systemctl disable --now {unit} || true")  # it may not be installed
    with record.new.as_user():
        has_data = any(data_in(data_dir)) or any(data_in(log_dir))
        aside = put_data_aside(data_dir, log_dir) if has_data else ()
    for path in aside:
        points = [point for point in record.mounts if path.is_relative_to(point)]
        yield record.mounts[points[0]] / path.relative_to(points[0]) if points else path
    if record.new.unit:
        host_units.uninstall(record)
    yield from filter(on_disk.exists, [config.with_suffix(".files")])
    has_previous = os.path.lexists(record.previous_config)
    if on_disk.exists(config) and (has_previous or not record.previous_config):
        yield config.replace(config.with_suffix(".switched-back"))
    failpoints.hit("migrate.step")
    if has_previous:
        Path(record.previous_config).rename(config)
