"""The systemd units of a server.

The units are the files in `systemd/`. What depends on a configuration (its path and directories)
goes into a drop-in beside them, so that a newer zkd can replace the units and an operator's own
drop-ins stay. If a package has installed the units, only the drop-ins are written: a copy in /etc
would hide the package's unit and its upgrades.
"""

from __future__ import annotations

import re
import shlex
import sys
import sysconfig
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from zkd import config as configuration
from zkd.base import on_disk
from zkd.base.errors import OperatorError, os_errors_as
from zkd.base.installation import shipped
from zkd.base.system.files import make_durable
from zkd.base.system.service_user import SERVICE_CONFIGS
from zkd.config.loader import data_directories
from zkd.storage.apache.log_file import refuse_folders

SHIPPED_PROGRAM = "/usr/bin/zkd"
STATE = Path("/var/lib/zkd")
_UNITS = Path("/etc/systemd/system")
_PACKAGE_UNITS = (Path("/lib/systemd/system"), Path("/usr/lib/systemd/system"))
_OTHERS = {
    "zkd.sysusers": Path("/etc/sysusers.d/zkd.conf"),
    "zkd.tmpfiles": Path("/etc/tmpfiles.d/zkd.conf"),
}
_SIGNATURE = "Written by zkd install-service."
HIDDEN = tuple(map(Path, ("/home", "/root", "/run/user", "/tmp", "/var/tmp")))
"""The directories that a hardened unit cannot see (ProtectHome=, PrivateTmp=)."""


@dataclass(frozen=True, slots=True)
class SystemdService:
    """One server as systemd knows it. All paths refer to the machine that runs it."""

    config: Path
    program: Path
    data: tuple[Path, ...]
    """The data directories that the units do not make writable without a drop-in."""
    backs_up: bool = False
    """Whether the configuration names a destination for backups."""
    backup_folder: Path | None = None
    is_packaged: bool = False
    """Whether a package has installed units that run `program`."""

    @property
    def name(self) -> str:
        """`zkd` for /etc/zkd/zoo.cfg, otherwise `zkd@NAME` for NAME.cfg."""
        return "zkd" if self.config == SERVICE_CONFIGS / "zoo.cfg" else f"zkd@{self.config.stem}"

    @property
    def snapshots(self) -> str:
        return f"zkd-snapshot@{self.config.stem}"

    def files(self) -> Iterator[tuple[Path, str]]:
        """Yield the path and the text of each file. A drop-in that is not needed has no text."""
        for source in () if self.is_packaged else sorted(shipped("systemd").iterdir()):
            target = _OTHERS.get(source.name, _UNITS / source.name)
            yield target, source.read_text().replace(SHIPPED_PROGRAM, str(self.program))
        # With "-" the unit starts while the folder is missing, so the command can report that.
        destination = [] if self.backup_folder is None else [f'"-{self.backup_folder}"']
        for unit, command, writable in (
            (self.name, "serve", []),
            (self.snapshots, "snapshot --scheduled", []),
            (f"zkd-backup@{self.config.stem}", "backup", destination),
            (f"zkd-backup-follow@{self.config.stem}", "backup --follow", destination),
            (f"zkd-backup-verify@{self.config.stem}", "backup verify", []),
        ):
            text = self._drop_in(command, writable)
            yield _UNITS / f"{unit}.service.d" / "configuration.conf", text

    def write(self, root: Path) -> list[str]:
        """Write the files below `root`, and return their paths. Raises OperatorError."""
        written = []
        for path, text in self.files():
            file = _below(root, path)
            with os_errors_as("cannot be written", file, "run this as root, or use --root"):
                if not text:
                    if on_disk.is_file(file) and _SIGNATURE in file.read_text():
                        file.unlink()  # it names the directories of an earlier configuration
                    continue
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_text(text)
                make_durable(file)
            written.append(str(file))
        return written

    def _drop_in(self, command: str, writable: list[str]) -> str:
        lines = []
        if self.config.parent != SERVICE_CONFIGS:
            lines += ["ExecStart=", f"ExecStart={self.program} {command} {self.config}"]
        lines += [f"ReadWritePaths=-{folder}" for folder in self.data]
        lines += [f"ReadWritePaths={folder}" for folder in writable]
        head = f"# Settings required by {self.config}. {_SIGNATURE}"
        if self.data:
            lines += ["[Unit]", *(f"RequiresMountsFor={folder}" for folder in self.data)]
        return "\n".join([head, "[Service]", *lines, ""]) if lines else ""

    def next_steps(self) -> list[str]:
        """Return the commands with which root prepares and starts the service."""
        config = shlex.quote(str(self.config))
        steps = [*self.user_steps(), f"chgrp zkd {config} && chmod 640 {config}"]
        for folder in map(shlex.quote, map(str, self.data)):
            steps.append(f"install -d -m 700 -o zkd -g zkd {folder} && chown -R zkd: {folder}")
        if self.backup_folder is not None:
            steps.append(f"install -d -m 700 -o zkd -g zkd {shlex.quote(str(self.backup_folder))}")
        return steps + self.starting_steps()

    def user_steps(self) -> list[str]:
        """Return the commands that create the service's user and standard directories."""
        users = f"systemd-sysusers {_OTHERS['zkd.sysusers']}"
        directories = f"systemd-tmpfiles --create {_OTHERS['zkd.tmpfiles']}"
        return [] if self.is_packaged else [users, directories]

    def starting_steps(self) -> list[str]:
        """Return the commands that enable and start the units."""
        backups = [
            f"systemctl enable --now zkd-backup-follow@{self.config.stem}",
            f"systemctl enable --now zkd-backup-verify@{self.config.stem}.timer",
        ]
        return [
            "systemctl daemon-reload",
            f"systemctl enable --now {self.name}",
            f"systemctl enable --now {self.snapshots}.timer",
            *(backups if self.backs_up else ()),
        ]


def plan(config: Path, program: Path | None, root: Path) -> SystemdService:
    """Return the service of a configuration below `root`. Raises OperatorError."""
    if not re.fullmatch(r"[\w.:-]+", config.stem, re.ASCII):
        raise OperatorError(
            "the service is named after the file, and systemd allows only letters, digits and . : "
            "_ -",
            str(config),
            "rename the file",
            code="invalid_value",
        )
    data_dir, log_dir = data_directories(root / config.relative_to("/"))
    # The next steps give the directories to zkd's user.
    refuse_folders(root / data_dir.relative_to("/"), root / log_dir.relative_to("/"))
    data = dict.fromkeys((data_dir, log_dir))
    if program is None:
        program = Path(sysconfig.get_path("scripts")) / "zkd"
        _refuse_hidden(
            Path(sys.base_prefix), "zkd's Python interpreter", "install zkd with another Python"
        )
    _refuse_hidden(program, "the program", "install zkd under /opt or /usr, or use --program")
    _refuse_hidden(config, "the configuration", f"move it to {SERVICE_CONFIGS}")
    for folder in data:
        _refuse_hidden(folder, "the data", f"set dataDir to a directory under {STATE}")
    own = STATE if config == SERVICE_CONFIGS / "zoo.cfg" else STATE / config.stem
    others = (folder for folder in data if not folder.is_relative_to(own))
    keys = configuration.examine(root / config.relative_to("/")).raw
    backup_folder = Path(keys["backup.to"]) if keys.get("backup.to") else None
    if backup_folder is not None:
        from zkd.ops.backup.destination import require_absolute  # slow to import

        require_absolute(backup_folder)
        _refuse_hidden(
            backup_folder, "the backups", "set backup.to to a directory under /srv or /mnt"
        )
    backs_up = backup_folder is not None or bool(keys.get("backup.put"))
    is_packaged = _is_packaged(program, root)
    return SystemdService(config, program, tuple(others), backs_up, backup_folder, is_packaged)


def _is_packaged(program: Path, root: Path) -> bool:
    """Whether the units of a package lie below `root`, and run this program."""
    has_units = any(
        on_disk.is_file(_below(root, folder) / "zkd.service") for folder in _PACKAGE_UNITS
    )
    link = _below(root, Path(SHIPPED_PROGRAM))
    if on_disk.is_symlink(link) and (target := link.readlink()).is_absolute():
        link = _below(root, target)
    is_same = str(program) == SHIPPED_PROGRAM or link.resolve() == _below(root, program).resolve()
    return has_units and is_same


def unhiding_steps(service: SystemdService, root: Path) -> list[str]:
    """Return the commands that remove the files in /etc that hide the package's units, if any.

    Masked units stay masked. `systemctl reenable` points an enabled unit to the package's file."""
    names = sorted(source.name for source in shipped("systemd").iterdir())
    copies = (_below(root, _OTHERS.get(name, _UNITS / name)) for name in names)
    hiding = [
        str(path) for path in copies if on_disk.is_file(path) and not on_disk.is_symlink(path)
    ]
    if not (hiding and service.is_packaged):
        return []
    links = sorted(_below(root, _UNITS).glob("*.wants/zkd*"))
    enabled = [
        link.name
        for link in links
        if on_disk.is_symlink(link) and str(_below(root, link.parent / link.readlink())) in hiding
    ]
    reenable = [f"systemctl reenable {shlex.join(enabled)}"] if enabled else []
    return [f"rm {shlex.join(hiding)}", "systemctl daemon-reload", *reenable]


def _below(root: Path, path: Path) -> Path:
    return root / path.relative_to("/")


def _refuse_hidden(path: Path, what: str, mend: str) -> None:
    if any(path.is_relative_to(hidden) for hidden in HIDDEN):
        raise OperatorError(
            f"a service cannot access {what} in this location",
            str(path),
            mend,
            code="closed_to_service",
        )
