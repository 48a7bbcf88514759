"""The verdicts of the published tests' runner, and its lists of classes."""

import pytest

from tests.compatibility.clients.published.results import judge, parse
from tests.compatibility.clients.published.suites import SUITES, Exclusion

FAILS = Exclusion("reads the objects of the Java server", run=True)
NOT_RUN = Exclusion("starts Java servers", run=False)


def results(**methods):
    lines = [f"{name}\tfound\t0\t\n" for name in methods]
    lines += [f"{name}\t{event}\n" for name, events in methods.items() for event in events]
    return parse("".join(lines))


def test_a_method_passes_only_if_each_invocation_passes_on_zkd():
    found = results(
        good=["passed\t1\t", "passed\t2\t"],
        half=["passed\t1\t", "failed\t1\twrong"],
        java=["passed\t0\t"],
        hung=[],
        off=["disabled\t0\tby its authors"],
    )
    verdict = judge(found, {}, zkd=True)
    assert verdict.counts == {"passed": 1, "failed": 3, "disabled": 1}
    assert verdict.failed == {
        "half": "wrong",
        "java": "passed without starting zkd",
        "hung": "has no result",
    }
    assert judge(found, {}, zkd=False).failed.keys() == {"half", "hung"}


def test_an_excluded_method_that_passes_or_does_not_exist_is_reported():
    found = results(fails=["failed\t1\tnull"], left_out=[], mended=["passed\t1\t"])
    excluded = {"fails": FAILS, "left_out": NOT_RUN, "mended": FAILS, "gone": NOT_RUN}
    verdict = judge(found, excluded, zkd=True)
    assert not verdict.failed
    assert verdict.outdated == {
        "mended": "is excluded, but passes",
        "gone": "is excluded, but does not exist",
    }


def test_a_class_without_tests_fails():
    assert judge(parse(""), {}, zkd=True).failed == {"": "has no result"}


@pytest.mark.parametrize("suite", SUITES, ids=lambda suite: suite.name)
def test_every_exclusion_belongs_to_a_listed_class_and_has_a_reason(suite):
    classes = suite.classes()
    assert classes
    assert all(why.reason for test in classes for why in test.excluded.values())


def test_a_class_that_cannot_run_says_nothing_about_its_exclusions():
    verdict = judge(parse("\tfailed\t0\tno Java\n"), {"some": FAILS}, zkd=True)
    assert (verdict.failed, verdict.outdated) == ({"": "no Java"}, {})
