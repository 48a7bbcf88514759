"""Installs on this machine the member that a directory from `zkd ensemble create` describes.

Each step first looks at what is there, so an installation can be repeated after any failure.

- It stops the package's standalone server, and moves the previous server's data aside.
- It copies the files, and keeps replaced ones as NAME.old.1. Only root can read the operator's
  password. Nothing changes if a certificate is invalid, or a login plugin is missing or wrong.
- It starts the service, or else a background process that logs to dataDir/zkd.log.
- Once the ensemble serves, it creates /NAME for each user, and lets only the operator change /,
  /zookeeper, /zookeeper/config and /zookeeper/quota. Custom ACLs are kept. After `--start no`, the
  command must be repeated for this step.
"""

from __future__ import annotations

import os
import pwd
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from zkd import config as configuration
from zkd.base import on_disk
from zkd.base.addresses import is_loopback
from zkd.base.errors import OperatorError
from zkd.base.installation import shipped
from zkd.base.jute.protocol import CreateMode, Err, Perm
from zkd.base.jute.records import ACL, Id
from zkd.base.sasl import users
from zkd.base.system import rights, shell
from zkd.base.system.files import make_durable
from zkd.base.system.ownership import ROOT, adopt, give_to_owner
from zkd.base.system.service_user import SERVICE_NAME
from zkd.config import Config
from zkd.config.holder import supervisor_at
from zkd.config.risks import grade, risks
from zkd.config.servers import ServerLine
from zkd.config.tls.examine import share_a_ca
from zkd.ops.client.access import Access, session
from zkd.ops.client.addresses import joined
from zkd.ops.client.server_status import inquire
from zkd.ops.client.session import Client, ZkError, ignoring
from zkd.ops.ensemble.member import MemberInfo
from zkd.ops.ensemble.secured import member_files, names, old_data
from zkd.ops.ensemble.secured.directory import read_text, reporting
from zkd.ops.ensemble.secured.handover import make_directory, pinned, set_access
from zkd.ops.ensemble.secured.member_files import MemberFiles
from zkd.ops.ensemble.secured.names import OPERATOR
from zkd.ops.local import listeners, units
from zkd.ops.local.first_directories import put_data_aside
from zkd.ops.local.processes import folder_of_server
from zkd.plugins.checking import check_plugins, with_contradictions
from zkd.plugins.configuration import plugin_config
from zkd.storage import identity
from zkd.storage.files import PERMIT_NAME, is_locked
from zkd.zab.quorum import verifier_of

_LOOK_AGAIN_S = 0.2


@dataclass(frozen=True, slots=True)
class InstalledMember:
    """The result of an installation. `grade` is the member's security grade. `pid` is set for a
    server that was started in the background."""

    id: int
    config: str
    serving: bool
    grade: str
    pid: int | None


def install(
    directory: Path,
    start: str | None,
    wait_s: float,
    say: Callable[[str], None],
    *,
    empty: bool,
    replace_settings: bool = False,
) -> InstalledMember:
    """Install a member, and start it as `start` says: "systemd", "background" or "no".

    `say` gets a line for each step. With `empty`, another server's data is moved aside. With
    `replace_settings`, the settings of an installed zoo.cfg are replaced. Raises OperatorError.
    """
    member = member_files.read(directory)
    shares_machine = is_loopback(member.host)
    if start is None:
        start = "systemd" if has_systemd() and not shares_machine else "background"
    elif start == "systemd" and not has_systemd():
        raise OperatorError("--start systemd requires root and a machine that runs systemd")
    by_systemd = start == "systemd"
    _refuse_unwritable(member)
    with reporting(directory):
        _refuse_links(member)
        own_user = shares_machine and not by_systemd
        if by_systemd or not (own_user or service_user(create=False) is None):
            old_data.refuse_unrelated(member)
        for text in _clear(member, empty=empty, by_systemd=by_systemd):
            say(text)
        user = None if own_user else service_user(create=by_systemd)
        is_update = member_files.is_installed(member)
        _prepare_data(member, user)
        if is_update:  # first, so that a new user has its ACL when it can log in
            for text in member_files.update_default_acls(member):
                say(text)
                if is_locked(member.data_dir):
                    say(_reload(member))
        for text in member_files.put(
            member, user, is_update=is_update, replace_settings=replace_settings
        ):
            say(text)
        config = configuration.load(member.config)
        for finding in with_contradictions(config, check_plugins(plugin_config(config))):
            say(str(finding))
        process = None
        if is_update and is_locked(member.data_dir):
            say("the server is already running")
        elif by_systemd:
            assert user is not None
            say(f"the service {start_service(member.config, user)} is running")
        elif start == "background":
            log = member.data_dir / LOG_NAME
            process = start_process(member.config, log, user)
            say(f"started process {process.pid}, which will not survive a reboot; its log is {log}")
        runs = start != "no" or is_locked(member.data_dir)
    if not runs:
        say(f"start `zkd serve {member.config}`; run this command again when the voters run")
    serving = runs and _finish(member, config, process, wait_s, say)
    mark = grade(risks(config, share_a_ca))
    return InstalledMember(
        member.id, str(member.config), serving, mark, process.pid if process else None
    )


def _reload(member: MemberFiles) -> str:
    """Ask the running server to reload its zoo.cfg, and return what the operator should know."""
    with suppress(OperatorError, OSError):
        if pid := supervisor_at(folder_of_server(configuration.load(member.config))):
            os.kill(pid, signal.SIGHUP)
            return "asked the server to reload its settings"
    return "reload the server to apply them: run `systemctl reload zkd`, or send it SIGHUP"


def _refuse_unwritable(member: MemberFiles) -> None:
    for directory in (member.config_dir, member.data_dir, member.log_dir):
        existing = next(
            parent for parent in (directory, *directory.parents) if os.access(parent, os.F_OK)
        )
        if not os.access(existing, os.W_OK | os.X_OK):
            raise OperatorError(
                "this user cannot write here",
                str(existing),
                "run this as root",
                code="permission_denied",
            )


def _refuse_links(member: MemberFiles) -> None:
    """Refuse a link of another user before anything is changed."""
    for directory in (member.config_dir, member.data_dir, member.log_dir):
        with suppress(FileNotFoundError), pinned(directory):
            pass


def _clear(member: MemberFiles, *, empty: bool, by_systemd: bool) -> Iterator[str]:
    """Stop another server that has the member's place, and move its data aside."""
    if member_files.is_installed(member) and member_files.stored_id(member) is not None:
        return
    if not empty:
        old_data.refuse_used(member)
    if by_systemd:
        stop_service(member.config)
    if old_data.has_data(member):
        with rights.private():
            moved = put_data_aside(member.data_dir, member.log_dir)
        for directory in moved:
            yield f"the old data is in {directory}"


def _prepare_data(member: MemberFiles, user: pwd.struct_passwd | None) -> None:
    """Initialize the data directories as `zkd init` does, for the server's user."""
    directories = dict.fromkeys((member.data_dir, member.log_dir))
    for directory in directories:
        make_directory(directory, user)
    if member_files.stored_id(member) != str(member.id):
        with pinned(member.data_dir) as same, rights.private():
            (same / names.MYID).unlink(missing_ok=True)
            with (same / names.MYID).open("x") as file:
                file.write(f"{member.id}\n")
            adopt(same / names.MYID)
            with suppress(FileExistsError):
                (same / PERMIT_NAME).touch(exist_ok=False)  # follows no link
            make_durable(same / names.MYID)
    for directory in directories:
        give_to_owner(directory)


def _finish(
    member: MemberFiles,
    config: Config,
    process: subprocess.Popen[bytes] | None,
    wait_s: float,
    say: Callable[[str], None],
) -> bool:
    """Wait for the server, and set the first ACLs if it can serve. Returns whether it does."""

    password = read_text(member.config_dir / names.OPERATOR_PASSWORD).strip()
    access = Access(
        ca=str(member.config_dir / names.CA_CERTIFICATE),
        cert=str(member.config_dir / names.SERVER_CERTIFICATE),
        auth=(f"sasl:{OPERATOR}:{password}",),
    )
    line = config.membership.servers.get(member.id) or member.members.servers[member.id]

    def asked(line: ServerLine) -> MemberInfo:
        address = joined(line.addresses[0].host, config.secure_listen_port)
        return MemberInfo(line, inquire(address, access.timeout_s, access.context()))

    end = time.monotonic() + wait_s
    while not (own := asked(line)).status.healthy:
        if process is not None and process.poll() is not None:
            log = member.data_dir / LOG_NAME
            tail = "\n".join(["", *read_text(log).splitlines()[-_ERROR_LINES:]])
            last = " ".join(tail.rpartition("\nzkd: ")[2].split())
            raise OperatorError(f"the server exited: {last}", str(log))
        if own.waits:
            with ThreadPoolExecutor() as threads:
                voters = list(threads.map(asked, config.membership.voters()))
            running = {voter.id or 0 for voter in voters if voter.waits or voter.status.serving}
            absent = ", ".join(voter.host for voter in voters if voter.id not in running)
            if not verifier_of(config.membership).contains_quorum(running):
                say(f"server {member.id} is waiting for a quorum; no response yet from {absent}")
                return False
            if absent and _awaits_all_voters(config, voters):
                say(f"server {member.id} is waiting for all voters; no response yet from {absent}")
                say("no ACL is set yet: install the last voter, or run this again when it runs")
                return False
        if time.monotonic() >= end:
            raise OperatorError(
                f"server {member.id} is not serving after {wait_s:g} s: {own.status.error}",
                own.status.server,
                _advice(member.host),
                code="not_serving",
            )
        time.sleep(_LOOK_AGAIN_S)
    if member.id in configuration.load(member.config).membership.servers:
        say(f"server {member.id} is serving as {own.mode}")
    else:
        say(f"server {member.id} is serving; make it a member with `zkd ensemble add`")
    logins = users.read(member.config_dir / names.USERS_FILE).groups["clients"]
    try:
        with session(own.status.server, access) as client:
            for text in set_first_acls(client, logins):
                say(text)
    except ZkError as error:
        what = f"the ACLs could not be set: {error}"
        raise OperatorError(what, own.status.server, "run this command again") from None
    return True


def _awaits_all_voters(config: Config, voters: list[MemberInfo]) -> bool:
    """Whether a quorum is not enough, because this server is empty and no voter serves."""
    is_empty = not identity.read_or_empty(config.data_dir).id
    has_leader = any(voter.status.serving for voter in voters)
    return is_empty and not has_leader and config.ensemble_join is not False


def _advice(host: str) -> str:
    try:
        is_here = bool(listeners.local_addresses(host))
    except OperatorError:
        return f"cannot resolve {host}: add it to DNS or /etc/hosts, then run this command again"
    if not is_here:
        return f"{host} is not an address of this machine: is this another member's directory?"
    return "see the server's log, then run this command again"


# -- the first ACLs: the operator owns the root, and each user owns /NAME --------------------------

_ANYONE: Final = Id("world", "anyone")
_FRESH: Final = {
    "/zookeeper/config": Perm.READ,
    "/zookeeper/quota": Perm.ALL,
    "/zookeeper": Perm.ALL,
    "/": Perm.ALL,
}
"""The permissions of world:anyone in a new tree."""
_CLOSED: Final = [ACL(Perm.ALL, Id("sasl", OPERATOR)), ACL(Perm.READ, _ANYONE)]


def set_first_acls(client: Client, users: Iterable[str]) -> Iterator[str]:
    """Close the system znodes, create the users' znodes, and say what was done.

    An ACL that somebody has set stays. Several members may do this at once. Raises ZkError."""
    for path, permissions in _FRESH.items():
        acl, stat = client.get_acl(path)
        if stat.aversion <= 0 and acl == [ACL(permissions, _ANYONE)]:
            with ignoring(Err.BAD_VERSION):
                client.set_acl(path, _CLOSED, stat.aversion)
                yield f"only {OPERATOR} may change {path}"
    for user in users:
        if user == OPERATOR or "/" in user or client.exists(f"/{user}") is not None:
            continue
        with ignoring(Err.NODE_EXISTS):
            client.create(f"/{user}", b"", [ACL(Perm.ALL, Id("sasl", user))], CreateMode.PERSISTENT)
            yield f"created /{user} for user {user}"


# -- starting the server, with systemd or as a background process ----------------------------------

LOG_NAME: Final = "zkd.log"
_ERROR_LINES: Final = 5
"""The most lines of an error at the end of a log: what, where, remedy, code and manual page."""


def has_systemd() -> bool:
    """Whether this process can manage services; the test is that of sd_booted(3)."""
    return os.geteuid() == ROOT and on_disk.is_dir(Path("/run/systemd/system"))


def service_user(*, create: bool) -> pwd.struct_passwd | None:
    """The user `zkd`, if root runs this command and the user exists or shall be created."""
    if os.geteuid() != ROOT:
        return None
    try:
        return pwd.getpwnam(SERVICE_NAME)
    except KeyError:
        if not create:
            return None
    run_step(shlex.join(["systemd-sysusers", str(shipped("systemd") / "zkd.sysusers")]))
    return service_user(create=False)


def stop_service(config: Path) -> None:
    """Stop the service of a configuration, if there is one."""
    name = units.SystemdService(config, Path(), ()).name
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
        run_step(step, f"see `journalctl -u {service.name}`, then run this command again")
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


def run_step(command: str, mend: str = "") -> None:
    """Run a line of the shell. Raises OperatorError with `mend` if it fails."""
    status, output = shell.run(command)
    if status != 0:
        raise OperatorError(
            f"this command failed: {' '.join(output.split())}", command, mend, code="command_failed"
        )
