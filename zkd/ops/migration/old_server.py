"""Finds the Apache ZooKeeper server of this host, with its settings and the way it was started.

A running server is read from /proc, so it does not matter which script or unit gave it an option.
psutil has no control groups and no root directories.
"""

from __future__ import annotations

import os
import pwd
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import psutil

from zkd.base import on_disk, syscalls
from zkd.base.errors import OperatorError, os_errors_as
from zkd.base.system.files import open_descriptor
from zkd.config import Finding, Level
from zkd.config.reader import GivenKey
from zkd.ops.migration import jvm, unit_files
from zkd.ops.migration.services import (
    ManagedServer,
    command_lines,
    service_of,
    systemctl,
    unit_properties,
    unit_words,
)
from zkd.ops.migration.settings import lines_of

FILE_BYTES_MAX: Final = 16 << 20
"""The size limit of a configuration file, a key store or a keytab."""
PID_NAME: Final = "zookeeper_server.pid"
_CONFIGS: Final = ("zoo.cfg", "conf/zoo.cfg", "config/zookeeper.properties")
_SUPERVISORS: Final = ("supervisord", "supervise", "runsv", "s6-supervise", "supervise-daemon")
"""The process names of the supervisors that restart a server."""
_OWN_UNIT: Final = re.compile("zookeeper|zkserver", re.IGNORECASE)
_SECURITY_FILES: Final = (
    "conf/security/java.security", "lib/security/java.security", "jre/lib/security/java.security",
)  # fmt: skip
_INCLUDE_DEPTH: Final = 8
_SCRIPTS: Final = ("environment", "zookeeper-env.sh", "java.env")
_SHOW_OPTIONS: Final = """
for file; do . "$file" >&2; done
printf '%s\\0' ${ZOO_DATADIR_AUTOCREATE_DISABLE:+-Dzookeeper.datadir.autocreate=false} \
    $JAVA_OPTS $SERVER_JVMFLAGS $JVMFLAGS
"""
"""A script that prints the Java options that zkServer.sh or Debian's init script would pass."""


@dataclass(slots=True)
class OldServer:
    """An Apache ZooKeeper server. `pid` is None if the server is stopped. `unit` has the
    properties of its systemd unit, if it has one. `started` is its start in Unix time, rounded up.
    """

    service: ManagedServer
    java: jvm.JavaCommand
    pid: int | None
    findings: list[Finding] = field(default_factory=list)
    unit: dict[str, str] = field(default_factory=dict, repr=False)
    started: float = 0.0

    @property
    def config(self) -> Path | None:
        """The configuration file, unless the arguments are the settings themselves."""
        return self.path(self.java.arguments[0]) if len(self.java.arguments) == 1 else None

    def path(self, text: str) -> Path:
        """Return the absolute path of a file that the server knows as `text`."""
        path = Path(self.service.directory, text)
        return path.resolve() if ".." in path.parts else path

    def read(self, path: Path) -> bytes:
        """Read a file with the rights of the server's user. Raises OperatorError."""
        with self.service.as_user():
            return read_file(path)

    def lines(self) -> list[GivenKey]:
        """Return the lines of the configuration file. Raises OperatorError."""
        if self.config is None:
            return self.java.argument_keys()
        return lines_of(self.read(self.config), self.config)

    def directories(self) -> tuple[Path, Path]:
        """Return dataDir and dataLogDir. Raises OperatorError."""
        texts = {line.name: line.text for line in self.lines()}
        if not texts.get("dataDir"):
            mend = "restore the file with which the server was started"
            raise OperatorError("dataDir is not set", str(self.config), mend, code="missing_key")
        return self.path(texts["dataDir"]), self.path(texts.get("dataLogDir") or texts["dataDir"])

    def jdk_security(self) -> list[GivenKey]:
        """Return the security properties of a running server's JDK. Raises OperatorError."""
        if self.pid is None:
            return []
        home = Path(os.path.realpath(f"/proc/{self.pid}/exe")).parents[1]
        file = next(filter(os.path.isfile, (home / name for name in _SECURITY_FILES)), None)
        return [] if file is None else self.security_lines(file)

    def security_lines(self, file: Path, outer: tuple[Path, ...] = ()) -> list[GivenKey]:
        """Return the properties of a security file, and of the files that it includes. An `include`
        that cannot be read stays in the list. Raises OperatorError."""
        values = {option.name: option.text for option in self.java.properties}
        found, outer = [], (*outer, file.resolve())
        for line in lines_of(self.read(file), file):
            if line.name == "include" and len(outer) < _INCLUDE_DEPTH:
                name = re.sub(r"\$\{(.*?)\}", lambda match: values.get(match[1], ""), line.text)
                with suppress(OperatorError):
                    if (path := file.parent / name).resolve() not in outer:
                        found += self.security_lines(path, outer)
                        continue
            found.append(line)
        return found

    def directives(self) -> dict[str, list[GivenKey]]:
        """Return the directives of the unit by their sections. The dependencies and the slice are
        systemd's. A drop-in for all services applies to zkd anyway. Raises OperatorError."""
        if not self.unit:
            return {}
        name, paths = self.unit["Id"], [self.unit["FragmentPath"]]
        paths += [
            path for path in unit_words(self.unit["DropInPaths"]) if "/service.d/" not in path
        ]
        texts = {path: read_file(Path(path)).decode(errors="replace") for path in paths if path}
        sections = unit_files.directives(name, texts)
        lists = {kind: unit_words(self.unit.get(kind, "")) for kind in unit_files.PROPERTIES}
        sections.setdefault("[Unit]", []).extend(unit_files.dependencies(lists))
        service = [given for given in sections.get("[Service]", []) if given.name != "Slice"]
        if lists["Slice"] != ["system.slice"]:
            service.append(GivenKey("Slice", lists["Slice"][0], name))
        return sections | {"[Service]": service}

    def dependents(self, *kinds: str) -> list[str]:
        """Return the units in these properties of the unit, such as RequiredBy."""
        return sorted({name for kind in kinds for name in unit_words(self.unit.get(kind, ""))})

    def jars(self) -> list[Path]:
        """Return the existing parts of the class path; for a wildcard, its directory."""
        paths = (self.path(text.removesuffix("*")) for text in self.java.class_path if text)
        return [path for path in paths if os.access(path, os.F_OK)]


def read_file(path: Path) -> bytes:
    """Read a file of at most FILE_BYTES_MAX. Raises OperatorError."""
    with (
        os_errors_as("cannot be read", path, "correct the path or its permissions"),
        open_descriptor(path, os.O_RDONLY | os.O_NONBLOCK) as descriptor,
    ):
        content = os.read(descriptor, FILE_BYTES_MAX + 1)
    if len(content) > FILE_BYTES_MAX:
        what = f"the file exceeds the limit of {FILE_BYTES_MAX >> 20} MiB for configuration files"
        raise OperatorError(what, str(path), "correct the path", code="too_large")
    return content


def find(named: Path | None) -> OldServer:
    """Return the only running server, or the server of the file or directory `named`, which may be
    stopped. Raises OperatorError."""
    servers = [server for server in _running() if named is None or _uses(server, named)]
    if len(servers) > 1:
        raise OperatorError(
            "several Apache ZooKeeper servers are running",
            ", ".join(f"{server.config} (process {server.pid})" for server in servers),
            "specify the configuration file of one",
            code="server_ambiguous",
        )
    if servers:
        _inspect_start(servers[0])
        return servers[0]
    files = [] if named is None else [named, *(named / name for name in _CONFIGS)]
    if config := next(filter(on_disk.is_file, files), None):
        return _stopped(config.absolute())
    raise OperatorError(
        "no Apache ZooKeeper server was found",
        str(named or ""),
        "run this as root on the server's host; for a stopped server, specify its zoo.cfg; for a "
        'container, see "Migrate by hand" in docs/migration.md',
        code="not_running" if named is None else "not_found",
    )


def _uses(server: OldServer, named: Path) -> bool:
    """Whether a server's configuration, data or programs are at or below a path."""
    paths = [*filter(None, [server.config]), *server.jars()]
    with suppress(OperatorError):  # the plan reports it, if this server is chosen
        paths += server.directories()
    return any(path.resolve().is_relative_to(named.resolve()) for path in paths)


def _is_java(words: list[str]) -> bool:
    return bool(words) and Path(words[0]).name == "java"


def _running() -> Iterator[OldServer]:
    for process, words in command_lines():
        if _is_java(words):
            try:
                if server := _of_process(process, words):
                    yield server
            except OSError, psutil.Error:  # the process has exited
                continue
            except OperatorError:  # an argument file is gone
                if {jvm.QUORUM_MAIN, jvm.STANDALONE_MAIN} & set(words):
                    raise


def _of_process(process: psutil.Process, words: list[str]) -> OldServer | None:
    """psutil lacks the groups and the umask, replaces carriage returns in the environment, and
    reads another user's limits only with a capability that root may lack."""
    files = Path(f"/proc/{process.pid}")
    lines = (files / "status").read_text(errors="replace").splitlines()
    status = {name: text.split() for name, _, text in (line.partition(":") for line in lines)}
    variables = os.fsdecode((files / "environ").read_bytes()).split("\0")
    output = (files / "fd/1").readlink()
    limit = re.search(r"Max open files +\d+ +(\d+)", (files / "limits").read_text())
    service = ManagedServer(
        uid=process.uids().effective,
        gid=process.gids().effective,
        groups=list(map(int, status["Groups"])),
        command=words,
        environ=dict(text.split("=", 1) for text in variables if "=" in text[1:]),
        directory=process.cwd(),
        umask=int(status.get("Umask", ["22"])[0], 8),
        open_files=int(limit[1]) if limit else 0,
    )
    with service.as_user():
        if output.is_absolute() and os.access(output, os.W_OK) and on_disk.is_file(output):
            service.output = str(output)
        java = jvm.parse(
            words[1:],
            service.environ,
            lambda name: os.fsdecode(read_file(Path(service.directory, name))),
        )
    return None if java is None else OldServer(service, java, process.pid, started=_start_of(files))


def _start_of(files: Path) -> float:
    """Return the Unix time of a process's start, rounded up. psutil needs /proc/stat for that,
    which ProcSubset=pid hides."""
    ticks = int((files / "stat").read_bytes().rpartition(b")")[2].split()[19])
    booted = time.time() - time.clock_gettime(syscalls.CLOCK_BOOTTIME)
    return booted + ticks / os.sysconf("SC_CLK_TCK") + 1


def _inspect_start(server: OldServer) -> None:
    """Find a running server's unit or PID file, and whatever else would stop or restart with it."""
    assert server.pid is not None
    if _is_edited(server, server.started):
        what = "the file was changed after the server started, so it may not be in effect"
        mend = "check the plan's settings, or restart Apache ZooKeeper first"
        where = str(server.config)
        server.findings.append(Finding(Level.WARNING, "", what, where, mend, "changed_since_start"))
    for directory in server.directories():
        if not (
            on_disk.is_dir(directory) and directory.samefile(f"/proc/{server.pid}/root{directory}")
        ):
            what = "only the server can see this directory, and PrivateTmp= deletes it at a stop"
            mend = f"move the data from /proc/{server.pid}/root{directory} to a lasting directory"
            raise OperatorError(what, str(directory), mend, code="directory_missing")
    if unit := _unit_of(server.pid):
        _take_unit(server, unit)
        return
    with suppress(psutil.Error):  # /proc may hide the processes of other users
        if (name := psutil.Process(psutil.Process(server.pid).ppid()).name()) in _SUPERVISORS:
            what = f"{name} would restart Apache ZooKeeper"
            mend = f"stop and disable the server in {name}, then run zkd migrate {server.config}"
            server.findings.append(Finding(Level.ERROR, "", what, "", mend, "other_service"))
    named = server.service.environ.get("ZOOPIDFILE") or server.directories()[0] / PID_NAME
    for path in (server.path(str(named)), *Path("/run").glob("zookeeper*/*.pid")):
        with suppress(OperatorError):  # there is no such file
            if server.read(path).strip() == b"%d" % server.pid:
                server.service.pid_file = str(path)


def _is_edited(server: OldServer, since: float) -> bool:
    """Whether zoo.cfg has changed, other than together with a dynamic file by the server itself."""
    if server.config is None or (changed := server.config.stat().st_mtime) <= since:
        return False
    dynamic_files = server.config.parent.glob(f"{server.config.name}.dynamic.*")
    return all(abs(path.stat().st_mtime - changed) > 1 for path in dynamic_files)


def _unit_of(pid: int) -> dict[str, str]:
    """Return the properties of the unit that exists to run a process, if there is one. A server
    that was started from cron or ssh is in their unit, which must not be stopped."""
    if not (name := service_of(pid)):
        return {}
    unit = unit_properties(name)
    is_own = unit["MainPID"] == str(pid) or _OWN_UNIT.search(name + unit.get("ExecStart", ""))
    return unit if is_own and unit["Transient"] == "no" else {}


def _take_unit(server: OldServer, unit: dict[str, str]) -> None:
    name = server.service.unit = unit["Id"]
    server.unit = unit
    if unit["NeedDaemonReload"] == "yes":
        what = "the unit's files were changed after systemd read them"
        mend = "check the plan's settings, or run systemctl daemon-reload first"
        server.findings.append(Finding(Level.WARNING, "", what, name, mend, "changed_since_start"))
    with suppress(OperatorError):  # the status of `is-enabled` is 1 for a disabled unit
        if systemctl("is-enabled", name).split()[:1] in (["enabled"], ["generated"]):
            link = Path("/etc/systemd/system", name)  # `disable` removes a link to the unit's file
            server.service.enable_by = str(link.resolve()) if on_disk.is_symlink(link) else name
    groups = Path(f"/proc/{server.pid}/cgroup").read_text()
    for process, words in command_lines():
        with suppress(OSError):  # the process has exited
            is_other = process.pid != server.pid and _is_java(words)
            if is_other and Path(f"/proc/{process.pid}/cgroup").read_text() == groups:
                what = f"{name} also runs another Java program, as process {process.pid}"
                mend = "give Apache ZooKeeper a unit of its own"
                server.findings.append(Finding(Level.ERROR, "", what, "", mend, "other_service"))


def _stopped(config: Path) -> OldServer:
    """Return a stopped server, whose user is the owner of its data."""
    arguments = [jvm.QUORUM_MAIN, str(config)]
    java = jvm.JavaCommand([], [], [], arguments[0], arguments[1:])
    reader = ManagedServer(os.geteuid(), os.getegid(), directory=str(Path.cwd()))
    data = OldServer(reader, java, None).directories()[0] / "version-2"
    with os_errors_as("cannot be read", data, "specify the zoo.cfg of an Apache ZooKeeper server"):
        owner = data.stat()
    scripts = [
        config.with_name(name) for name in _SCRIPTS if on_disk.is_file(config.with_name(name))
    ]
    for path in (config.parent, config, *scripts):
        if path.stat().st_uid not in (0, owner.st_uid, os.geteuid()):
            what = "this belongs neither to root nor to the owner of the server's data"
            mend = "start the server, or check the content and change the owner"
            raise OperatorError(what, str(path), mend, code="wrong_owner")
    service = ManagedServer(owner.st_uid, owner.st_gid, directory=reader.directory)
    with suppress(KeyError):  # the user has no name
        service.groups = os.getgrouplist(pwd.getpwuid(owner.st_uid).pw_name, owner.st_gid)
    home = config.parent.parent
    variables = {"ZOOCFGDIR": config.parent, "ZOOBINDIR": home / "bin", "ZOOKEEPER_PREFIX": home}
    environ = {name: str(path) for name, path in (variables | {"ZOOCFG": config}).items()}
    shown = subprocess.run(
        ["bash", "-c", _SHOW_OPTIONS, "bash", *scripts], stdin=subprocess.DEVNULL,
        capture_output=True, check=False, cwd=config.parent, env=environ | {"PATH": os.defpath},
        **service.credentials(),
    )  # fmt: skip
    server = OldServer(service, java, None)
    words = [*os.fsdecode(shown.stdout).replace("\r", "").split("\0"), *arguments]
    server.java = jvm.parse(words, {}, lambda name: os.fsdecode(server.read(Path(name)))) or java
    what = "the server is stopped, so only the Java options in java.env and its like are known"
    mend = "start the server; otherwise check its unit or init script for options and protections"
    server.findings.append(Finding(Level.WARNING, "", what, str(config), mend, "not_checked"))
    return server
