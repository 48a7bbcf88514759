"""zkServer.sh. The server runs in this process or in a fork of it, so -D options never appear on a
command line, and this module imports little more than the supervisor does.

This command is not public. Its arguments, output and exit status follow Apache ZooKeeper's script,
and not the rules of zkd's commands.
"""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from zkd import config as configuration
from zkd.base import installation, on_disk
from zkd.base.errors import OperatorError, system_code
from zkd.base.system import rights
from zkd.cli import explain
from zkd.cli.terminal import tell, warn
from zkd.ops.container.variables import read_flags
from zkd.ops.local import daemon, data_folders

PID_NAME = "zookeeper_server.pid"
LOG_DIR = Path("/var/log/zkd")
_MAIN_CLASS = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
"""Init scripts and watchdogs search command lines for parts of this name, and for zoo.cfg."""
_OUTPUT_SHOWN = 4096
"""How many bytes of its output explain a failed start."""


def main(arguments: Sequence[str]) -> int:
    """Run `zkServer.sh ACTION [CONFIG]`, and return the exit status."""
    action, name = [*arguments, "", ""][:2]
    name = name or os.environ.get("ZOOCFG") or "zoo.cfg"
    file = Path(name) if "/" in name else Path(os.environ.get("ZOOCFGDIR", ""), name)
    if action == "status" and name == "zoo.cfg" and not on_disk.exists(file):
        file = _file_of_container() or file
    print(f"Using config: {file}", file=sys.stderr)
    if action not in _ACTIONS:
        actions = "|".join(_ACTIONS)
        print(f"Usage: zkServer.sh [--config <conf-dir>] {{{actions}}}", file=sys.stderr)
        return 0
    return _ACTIONS[action](file)


def _file_of_container() -> Path | None:
    """The zoo.cfg that `zkd container run` uses, if it exists."""
    from zkd.ops.container.files import source_of

    with suppress(OperatorError, OSError):
        if on_disk.exists(file := source_of(os.environ).file):
            return file
    return None


def _overrides(file: Path, *, warns: bool = False) -> dict[str, str]:
    """The -D options for keys that the file does not set. Raises OperatorError."""
    written = configuration.examine(file).raw
    flags = read_flags("SERVER_JVMFLAGS", written, warn if warns else None)
    if os.environ.get("ZOO_DATADIR_AUTOCREATE_DISABLE"):
        flags["datadir.autocreate"] = "false"
    return {name: text for name, text in flags.items() if name not in written}


def _pid_file(file: Path) -> Path:
    """The PID file, even if the configuration has errors. Raises OperatorError."""
    if named := os.environ.get("ZOOPIDFILE"):
        return Path(named)
    if data_dir := configuration.examine(file, _overrides(file)).raw.get("dataDir"):
        return Path(data_dir, PID_NAME)
    raise OperatorError(
        "dataDir is not set", str(file), "add the line dataDir=DIRECTORY", code="missing_key"
    )


def _output_file(data_dir: Path) -> Path:
    default = LOG_DIR if os.access(LOG_DIR, os.W_OK) else data_dir
    name = f"zookeeper-{os.environ.get('USER', '')}-server-{os.uname().nodename}.out"
    return Path(os.environ.get("ZOO_LOG_DIR") or default, name)


def _fail(line: str, error: OperatorError | OSError) -> int:
    print(line, flush=True)
    if isinstance(error, OSError):
        mend = "run the script as the server's user" if isinstance(error, PermissionError) else ""
        error = OperatorError(error.strerror or str(error), str(error.filename or ""), mend)
    tell(explain(error))
    return 1


def _serve(file: Path, overrides: dict[str, str], ready: Callable[[], None] | None = None) -> int:
    """Run the server. Like a JVM, it exits with 128 plus the signal that has stopped it. A unit
    with Restart=on-failure depends on that status to start it again after `restart` or a kill."""
    from zkd.server.supervisor.process import run

    sys.stdout, sys.stderr = sys.__stdout__, sys.__stderr__  # a log must outlast a full disk
    try:
        return 128 + run(str(file), overrides, ready, title_suffix=f"{_MAIN_CLASS} {file}")
    except OperatorError as error:
        tell(explain(error))
        return 2 if isinstance(error, configuration.ConfigError) else 1


def _start(file: Path) -> int:
    print("Starting zookeeper ... ", end="", flush=True)
    try:
        pid_file = _pid_file(file)
        if pid := daemon.server_in(pid_file):
            print(f"already running as process {pid}.")
            return 1
        overrides = _overrides(file, warns=True)
        config = configuration.load(file, overrides)
        with rights.private():
            data_folders.prepare(config)
        output_file = _output_file(config.data_dir)
        output = daemon.open_output(output_file)
        earlier = os.fstat(output).st_size
        fork = daemon.Fork(output, pid_file)
    except (OperatorError, OSError) as error:
        return _fail("FAILED TO START", error)
    if not fork.pid:
        return _serve(file, overrides, fork.report_ready)
    try:
        has_started = fork.has_started()
    except KeyboardInterrupt as interrupt:
        interrupt.add_note(f"the server continues to start as process {fork.pid}")
        raise
    if not has_started:
        print("FAILED TO START", flush=True)
        tell(f"The server's output in {output_file} ends with:\n{_tail(output, earlier)}")
        return 1
    try:
        daemon.write_pid(pid_file, fork.pid)
    except OSError as error:
        daemon.stop(fork.pid)
        mend = "set ZOOPIDFILE to a file in a directory that this user can write to"
        what = f"the PID file cannot be written: {error.strerror}"
        return _fail(
            "FAILED TO WRITE PID", OperatorError(what, str(pid_file), mend, code=system_code(error))
        )
    print("STARTED")
    return 0


def _tail(output: int, start: int) -> str:
    """The last whole lines of a file from the offset `start` on."""
    offset = max(start, os.fstat(output).st_size - _OUTPUT_SHOWN)
    with suppress(OSError):  # a link to a device
        text = os.pread(output, _OUTPUT_SHOWN, offset).decode(errors="replace").rstrip()
        return text.partition("\n")[2] if offset > start else text
    return ""


def _stop(file: Path) -> int:
    print("Stopping zookeeper ... ", end="", flush=True)
    try:
        pid_file = _pid_file(file)
    except OperatorError as error:
        _fail(f"no zookeeper to stop (could not find file {PID_NAME})", error)
        return 0
    try:
        daemon.stop_by_file(pid_file)
    except FileNotFoundError:
        print(f"no zookeeper to stop (could not find file {pid_file})")
        return 0
    except (OperatorError, OSError) as error:
        return _fail("FAILED TO STOP", error)
    print("STOPPED")
    return 0


def _restart(file: Path) -> int:
    """If the server is the main process of a unit, and the caller is not in that unit, systemd gets
    the first turn to start it. Otherwise the new server would run outside its unit."""
    from zkd.ops.migration import services

    pid, unit = 0, ""
    with suppress(OperatorError, OSError):  # `_stop` reports what matters
        pid = daemon.server_in(_pid_file(file)) or 0
        name = services.service_of(pid) if pid else ""
        is_other = name not in ("", services.service_of(os.getpid()))
        if is_other and services.unit_properties(name)["MainPID"] == str(pid):
            unit = name
    if status := _stop(file):
        return status
    with suppress(OperatorError, OSError):
        if unit:
            services.wait_until(lambda: services.has_settled(unit, pid), daemon.START_WITHIN_S)
            if daemon.server_in(_pid_file(file)):
                print("Starting zookeeper ... STARTED")
                return 0
    return _start(file)


def _status(file: Path) -> int:
    from zkd.ops.client import java_client
    from zkd.ops.client.java_client import JavaClient

    try:
        port = java_client.client_port(configuration.examine(file, _overrides(file)))
    except OperatorError as error:
        line = "Unable to find either secure or unsecure client port in any configs. Terminating."
        return _fail(line, error)
    secure = str(port.secure).lower()
    print(f"Client port found: {port.number}. Client address: {port.host}. Client SSL: {secure}.")
    try:
        print("Mode:", java_client.mode(port, JavaClient(read_flags("CLIENT_JVMFLAGS"))))
    except OperatorError as error:
        return _fail("Error contacting service. It is probably not running.", error)
    return 0


def _version(file: Path) -> int:
    from zkd.telemetry.status.environment import full_version

    print(f"Apache ZooKeeper, version {full_version().replace(', built on', '')}")
    return 0


def _print_command(file: Path) -> int:
    script = installation.shipped("conf") / "bin" / "zkServer.sh"
    directory = os.environ.get("ZOOCFGDIR", "")
    print(shlex.join([str(script), "--config", directory, "start-foreground", str(file)]))
    return 0


_ACTIONS: dict[str, Callable[[Path], int]] = {
    "start": _start,
    "start-foreground": lambda file: _serve(file, _overrides(file, warns=True)),
    "stop": _stop,
    "version": _version,
    "restart": _restart,
    "status": _status,
    "print-cmd": _print_command,
}
