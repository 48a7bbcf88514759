"""Each promise has a test that `.ci/run` runs (tests/promises.toml)."""

import re
import shlex
import subprocess
import sys

import pytest

from tests.project.test_manual import section, table
from tests.suites import ROOT
from tests.tiers import GUARDS, PROMISES


def test_the_list_has_the_claims_of_the_readme():
    opening = " ".join((ROOT / "README.md").read_text().partition("\n## ")[0].split())
    assert [claim for claim in PROMISES["readme"] if claim not in opening] == []
    headlines = re.findall(r"- \*\*(.+?)\*\*", opening)
    assert headlines
    assert [claim for claim in headlines if claim not in PROMISES["readme"]] == []


def test_the_list_has_the_rows_of_the_table_of_promises():
    rows = table(section("docs/how-it-works.md", "Promises"))
    plain = [re.sub(r"\[(.*?)\]\(.*?\)", r"\1", row).removesuffix(" (limits)") for row in rows]
    assert plain == list(PROMISES["reliability"])


def test_each_promise_has_a_test():
    assert [one for source in PROMISES.values() for one in source if not source[one]] == []


@pytest.mark.system
def test_ci_collects_the_listed_tests():
    """The targets are those that `.ci/run` calls, with the Makefile's own options. Only the files
    of the listed tests are imported."""
    files = sorted({test.partition("::")[0] for test in GUARDS})
    collected = set()
    for target in re.findall(r"(?m)^make (test\S*)", read(".ci/run")):
        recipe = rf"(?m)^{target}:.*\n(?:\t.*\n)*?\t.* -m pytest (.*)"
        (line,) = re.findall(recipe, read("Makefile"))
        options = shlex.split(re.sub(r"(-n )?\$\(\w+\)", "", line))
        command = [sys.executable, "-m", "pytest", *options, "--collect-only", "-q", *files]
        collected.update(subprocess.check_output(command, cwd=ROOT, text=True).splitlines())
    assert sorted(GUARDS - collected) == []


def read(name):
    return (ROOT / name).read_text()
