"""`make release` in a repository with two small suites, with the real git and pytest."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.harness.waiting import until
from tests.suites import ROOT

pytestmark = pytest.mark.needs("git")

PROGRAM = """
import runpy, sys
from pathlib import Path
from tests import suites

suites.ROOT = Path(sys.argv.pop(1))
suites.LOCK = suites.ROOT.with_name("lock")
suites.SUITES = {
    name: suites.Suite(name, "", 9, [f"{name}/"], is_serial=True) for name in ("zab", "web")
}
if sys.argv.pop(1) == "suite":
    suites.os.chdir(suites.ROOT)
    suites.main(*sys.argv[1:])
runpy.run_module("tests.release", run_name="__main__", alter_sys=True)
"""
HEAD = """
import os, signal, time, pytest
from pathlib import Path

def is_first(name):
    with open("../calls", "a+") as calls:
        print(name, file=calls)
        calls.seek(0)
        return calls.read().split().count(name) == 1
"""
FILES = {
    ".gitignore": "__pycache__\n.pytest_cache\n",
    ".ci/run": "#!/bin/sh\necho ci >> ../calls\n",
    "Makefile": "setup bytecode:\n\t@true\n",
    "zkd__mypyc.x.so": "",
    "conftest.py": """
def pytest_addoption(parser): parser.addoption("--tier")
def pytest_ignore_collect(collection_path, config):
    return config.option.tier not in collection_path.relative_to(config.rootpath).parts
""",
    "zab/epoch.py": "EPOCH = 1\n",
    "zab/test_vote.py": HEAD + "def test_vote(): is_first('vote')\n",
    "zab/test_sync.py": HEAD + "def test_sync(): is_first('sync')\n",
    "web/test_page.py": HEAD + "def test_page(): is_first('page')\n",
}
ENVIRONMENT = {
    "PATH": os.environ["PATH"],
    "PYTHONPATH": str(ROOT),
    "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    "PYTEST_PLUGINS": "xdist.plugin,pytest_timeout",
    "GIT_CONFIG_NOSYSTEM": "1",
    **{
        f"GIT_{who}_{what}": "test" for who in ("AUTHOR", "COMMITTER") for what in ("NAME", "EMAIL")
    },
}


class Checkout:
    def __init__(self, directory):
        self.directory = directory
        self.out = directory.with_suffix(".out")
        self.seen = 0
        directory.mkdir()
        self.git("init")
        self.commit("Begin", FILES)

    def git(self, *words):
        command = ["git", "-C", self.directory, *words]
        return subprocess.run(command, env=ENVIRONMENT, check=True, capture_output=True, text=True)

    def commit(self, subject, files, *options):
        for name, text in files.items():
            file = self.directory / name
            file.parent.mkdir(exist_ok=True)
            file.write_text(text)
            file.chmod(0o755)
        self.git("add", "--all")
        self.git("commit", "-m", subject, *options)

    @contextmanager
    def start(self, target, *names):
        out = ["--out", self.out] if target == "release" else []
        command = [sys.executable, "-c", PROGRAM, self.directory, target, *names, *out]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        with subprocess.Popen(command, env=ENVIRONMENT, process_group=0, **pipes) as program:
            try:
                yield program
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(program.pid, signal.SIGKILL)

    def release(self, *names, status=0):
        """Return the tests that this run has called."""
        with self.start("release", *names) as program:
            self.output = program.communicate()[0]
        assert program.returncode == status, self.output
        calls = self.calls()[self.seen :]
        self.seen += len(calls)
        return sorted(calls)

    def calls(self):
        calls = self.directory.with_name("calls")
        return calls.read_text().split() if calls.exists() else []

    @property
    def report(self):
        return (self.out / "verdict.md").read_text()

    @property
    def verdict(self):
        return self.report.splitlines()[-1].split()[1].rstrip(";")


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path / "checkout")


def test_a_mend_reruns_ci_and_what_it_can_affect(checkout):
    assert checkout.release() == ["ci", "page", "sync", "vote"]
    assert checkout.release() == []
    checkout.commit("Mend a page", {"manual.md": "text"})
    checkout.commit("Mend a test", {"zab/test_vote.py": FILES["zab/test_vote.py"] + "# mended"})
    assert checkout.release() == ["ci", "vote"]
    assert checkout.verdict == "PASSED"
    assert "Mend a page" in checkout.report
    assert "Mend a test" in checkout.report
    checkout.git("mv", "zab/epoch.py", "epoch.py")
    checkout.commit("Move the code away", {})
    assert checkout.release() == ["ci", "sync", "vote"]
    checkout.commit("Set the version", {"zkd/__init__.py": ""})
    assert checkout.release() == ["ci", "page", "sync", "vote"]
    assert "Mend a page" not in checkout.report


def test_a_named_suite_runs_at_this_commit_and_the_verdict_covers_all(checkout):
    checkout.release()
    checkout.commit("Add a test", {"zab/test_new.py": HEAD + "def test_new(): is_first('new')"})
    assert checkout.release("web", "ci") == ["ci", "page"]
    assert checkout.verdict == "INCOMPLETE"
    assert checkout.release("web") == []
    assert checkout.release() == ["new"]
    assert checkout.verdict == "PASSED"


def test_a_pass_outlasts_an_amend_while_git_has_its_commit(checkout):
    checkout.commit("First wording", {"manual.md": "text"})
    checkout.release()
    checkout.commit("Second wording", {"manual.md": "other text"}, "--amend")
    assert checkout.release() == ["ci"]
    assert "First wording" in checkout.report
    checkout.git("reflog", "expire", "--expire=now", "--all")
    checkout.git("gc", "--prune=now")
    assert checkout.release() == ["page", "sync", "vote"]


def test_a_failure_of_ci_fails_the_release_and_keeps_the_suites_results(checkout):
    checkout.commit("Break", {".ci/run": FILES[".ci/run"] + "echo the reason; false"})
    assert checkout.release(status=1) == ["ci", "page", "sync", "vote"]
    assert checkout.verdict == "FAILED"
    assert "the reason" in (checkout.out / "ci/failures.txt").read_text()
    checkout.commit("Mend", {".ci/run": FILES[".ci/run"]})
    assert checkout.release() == ["ci"]
    assert ".ci/run" not in checkout.report


def test_a_failed_test_is_repeated_once_in_each_run(checkout):
    tests = """
def test_good(): is_first("good")
def test_flaky(): assert not is_first("flaky")
def test_bad(): assert is_first("bad") is None, "the reason"
def test_skipped(): pytest.skip("no root")
@pytest.mark.timeout(0.2)
def test_hanging(): time.sleep(60)
def test_dying_again(): assert not is_first("dying"); os._exit(1)
"""
    checkout.commit("Add tests", {"web/test_page.py": HEAD + tests})
    calls = checkout.release("web", status=1)
    assert calls == ["bad", "bad", "dying", "dying", "flaky", "flaky", "good"]
    states = {"flaky": "flaky", "skipped": "skipped"}
    for test in ("flaky", "skipped", "bad", "hanging", "dying_again"):
        assert f"{states.get(test, 'failed')}: web/test_page.py::test_{test}\n" in checkout.report
    assert "the reason" in (checkout.out / "web/failures.txt").read_text()
    assert set(checkout.release("web", status=1)) == {"bad", "dying"}


def test_a_killed_run_continues_with_the_test_that_was_running(checkout):
    tests = """
def test_first(): is_first("first")
def test_second(): is_first("second") and time.sleep(600)
def test_third(): is_first("third")
"""
    checkout.commit("Add tests", {"web/test_page.py": HEAD + tests})
    attempts = checkout.out / "web/attempts.jsonl"
    with checkout.start("release", "web"):
        until(lambda: "second" in checkout.calls() and attempts.exists() and attempts.read_text())
    with attempts.open("a") as file:
        file.write('{"test": "cut off')
    checkout.release("web")
    assert checkout.calls() == ["first", "second", "second", "third"]


def test_a_suite_that_cannot_be_collected_has_not_passed(checkout):
    checkout.commit("Break", {"web/test_broken.py": "import absent"})
    assert checkout.release(status=1) == ["ci", "sync", "vote"]
    assert checkout.verdict == "INCOMPLETE"


def test_nothing_is_recorded_for_files_that_differ_from_the_commit(checkout):
    edit = "def test_edit(): Path('zab/epoch.py').write_text('EPOCH = 2')"
    checkout.commit("Add a test", {"zab/test_sync.py": HEAD + edit})
    checkout.release(status=2)
    assert "zab/epoch.py" in checkout.output
    assert checkout.verdict == "INCOMPLETE"
    assert not (checkout.out / "zab/attempts.jsonl").exists()
    assert checkout.release(status=2) == []


@pytest.mark.parametrize(("first", "second"), [("release", "suite"), ("suite", "release")])
def test_a_suite_waits_for_one_in_another_checkout(checkout, tmp_path, first, second):
    waits = """
def test_timed():
    is_first("begun")
    while not Path("../go").exists(): time.sleep(0.01)
    is_first("ended")
"""
    checkout.commit("Add a timed test", {"web/test_page.py": HEAD + waits})
    other = Checkout(tmp_path / "other")
    with checkout.start(first, "web") as running:
        until(checkout.calls)
        with other.start(second, "web") as waiting:
            assert str(tmp_path / "lock") in waiting.stdout.readline()
            until(lambda: f"-> FLOCK ADVISORY WRITE {waiting.pid} " in blocked_and_held_locks())
            (tmp_path / "go").touch()
            assert running.wait() == waiting.wait() == 0
    assert checkout.calls() == ["begun", "ended", "page"]


def blocked_and_held_locks():
    return " ".join(Path("/proc/locks").read_text().split())
