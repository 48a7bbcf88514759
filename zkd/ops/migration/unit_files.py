"""Reads the directives of a systemd unit, and renders the units of a migration. Pure.

Sources: systemd.syntax(7), systemd.unit(5), systemd.service(5), systemd.exec(5) and
systemd.mount(5).
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import unquote

from zkd.config.reader import GivenKey

DEPENDENCIES: Final = (
    "After", "Before", "BindsTo", "Conflicts", "JoinsNamespaceOf", "OnFailure", "PartOf",
    "Requires", "RequiresMountsFor", "Requisite", "Upholds", "Wants", "WantsMountsFor",
)  # fmt: skip
"""The properties that name other units or paths, each of which is a directive in [Unit] too."""
PROPERTIES: Final = (*DEPENDENCIES, "Id", "RequiredBy", "Slice", "TriggeredBy", "WantedBy")
"""The properties that `dependencies` reads."""
_IMPLICIT: Final = frozenset((
    "sysinit.target", "basic.target", "shutdown.target", "-.mount", "/", "tmp.mount", "/tmp",
    "/var/tmp",
    "systemd-journald.socket", "systemd-remount-fs.service", "systemd-tmpfiles-setup.service",
))  # fmt: skip
"""What systemd adds for any service, or for its output, its directories and its PrivateTmp=. See
"Automatic Dependencies" in systemd.service(5) and systemd.exec(5). zkd's unit gets the same."""
VOLUME_WAIT_S: Final = 600
"""How long zkd waits for a volume that no unit announces. Attaching one can take minutes."""
_HEAD: Final = "# Written by zkd migrate. zkd migrate --switch-back removes this file."
_COMMANDS: Final = (
    "ExecCondition", "ExecStartPre", "ExecStart", "ExecStartPost", "ExecReload", "ExecStop",
    "ExecStopPost",
)  # fmt: skip


def dependencies(properties: Mapping[str, Sequence[str]]) -> list[GivenKey]:
    """Return the dependencies in the properties of a unit, whatever unit, link or generator has
    declared them. Those that systemd derives from the unit's other properties are omitted."""

    def named(*kinds: str) -> list[str]:
        return [name for kind in kinds for name in properties.get(kind, ())]

    paths = [Path(text) for text in named("RequiresMountsFor", "WantsMountsFor")]

    def is_derived(kind: str, name: str) -> bool:
        if name in _IMPLICIT or name in named("Slice", "TriggeredBy"):
            return True
        if kind == "Before":  # a target waits for its units, and the stand-in waits for zkd
            return name.endswith(".target") and name in named("WantedBy", "RequiredBy")
        if name.endswith(".mount") and kind in ("After", "Requires", "Wants"):
            return any(path.is_relative_to(_mount_point(name)) for path in paths)
        return False

    return [
        GivenKey(kind, _quoted(name) if name.startswith("/") else name, named("Id")[0])
        for kind in DEPENDENCIES
        for name in sorted(named(kind))
        if not is_derived(kind, name)
    ]


def _mount_point(unit: str) -> str:
    """Return the path of a mount unit, as `systemd-escape --unescape --path` does."""
    path = unit.removesuffix(".mount").replace("-", "/").replace("\\x", "%")
    return f"/{unquote(path)}"


def _quoted(path: str) -> str:
    return shlex.quote(path.replace("%", "%%"))


def directives(unit: str, files: Mapping[str, str]) -> dict[str, list[GivenKey]]:
    """Return the directives in effect by their sections, without the dependencies. `files` has the
    text of the unit's file and of each drop-in, in systemd's order. The specifiers for the unit's
    name are replaced."""
    stem = unit.removesuffix(".service")
    prefix, _, instance = stem.partition("@")
    specifiers = {"%n": unit, "%N": stem, "%p": prefix, "%i": instance}
    sections: dict[str, list[GivenKey]] = {}
    for path, text in files.items():
        found = sections.setdefault("", [])
        for number, line in _logical_lines(text):
            name, equals, value = (part.strip() for part in line.partition("="))
            value = re.sub("%.", lambda match: specifiers.get(match[0], match[0]), value)
            if name.startswith("["):
                found = sections.setdefault(name, [])
            elif value and name not in DEPENDENCIES:
                found.append(GivenKey(name, value, f"{path}:{number}"))
            elif equals:
                found[:] = [given for given in found if given.name != name]
    return sections


def _logical_lines(text: str) -> Iterable[tuple[int, str]]:
    """Yield each line that is no comment, joined with its continuations, and its number."""
    first, joined = 0, ""
    for number, line in enumerate([*text.removeprefix("\ufeff").splitlines(), ""], 1):
        if not line.lstrip().startswith(("#", ";")):
            first, joined = first or number, joined + line.rstrip()
            if joined.endswith("\\"):
                joined = f"{joined[:-1]} "
            else:
                yield first, joined
                first, joined = 0, ""


def section_of(name: str) -> str:
    """Return the section of a directive that can be carried over."""
    return "[Unit]" if name in DEPENDENCIES else "[Service]"


def drop_in(carried: Sequence[GivenKey]) -> str:
    """Return a drop-in with these directives."""
    sections: dict[str, list[str]] = {"[Unit]": [], "[Service]": []}
    for given in carried:
        sections[section_of(given.name)].append(f"{given.name}={given.text}")
    return _text(line for name, lines in sections.items() for line in (name, *lines))


def stand_in(unit: str) -> str:
    """Return a service without a process, which starts after `unit` and stops before it. The text
    is a whole unit, and also a drop-in that empties any other service."""
    return _text([
        "[Unit]", f"Description=Stand-in for Apache ZooKeeper; control and monitor {unit} instead",
        f"Wants={unit}", f"After={unit}", f"PartOf={unit}", "ConditionPathExists=",
        "AssertPathExists=",
        "[Service]", "Type=oneshot", "RemainAfterExit=yes", "Restart=no", "RestartForceExitStatus=",
        "PIDFile=", "EnvironmentFile=", *(f"{name}=" for name in _COMMANDS),
        "ExecStop=-/bin/true",  # a service needs one command
    ])  # fmt: skip


def volume_wait(source: Path, carried: Sequence[GivenKey]) -> str:
    """Return a service that follows the units that zkd follows, and then waits for a directory.
    systemd repeats no mount, whereas the old server may have been restarted until its volume came.
    """
    path = re.sub(r'[\\"]', r"\\\g<0>", str(source)).replace("%", "%%")
    return _text([
        "[Unit]", "Description=Wait for the directory of zkd", "DefaultDependencies=no",
        "Conflicts=shutdown.target", f"RequiresMountsFor={_quoted(str(source))}",
        *(f"After={given.text}" for given in carried if given.name == "After"),
        "[Service]", "Type=oneshot", "RemainAfterExit=yes", f"TimeoutStartSec={VOLUME_WAIT_S}",
        f'Environment="VOLUME={path}"',
        """ExecStart=/bin/sh -c 'until test -d "$$VOLUME"; do sleep 1; done'""",
    ])  # fmt: skip


def bind_mount(source: Path, point: Path, wait: str) -> str:
    """Return the unit that mounts a directory at `point`, after the service `wait`. It fails if the
    directory is missing, which systemd would otherwise create, or if its path has gained a link."""
    paths = [str(path).replace("%", "%%") for path in (source, *source.parents[:-1])]
    return _text([
        "[Unit]", "Description=Directory of zkd",
        "DefaultDependencies=no",  # the volume may need the network
        f"Wants={wait}", f"After={wait}",
        "Conflicts=umount.target", "Before=umount.target", f"AssertPathIsDirectory={paths[0]}",
        *(f"AssertPathIsSymbolicLink=!{path}" for path in paths),
        "[Mount]", f"What={paths[0]}", f"Where={point}", "Type=none", "Options=bind",
    ])  # fmt: skip


def _text(lines: Iterable[str]) -> str:
    return "".join(f"{line}\n" for line in (_HEAD, *lines))
