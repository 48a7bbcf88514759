"""The contract tests of observers, snapshot formats and exporters catch each planted fault.

A fault is an edit of the template of its kind, or of JOURNAL. test_plugin_templates.py shows that
the templates pass as they are.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from zkd.plugins.support import current_tree
from zkd.plugins.template import project_files
from zkd.testing import (
    CommitObserverContract,
    MetricsCase,
    MetricsExporterContract,
    ObserverCase,
    SnapshotCase,
    SnapshotFormatContract,
    contract,
)
from zkd.testing.recording import recorded

pytestmark = pytest.mark.system

MakePlugin = Callable[..., object]
JOURNAL = """
import time
from pathlib import Path
from zkd.plugins import api

zkd_settings = [api.Setting("file", "The journal.", required=True)]

class Journal(api.CommitObserver):
    name = "own"
    once_per_ensemble = True

    def __init__(self, config):
        self.file = Path(api.read_settings(config, "observer.own", zkd_settings)["file"])
        self.last, self.lines = 0, []

    def position(self):
        self.file.touch()
        return max((int(one.split()[0]) for one in self.file.read_text().splitlines()), default=0)

    def on_commit(self, batch):
        last = self.position()
        for commit in batch:
            if commit.zxid > last:
                author = commit.author.identity if commit.author else "unknown"
                self.lines.append(f"{commit.zxid} {author}\\n")
        self.last = batch[-1].zxid
        self.store()

    def store(self):
        with self.file.open("a") as file:
            file.writelines(self.lines)
        self.lines.clear()

    def close(self):
        pass

@api.hookimpl
def zkd_commit_observers(config):
    return [Journal(config)]
"""
EVERY, REPEATED = "test_stores_every_kind_of_change", "test_bears_a_repeated_batch"
CRASH, GAP = "test_continues_after_a_crash", "test_continues_after_a_gap"
JOURNAL_FAULTS = [
    (REPEATED, "commit.zxid > last", "True", "repeated batch changes"),
    (REPEATED, "= self.position()", "= self.last or self.position()", "repeated batch changes"),
    (CRASH, "= self.position()", "= self.last", "after a restart changes"),
    (CRASH, "commit.zxid > last", "batch[0].zxid > last", "began with a repeat"),
    (CRASH, "self.store()\n\n", "self.close = self.store\n\n", "close"),
    (EVERY, ' if commit.author else "unknown"', "", "AttributeError"),
    ("test_counts_and_closes", "pass", "time.sleep(5)", "close"),
]
MIRROR_FAULTS = [
    (EVERY, 'case "close_session"', 'case "nothing"', "ephemeral"),
    (EVERY, "(path, change.data, acl", "(path, change.data or b'', acl", "/null"),
    ("test_starts_on_a_tree_that_has_znodes", "_load(db, batch[-1].zxid)", "name and 0", "lacks"),
    (GAP, "self._load(db, upto_zxid)", "pass", "after a gap"),
    (GAP, 'db.execute("DELETE FROM znode")', "pass", "/deleted"),
    ("test_returns_to_an_earlier_zxid", 'db.execute("DELETE FROM position")', "pass", "earlier"),
]
READS, CUT = "test_reads_what_it_has_written", "test_refuses_a_file_that_is_cut_or_foreign"
SNAPSHOT_FAULTS = [
    (READS, "None if node.data is None", "None if not node.data", "in data"),
    (READS, "api.ZnodeStat(**stat)", "api.ZnodeStat(**stat | {'ttl_ms': None})", "/a/ttl"),
    (READS, "for entry in acl]", "for entry in acl[:1]]", "/a/closed"),
    (READS, "dict(sessions)", "{str(key): value for key, value in sessions}", "sessions"),
    (READS, "in source.nodes()", "in reversed(list(source.nodes()))", "before its parent"),
    (READS, "file.flush()", "Path(f'{path}.index').touch()", "index"),
    (CUT, "BadGzipFile, EOFError,", "BadGzipFile,", "EOFError"),
    ("test_notices_damage", "in records(path):", "in ():", "verify accepts"),
    ("test_loads_by_its_entry_point", '".own.gz"', '"own"', "suffix"),
]
KINDS, NEW = "test_exports_every_kind_of_metric", "test_continues_after_a_failure"
CLASS = "    def push("
ONCE = "    def start(self, read):\n        found = read()\n        super().start(lambda: found)\n"
ATTEMPTS = 15
"""The looks at an exporter with a fault. A sound one needs two on an idle machine."""
METRICS_FAULTS = [
    (KINDS, "if one.label_is_public or not one.label", "if one.kind != 'histogram'", "a histogram"),
    (KINDS, "family.labels(key)", "{}", "a label's value"),
    (KINDS, "in family.samples.items()", "in list(family.samples.items())[:1]", "a second sample"),
    (NEW, CLASS, ONCE + CLASS, "does not call read_metrics again"),
    ("test_stops", CLASS, "    def stop(self): self._thread.stop()\n" + CLASS, "without a start"),
]


def edited(source: str, old: str, new: str) -> str:
    assert source.count(old) == 1, old
    return source.replace(old, new)


def template(kind: str) -> str:
    return project_files(f"{kind}.own")[f"zkd_{kind}_own.py"]


def journal_case(folder: Path) -> ObserverCase:
    file = folder / "journal"
    return ObserverCase("observer.own", {"file": file}, file.read_text)


def file_case(folder: Path) -> MetricsCase:
    file = folder / "metrics.json"
    return MetricsCase("metrics.own", {"path": file, "interval": "20ms"}, file.read_text)


class TestAnObserverForTheEnsemble(CommitObserverContract):
    @pytest.fixture
    def observer_case(self, make_plugin: MakePlugin, tmp_path: Path) -> ObserverCase:
        make_plugin("observer.own", JOURNAL)
        return journal_case(tmp_path)


@pytest.mark.parametrize(("test", "old", "new", "fact"), JOURNAL_FAULTS)
def test_a_fault_of_a_journal_is_caught(
    make_plugin: MakePlugin, tmp_path: Path, test: str, old: str, new: str, fact: str
) -> None:
    make_plugin("observer.own", edited(JOURNAL, old, new))
    with pytest.raises(AssertionError, match=fact):
        getattr(CommitObserverContract(), test)(journal_case(tmp_path))


@pytest.mark.parametrize(("test", "old", "new", "fact"), MIRROR_FAULTS)
def test_a_fault_of_a_mirror_is_caught(
    make_plugin: MakePlugin, tmp_path: Path, test: str, old: str, new: str, fact: str
) -> None:
    def stored() -> dict[str, bytes]:
        with closing(sqlite3.connect(file)) as db:
            return dict(db.execute("SELECT path, data FROM znode"))

    file = tmp_path / "mirror.db"
    make_plugin("observer.own", edited(template("observer"), old, new))
    case = ObserverCase("observer.own", {"database": file}, stored, is_mirror=True)
    with pytest.raises(AssertionError, match=fact):
        getattr(CommitObserverContract(), test)(case)


def test_the_tree_after_a_gap_is_later_than_requested(tmp_path: Path) -> None:
    recording, config = (
        recorded("/contract"),
        dict.fromkeys(("dataDir", "dataLogDir"), str(tmp_path)),
    )
    middle, last = recording.commits[10].zxid, recording.commits[-1].zxid
    for is_flushed, zxid in ((False, middle), (True, last)):
        recording.copy_to(tmp_path, is_flushed=is_flushed)
        with current_tree(config, middle) as tree:
            assert tree.zxid == zxid


@pytest.mark.parametrize(("test", "old", "new", "fact"), SNAPSHOT_FAULTS)
def test_a_fault_of_a_snapshot_format_is_caught(
    make_plugin: MakePlugin, test: str, old: str, new: str, fact: str
) -> None:
    make_plugin("snapshot.own", edited(template("snapshot"), old, new))
    with pytest.raises(AssertionError, match=fact):
        getattr(SnapshotFormatContract(), test)(SnapshotCase("snapshot.own"))


@pytest.mark.parametrize("plugin", ["snapshot.zkd", "snapshot.apache"])
@pytest.mark.parametrize(
    "test",
    [READS, CUT, "test_notices_damage", "test_stores_a_tree_without_a_digest_or_sessions"],
)
def test_a_built_in_format_keeps_the_contract(plugin: str, test: str) -> None:
    getattr(SnapshotFormatContract(), test)(SnapshotCase(plugin))


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Wait as long as usual for the first export, but only briefly for a better one."""
    eventually = contract.eventually

    def briefly(check: Callable[[], object]) -> None:
        failures: list[AssertionError] = []

        def attempt() -> None:
            try:
                check()
            except AssertionError as failure:
                failures.append(failure)
                if len(failures) < ATTEMPTS:
                    raise

        eventually(attempt)
        if len(failures) == ATTEMPTS:
            raise failures[-1]

    monkeypatch.setattr(contract, "eventually", briefly)


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize(("test", "old", "new", "fact"), METRICS_FAULTS)
def test_a_fault_of_an_exporter_is_caught(
    make_plugin: MakePlugin, tmp_path: Path, test: str, old: str, new: str, fact: str
) -> None:
    make_plugin("metrics.own", edited(template("metrics"), old, new))
    with pytest.raises(AssertionError, match=fact):
        getattr(MetricsExporterContract(), test)(file_case(tmp_path))
