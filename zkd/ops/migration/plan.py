"""Makes the plan of a migration: the new server's files, and what is in the way. It leaves no file.

The checks of `zkd config check` run on a draft of the new files in a temporary directory.
"""

from __future__ import annotations

import os
import pwd
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError, system_code
from zkd.config import Config, Finding, Level, examine, keys
from zkd.config.reader import GivenKey, is_dynamic
from zkd.ops.apache.folders import ID_MAX, MYID, read_number
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.config_check import examine_here
from zkd.ops.local import units
from zkd.ops.migration import algorithms, destination, jvm, old_server, tree
from zkd.ops.migration.destination import NewServer
from zkd.ops.migration.members import MemberProbe, is_alone
from zkd.ops.migration.old_server import OldServer
from zkd.ops.migration.settings import SET, Fate, MigratedSetting, Translation
from zkd.ops.migration.surroundings import OldSurroundings
from zkd.storage.repair.check import Progress

_LONE_LINE: Final = "localhost:2888:3888"
"""The server line of a standalone server, which opens neither port."""
_SYSTEM_POLICY: Final = Path("/etc/crypto-policies/back-ends/java.config")
"""The security properties that the JDKs of RHEL and Fedora add to their own."""


@dataclass(frozen=True, slots=True)
class MigrationOrder:
    """The arguments of `zkd migrate`. `source` selects the old server, and `config` is the file to
    write. `dry_run` returns what would stop the start of a server. `say` gets a line for each step.
    """

    source: Path | None
    config: Path
    overrides: Mapping[str, str]
    target: Target
    wait_s: float
    dry_run: Callable[[Config], Iterable[Finding]]
    say: Callable[[str], None]
    progress: Progress
    accept_log_end: bool = False


@dataclass(slots=True)
class MigrationPlan:
    """What a switch would write. `old_texts` has the settings in effect in Apache ZooKeeper.
    `imports` means that the data comes from the old server's files, and not from a leader."""

    old: OldServer
    new: NewServer
    my_id: int
    translation: Translation
    surroundings: OldSurroundings
    old_texts: dict[str, str] = field(repr=False)
    imports: bool = False
    findings: list[Finding] = field(default_factory=list)

    @property
    def obstacles(self) -> list[Finding]:
        return [finding for finding in self.findings if finding.level is Level.ERROR]

    def settings(self) -> list[MigratedSetting]:
        """Return every setting with its fate, and without secrets. A repetition of a setting
        that is in effect is left out."""
        texts = self.translation.texts()
        listed = [*self.translation.settings.values()]
        for setting in self.translation.dropped:
            if setting.fate is not Fate.NO_EFFECT or texts.get(setting.key) != setting.value:
                listed.append(setting)
        return [*(setting.without_secret() for setting in listed), *self.surroundings.settings]


def make_plan(order: MigrationOrder) -> MigrationPlan:
    """Return the plan. Raises OperatorError only if the old server cannot be found or read."""
    old, texts = old_server.find(order.source), order.overrides
    chosen = [
        path or (Path(texts[key]) if texts.get(key) else None)
        for key, path in (("dataDir", order.target.data), ("dataLogDir", order.target.log_dir))
    ]
    chosen = [path and Path(os.path.normpath(path.absolute())) for path in chosen]
    new = destination.choose(old, order.config, *chosen)
    plan = _translate(old, new, new.files_dir, order.overrides)
    findings = plan.findings
    findings += [*old.findings, *plan.translation.findings, *plan.surroundings.findings]
    findings += destination.findings(old, new, set(filter(None, chosen)))
    with tempfile.TemporaryDirectory(prefix="zkd-") as name:
        draft = _translate(old, new, Path(name, "files"), order.overrides).translation
        for finding in _examine(plan, order, draft, Path(name)):
            if finding.level is not Level.NOTE:
                findings.append(_at_origin(finding, draft, Path(name)))
    unique = {(found.code, found.where, found.what): found for found in findings}
    plan.findings = sorted(unique.values(), key=lambda found: found.level is Level.ERROR)
    return plan


def _translate(
    old: OldServer, new: NewServer, files_dir: Path, overrides: Mapping[str, str]
) -> MigrationPlan:
    """Return a plan without findings, whose copies are in `files_dir`."""

    def read(path: Path, origin: str) -> bytes:
        return old_server.read_file(path) if origin == SET else old.read(path)

    translation, lines = Translation(files_dir, old.path, read), old.lines()
    translation.take(old.java.properties, lines)
    if old.java.main == jvm.STANDALONE_MAIN:
        for name in [*filter(is_dynamic, translation.settings), "standaloneEnabled"]:
            translation.drop(name, "ZooKeeperServerMain always runs standalone")
    old_texts, (old_data, old_log) = translation.texts(), old.directories()
    translation.override(overrides)
    for key, directory, before in (
        ("dataDir", new.data_dir, old_data),
        ("dataLogDir", new.log_dir, old_log),
    ):
        if key == "dataDir" or directory != new.data_dir or key in translation.settings:
            path = new.reached_at(directory)
            note = f"a bind mount of {directory}, " * (path != directory) + f"instead of {before}"
            translation.change(key, path, note)
    servers = [name for name in translation.settings if name.removeprefix("server.").isdecimal()]
    if not servers:
        translation.change("server.1", _LONE_LINE, "keeps the sessions' passwords valid")
        note = "despite the server line"
        translation.findings += _turn_on(translation, overrides, "standaloneEnabled", note)
    values = {"user.dir": old.service.directory}
    with suppress(KeyError):  # the user has no name
        entry = pwd.getpwuid(old.service.uid)
        values |= {"user.name": entry.pw_name, "user.home": entry.pw_dir}
    values |= {option.name: option.text for option in old.java.properties}
    translation.detach(values | {keys.PREFIX + line.name: line.text for line in lines})
    my_id = _my_id(old, servers or ["server.1"])
    surroundings = _surroundings(old, new, translation, overrides)
    return MigrationPlan(old, new, my_id, translation, surroundings, old_texts)


def _overridden(overrides: Mapping[str, str]) -> dict[str, str]:
    """Return the values that the operator has given to keys, by the keys' usual names."""
    return {key.name: text for name, text in overrides.items() if (key := keys.find(name))}


def _turn_on(
    translation: Translation, overrides: Mapping[str, str], key: str, note: str
) -> list[Finding]:
    """Set a key that the switch needs. Return an obstacle if the operator has set it otherwise."""
    translation.change(key, "true", note)
    if _overridden(overrides).get(key, "true").lower() == "true":
        return []
    what = f"the switch needs {key}=true"
    mend = f"omit {SET} {key}, and change the key after the switch"
    return [Finding(Level.ERROR, key, what, SET, mend, "conflicting_keys")]


def _surroundings(
    old: OldServer, new: NewServer, translation: Translation, overrides: Mapping[str, str]
) -> OldSurroundings:
    given_up = {name for name, text in overrides.items() if not text}
    has_tls = any(name.endswith("keyStore.location") for name in translation.settings)
    found = OldSurroundings(given_up, new.by_systemd, has_tls)
    found.take_java([*translation.foreign, *old.java.flags])
    libraries = old.service.environ.get("LD_PRELOAD", "").replace(":", " ").split()
    if any("malloc" not in Path(library).name for library in libraries):
        found.take_java([GivenKey("LD_PRELOAD", "", "the server's environment")])
    _take_security(old, found)
    for store in [name for name in translation.settings if name.endswith("keyStore.location")]:
        key = store.replace("keyStore.location", "ciphersuites")
        if keys.find(key) and key not in _overridden(overrides):
            before = translation.texts().get(key, "").replace(",", " ").split()
            if (suites := algorithms.allowed_suites(before, found.disabled_suites)) != before:
                translation.change(
                    key, ",".join(suites), "without the suites that the old server refuses"
                )
    found.take_unit(old.directives())
    if new.by_systemd and (name := old.service.unit):
        note = "the unit stays, without a process, for the units that depend on it"
        found.settings.append(MigratedSetting("Wants", name, name, Fate.CHANGED, note))
        found.carried.append(GivenKey("Wants", name, name))
    return found


def _take_security(old: OldServer, found: OldSurroundings) -> None:
    """Take the JDK's disabled algorithms, and the security properties that are not the JDK's."""
    own = {given.name: given for given in old.jdk_security()}
    lines = dict(own)
    if (file := jvm.security_override(old.java)) and jvm.SECURITY_OVERRIDE not in found.given_up:
        try:
            lines |= {given.name: given for given in old.security_lines(old.path(file))}
        except OperatorError as error:
            key = jvm.SECURITY_OVERRIDE
            mend = f"{error.mend}; to do without it, add {SET} {key}="
            found.findings.append(Finding(Level.ERROR, key, error.what, file, mend, error.code))
    judged = (*algorithms.ALGORITHM_LISTS, "include")
    found.take_java(
        given
        for name, given in lines.items()
        if name in judged or name not in own or own[name].text != given.text
    )
    texts = {given.name: given.text.lower() for given in (*lines.values(), *old.java.properties)}
    if (
        texts.get("security.useSystemPropertiesFile") == "true"
        and texts.get("java.security.disableSystemPropertiesFile") != "true"
        and on_disk.exists(_SYSTEM_POLICY)
    ):
        found.take_java(one for one in old.security_lines(_SYSTEM_POLICY) if one.name in judged)


def _my_id(old: OldServer, servers: list[str]) -> int:
    if len(servers) == 1:
        return int(servers[0].removeprefix("server."))
    path = old.directories()[0] / MYID
    with old.service.as_user():
        my_id = read_number(path, ID_MAX)
    if my_id is None:
        mend = "write the N of this server's server.N line into it"
        raise OperatorError("this file does not exist", str(path), mend, code="myid_missing")
    return my_id


def _examine(
    plan: MigrationPlan, order: MigrationOrder, draft: Translation, root: Path
) -> Iterator[Finding]:
    """Write a draft of the new files below `root`, and yield the findings of all checks."""
    new, file = plan.new, root / plan.new.config.relative_to("/")
    contents = {root / MYID: b"%d\n" % plan.my_id, file: draft.config_text().encode()}
    for path, content in (draft.files | contents).items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    in_draft = {"dataDir": str(root), "dataLogDir": str(root)}
    for error in examine(file, in_draft, strict=True).errors:
        mend = f"{error.mend}; {SET} KEY=VALUE changes a key, and {SET} KEY= removes it"
        yield replace(error, mend=mend.removeprefix("; "))
        draft.drop(error.key, "")  # the other checks need a valid configuration
    file.write_text(draft.config_text())
    examined = examine_here(file, in_draft, strict=True, measured=False)
    yield from examined.findings
    if examined.config is None:
        return
    config = replace(
        examined.config, data_dir=new.data_dir, data_log_dir=new.log_dir, datadir_autocreate=True,
        db_autocreate=True,
    )  # fmt: skip
    plan.imports = is_alone(config)

    def of_units() -> Iterable[Finding]:
        if new.by_systemd:
            units.plan(new.config, None, root)
        return ()

    def of_tree() -> Iterable[Finding]:
        if plan.obstacles:  # a large tree takes minutes
            what = "the znodes and the free space are examined once no other obstacle remains"
            return [Finding(Level.WARNING, "", what, code="not_checked")]
        served = (MemberProbe(config, order.target).own().zxid or 0) if plan.imports else None
        # The end of a running server's log is still being written.
        is_lenient = order.accept_log_end or plan.old.pid is not None or not plan.imports
        return tree.findings(plan.old, new, config, order.progress, served, is_lenient=is_lenient)

    for check in (
        of_units,
        lambda: order.dry_run(config),
        lambda: MemberProbe(config, order.target).findings(is_running=plan.old.pid is not None),
        of_tree,
    ):
        try:
            yield from check()
        except OperatorError as error:
            yield Finding(Level.ERROR, "", error.what, error.where, error.mend, error.code)
        except OSError as error:
            what, where = f"cannot be examined: {error.strerror}", str(error.filename or "")
            yield Finding(Level.ERROR, "", what, where, "try again as root", system_code(error))


def _at_origin(finding: Finding, draft: Translation, root: Path) -> Finding:
    """Return a finding that names the old server's files instead of their drafts."""
    texts = [finding.what, finding.where, finding.mend]
    for copy, original in sorted(draft.originals.items(), reverse=True):
        texts = [text.replace(str(copy), str(original)) for text in texts]
    what, where, mend = texts
    if where.startswith(str(root)):
        where = draft.settings[finding.key].where if finding.key in draft.settings else ""
    return replace(finding, what=what, where=where, mend=mend)
