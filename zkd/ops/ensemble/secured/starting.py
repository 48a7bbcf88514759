"""Stops and starts an installed member's server, with systemd or as a background process."""

from __future__ import annotations

import os
import pwd
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

from zkd.base.errors import OperatorError
from zkd.base.installation import shipped
from zkd.base.system import shell
from zkd.base.system.ownership import ROOT, give_to_owner
from zkd.base.system.service_user import SERVICE_NAME
from zkd.ops.ensemble.secured.handover import make_directory, pinned, set_access
from zkd.ops.local import units

LOG_NAME: Final = "zkd.log"


def has_systemd() -> bool:
    """Whether this process can manage services; the test is that of sd_booted(3)."""
    return os.geteuid() == ROOT and Path("/run/systemd/system").is_dir()


def service_user(*, create: bool) -> pwd.struct_passwd | None:
    """The user `zkd`, if root runs this command and the user exists or shall be created."""
    if os.geteuid() != ROOT:
        return None
    try:
        return pwd.getpwnam(SERVICE_NAME)
    except KeyError:
        if not create:
            return None
    _run(shlex.join(["systemd-sysusers", str(shipped("systemd") / "zkd.sysusers")]))
    return service_user(create=False)


def stop_service(config: Path) -> None:
    """Stop the service of a configuration, if there is one."""
    name = units.Service(config, Path(), ()).name
    subprocess.run(["systemctl", "stop", name], capture_output=True, check=False)


def start_service(config: Path, user: pwd.struct_passwd) -> str:
    """Install, enable and start the units of a configuration, and return the service's name."""
    service = units.plan(config, None, Path("/"))
    service.write(Path("/"))
    subprocess.run(["systemctl", "reset-failed", service.name], capture_output=True, check=False)
    # The operator's commands in `next_steps` would follow the links of the server's user.
    set_access(config, 0o640, group=user.pw_gid)
    for directory in filter(None, (*service.data, service.backup_folder)):
        make_directory(directory, user)
    for directory in service.data:
        give_to_owner(directory)
    for step in (*service.user_steps(), *service.starting_steps()):
        _run(step, f"see `journalctl -u {service.name}`, then run this command again")
    return service.name


def start_process(
    config: Path, log: Path, user: pwd.struct_passwd | None
) -> subprocess.Popen[bytes]:
    """Start a server that outlives this command and its terminal. Raises OSError."""
    as_user: dict[str, Any] = {}
    with pinned(log.parent) as same:
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW
        descriptor = os.open(same / log.name, flags, 0o600)
    with os.fdopen(descriptor, "ab") as output:
        if user is not None:
            os.fchown(descriptor, user.pw_uid, user.pw_gid)
            as_user = {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}
        return subprocess.Popen(
            [sys.executable, "-m", "zkd", "serve", str(config)],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            cwd="/",
            start_new_session=True,
            **as_user,
        )


def _run(command: str, mend: str = "") -> None:
    status, output = shell.run(command)
    if status != 0:
        raise OperatorError(f"this command failed: {' '.join(output.split())}", command, mend)
