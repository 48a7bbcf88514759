"""Writes a support bundle: a compressed archive that only its owner can read. A part that cannot be
collected is listed as missing."""

from __future__ import annotations

import io
import json
import os
import re
import shutil
import socket
import stat
import subprocess
import tarfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, replace
from importlib import metadata
from itertools import chain, islice
from pathlib import Path
from typing import Any, BinaryIO, Final

from zmq import ZMQError

from zkd import config as configuration
from zkd.base import installation, on_disk
from zkd.base.bus.queries import Part, Statistics
from zkd.base.errors import OperatorError, os_errors_as
from zkd.base.escape import printable
from zkd.base.system import textfiles
from zkd.base.system.rights import user_name
from zkd.base.system.service_user import SERVICE_CONFIGS
from zkd.config import Config, exposures
from zkd.config.loader import examine
from zkd.config.redaction import Redactor
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.file_modes import file_object, wrong_permissions
from zkd.ops.diagnosis.requests import rows_of
from zkd.ops.local.processes import answers_at, folder_of_server
from zkd.storage.files import KEY_NAME
from zkd.telemetry.logs.event_file import FILE_NAME
from zkd.telemetry.logs.format import stamp
from zkd.telemetry.logs.settings import read_settings
from zkd.telemetry.metrics.registry import merge
from zkd.telemetry.metrics.render import mntr_lines
from zkd.telemetry.status import four_letter_words
from zkd.telemetry.status.answers import Gathered
from zkd.telemetry.status.environment import environment
from zkd.telemetry.status.events import parse_events
from zkd.telemetry.status.top import top_lists

WORDS: Final = ("srvr", "conf", "cons", "dirs", "dump", "hash", "isro", "lead", "mntr", "wchs")
LINES_MAX: Final = 10_000
"""The most lines in the answer to one word, and in the list of files."""
KEY_FILE_BYTES: Final = 1 << 20
LIBRARIES: Final = ("apsw", "pyzmq", "uvloop", "tornado", "cryptography", "kazoo", "zlib-ng")
_FAULTS: Final = (OSError, OperatorError, ZMQError, LookupError, ValueError)
"""The errors that make a part missing. LookupError and ValueError come from the answers of a server
that runs another release."""
README: Final = """\
A zkd support bundle, written by `zkd doctor bundle`.

It contains no znode data, session passwords or key files. Secret values are shown as ***.
It does contain znode paths, session IDs, and the addresses and user names of clients.
`zkd timeline FILE...` merges the events from the bundles of several members.
"""


class Bundle:
    """The texts of a bundle by file name, without secrets, and the parts that are missing."""

    def __init__(self) -> None:
        self.files: dict[str, str] = {}
        self.missing: list[str] = []
        self.redactor = Redactor(thorough=True)

    @contextmanager
    def part(self, name: str) -> Iterator[None]:
        """Turn an error in the context into a line of `missing`."""
        try:
            yield
        except _FAULTS as error:
            self.lacks(name, error.what if isinstance(error, OperatorError) else str(error))

    def lacks(self, name: str, reason: str) -> None:
        """Note that a part is missing."""
        self.missing.append(printable(self.redactor.text(f"{name}: {reason}")))

    def add(self, name: str, text: str) -> None:
        """Add a text file."""
        self.files[name] = self.redactor.text(text)

    def add_json(self, name: str, value: Any) -> None:
        """Add a JSON file."""
        self.files[name] = json.dumps(self.redactor.value(value), indent=1) + "\n"


def collect(target: Target, logs: Sequence[Path], wait_s: float) -> Bundle:
    """Collect all that can be read of a server, whether it runs or not. `logs` are more log files.

    Raises OperatorError only if the server is not found, or its CONFIG cannot be read at all.
    """
    contents = Bundle()
    config = _add_configuration(contents, *target.source)
    with contents.part("environment.json"):
        contents.add_json("environment.json", _environment())
    if config is None:
        contents.lacks("all server information", "the configuration has no usable dataDir")
        _add_log_files(contents, logs)
        return contents
    pid = None
    with contents.part("metrics, four-letter commands, recent requests"):
        answers = _ask(contents, config, wait_s)
        pid = next((answer["pid"] for answer in answers.values() if "pid" in answer), None)
        _add_answers(contents, config, answers)
    with contents.part(FILE_NAME):
        _add_timeline(contents, config.data_dir / FILE_NAME)
    paths = [*log_files(config, pid), *logs]
    _add_log_files(contents, paths)
    if unit := unit_of(config, pid):
        with contents.part("logs/journal.txt"):
            contents.add("logs/journal.txt", end_of_journal(unit))
    elif not paths:
        reason = "the server has no log file and no service; specify a file with --log"
        contents.lacks("logs", reason)
    with contents.part("files.txt"):
        contents.add("files.txt", "".join(f"{line}\n" for line in _listing(config)))
    with contents.part("doctor-files.json"):
        rows = list(map(file_object, wrong_permissions(config)))
        contents.add_json("doctor-files.json", {"files": rows})
    return contents


def _add_configuration(
    contents: Bundle, file: Path | None, directories: Mapping[str, str]
) -> Config | None:
    """Add the configuration and learn its secrets. With errors, the result has only its
    directories."""
    examined = examine(file, directories)
    raw, redactor = examined.raw, contents.redactor
    shown = {}
    if file is None:
        contents.lacks(
            "configuration",
            "no CONFIG was specified, so its secrets cannot be redacted from the other files",
        )
    else:
        dynamic = [Path(raw["dynamicConfigFile"])] if raw.get("dynamicConfigFile") else []
        dynamic += sorted(file.parent.glob(f"{file.name}.dynamic*"))[-3:]
        for path in dict.fromkeys([file, *dynamic]):
            with contents.part(f"config/{path.name}"):
                shown[f"config/{path.name}"] = redactor.configuration(path.read_bytes())
    config = examined.config
    if config is None and raw.get("dataDir"):
        usable = {key: raw[key] for key in _STILL_USABLE if raw.get(key)}
        with suppress(OperatorError):
            config = configuration.load(None, usable)
            config = replace(config, source=file)
    if config is not None:
        _learn_key_files(redactor, config)
    for name, text in shown.items():
        contents.add(name, text)
    contents.add_json("config/findings.json", [asdict(finding) for finding in examined.findings])
    return config


_STILL_USABLE: Final = ("dataDir", "dataLogDir", "log.config", "runtime.dir", "name")


def _learn_key_files(redactor: Redactor, config: Config) -> None:
    """Read the files with secrets, which are never part of a bundle themselves."""
    made = (config.data_dir / "session.key", config.data_dir / KEY_NAME)
    for path in (*exposures.key_files(config), *made):
        with suppress(OSError):
            if on_disk.is_file(path) and path.stat().st_size <= KEY_FILE_BYTES:
                is_jaas = path == config.login_config
                learn = redactor.learn_jaas if is_jaas else redactor.learn_file
                learn(textfiles.decode(path.read_bytes()))


def _environment() -> dict[str, Any]:
    """Return the versions and the load of this machine. Environment variables are left out, because
    they may hold secrets."""
    facts: dict[str, Any] = {"time": stamp(time.time()), **dict(environment(wait_s=2))}
    facts |= {"compiled": installation.plain() is None, "cpus": os.cpu_count()}
    facts["load"] = os.getloadavg()
    for name in LIBRARIES:
        with suppress(metadata.PackageNotFoundError):
            facts[f"library.{name}"] = metadata.version(name)
    for name in ("cpu", "io", "memory"):
        with suppress(OSError):
            facts[f"pressure.{name}"] = Path("/proc/pressure", name).read_text().splitlines()
    return facts


def _ask(contents: Bundle, config: Config, wait_s: float) -> dict[str, dict[str, Any]]:
    parts = set[Part](["requests"]).union(*map(four_letter_words.parts, WORDS))
    answers, silent = answers_at(folder_of_server(config), Statistics(parts), wait_s)
    for name in silent:
        contents.lacks(f"the statistics of the {name} process", f"no response within {wait_s:g} s")
    return answers


def _add_answers(contents: Bundle, config: Config, answers: dict[str, dict[str, Any]]) -> None:
    if not answers:
        return
    dumps = [answer["metrics"] for answer in answers.values() if "metrics" in answer]
    contents.add("metrics.txt", mntr_lines(merge(dumps)))
    contents.add_json("top.json", asdict(top_lists(dumps)))
    frontends = {name: answer for name, answer in answers.items() if name.startswith("frontend")}
    with contents.part("requests.json"):
        rows = rows_of(frontends, lambda reason: contents.lacks("requests.json", reason))
        contents.add_json("requests.json", {"requests": list(map(asdict, rows))})
    gathered = Gathered.of(answers, max((int(name.split()[1]) for name in frontends), default=1))
    for word in WORDS:
        with contents.part(f"words/{word}.txt"):
            answer = four_letter_words.render(word, gathered, config, lines_max=LINES_MAX)
            contents.add(f"words/{word}.txt", answer.decode())


def _add_timeline(contents: Bundle, path: Path) -> None:
    lines = []
    for line in path.read_bytes().splitlines():
        with suppress(ValueError, KeyError, TypeError):
            entry = json.loads(line)
            entry["fields"] = contents.redactor.value(entry["fields"])
            lines.append(json.dumps(entry, separators=(",", ":")) + "\n")
    contents.files[FILE_NAME] = "".join(lines)
    events = parse_events(contents.files[FILE_NAME].encode())
    contents.files["timeline.txt"] = "".join(
        f"{stamp(event.time_ms / 1000)} {event.severity:<7} {event.kind:<8} {event.text}\n"
        for event in events
    )


def _add_log_files(contents: Bundle, paths: Sequence[Path]) -> None:
    for number, path in enumerate(dict.fromkeys(path.resolve() for path in paths), 1):
        with contents.part(f"logs/{number}-{path.name}"):
            contents.add(f"logs/{number}-{path.name}", end_of_file(path))


def _listing(config: Config) -> Iterator[str]:
    """Mode, owner, size and time of the server's files, and the room on their disks."""
    for folder in dict.fromkeys((config.data_dir, config.data_log_dir)):
        disk = shutil.disk_usage(folder)
        yield f"{printable(str(folder))}: {disk.free} of {disk.total} bytes are free"
        for path in sorted(islice(chain(folder.iterdir(), folder.glob("*/**/*")), LINES_MAX)):
            with suppress(FileNotFoundError):  # a running server has removed it
                info = path.lstat()
                head = f"{stat.filemode(info.st_mode)} {user_name(info.st_uid)}"
                name = printable(str(path.relative_to(folder)))
                yield f"{head} {info.st_size:>13} {stamp(info.st_mtime)} {name}"


def write_bundle(
    file: Path | None, target: Target, logs: Sequence[Path], wait_s: float
) -> tuple[Path, list[str], list[str]]:
    """Write a new bundle, by default zkd-HOST-TIME.tar.gz. Return its path, the names of its parts,
    and what is missing. Raises OperatorError."""
    name = f"zkd-{socket.gethostname()}-{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}"
    file = file or Path(f"{name}.tar.gz")
    with os_errors_as("the bundle cannot be created", file, "specify the name of a new file"):
        descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "wb") as output:
        try:
            contents = collect(target, logs, wait_s)
            missing = "".join(f"- {line}\n" for line in contents.missing) or "- nothing\n"
            files = {"README.txt": f"{README}\nMissing:\n{missing}", **contents.files}
            _pack(output, name, files)
        except BaseException:
            file.unlink()
            raise
    return file, [*files], contents.missing


def _pack(output: BinaryIO, folder: str, files: Mapping[str, str]) -> None:
    with tarfile.open(fileobj=output, mode="w:gz", compresslevel=6) as archive:
        for name, text in files.items():
            data = text.encode("utf-8", "backslashreplace")
            member = tarfile.TarInfo(f"{folder}/{name}")
            member.size, member.mode, member.mtime = len(data), 0o600, int(time.time())
            archive.addfile(member, io.BytesIO(data))
    output.flush()


# -- the end of a server's log, in its files or in systemd's journal -------------------------------

BYTES_MAX: Final = 4 << 20
JOURNAL_LINES: Final = 20_000
JOURNAL_WAIT_S: Final = 20


def log_files(config: Config, pid: int | None) -> Iterator[Path]:
    """The files that `log.config` names, and the file that is standard error of process `pid`."""
    if config.log_config is not None:
        with suppress(OperatorError):
            for output in read_settings(config.log_config).outputs:
                if output.to == "file":
                    path = Path(output.path.replace("{server}", config.name))
                    yield (Path(f"/proc/{pid}/cwd") / path).resolve() if pid else path
    if pid is not None:
        with suppress(OSError):
            if on_disk.is_file(path := Path(f"/proc/{pid}/fd/2").readlink()):
                yield path


def end_of_file(path: Path) -> str:
    """The last lines of a log, also from the rotated file before it. Raises OSError."""
    end = _last_bytes(path, BYTES_MAX)
    with suppress(OSError):
        if path.stat().st_size < BYTES_MAX:
            end = _last_bytes(Path(f"{path}.1"), BYTES_MAX - len(end)) + end
    return end.decode("utf-8", "replace")


def unit_of(config: Config, pid: int | None) -> str | None:
    """The service of zkd in which process `pid` runs, or else the one that has this CONFIG."""
    if pid is not None:
        with suppress(OSError):
            groups = Path(f"/proc/{pid}/cgroup").read_text()
            match = re.search(r"/(zkd[^/\n]*\.service)$", groups, re.MULTILINE)
            return match[1] if match else None
    source = config.source.absolute() if config.source is not None else None
    if source is None or source.parent != SERVICE_CONFIGS:
        return None
    return "zkd.service" if source.stem == "zoo" else f"zkd@{source.stem}.service"


def end_of_journal(unit: str) -> str:
    """The last lines of a unit in the journal. Raises OSError with the reason if there are none."""
    command = ["journalctl", f"--unit={unit}", f"--lines={JOURNAL_LINES}", "--utc", "--quiet"]
    command += ["--no-pager", "--all", "--output=short-iso-precise"]
    try:
        done = subprocess.run(command, capture_output=True, timeout=JOURNAL_WAIT_S, check=False)
    except subprocess.TimeoutExpired:
        raise OSError(f"journalctl did not respond within {JOURNAL_WAIT_S} s") from None
    if not done.stdout:
        said = done.stderr.decode("utf-8", "replace").strip()
        raise OSError(said or f"the journal has no entries for {unit} that this user can read")
    return done.stdout.decode("utf-8", "replace")


def _last_bytes(path: Path, count: int) -> bytes:
    """Return a file's last whole lines: the rest of a line may be the rest of a secret."""
    if on_disk.exists(path) and not on_disk.is_file(path):
        raise OSError(f"{path} is not a regular file")
    with path.open("rb") as file:
        start = file.seek(max(0, file.seek(0, os.SEEK_END) - count))
        data = file.read(count)
    return data.partition(b"\n")[2] if start else data
