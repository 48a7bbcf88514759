"""Rules for the manual as a whole: its length, its vocabulary, and the figures in the README."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
USER_PAGES = [
    ROOT / "README.md",
    ROOT / "SECURITY.md",
    *(page for page in sorted(ROOT.glob("docs/**/*.md")) if page.parent.name != "development"),
]
WORDS_MAX = 55_000
GENERATED = re.compile(r"^<!-- [^\n]* -->$.*?^<!-- (\w+: )?end -->$", re.MULTILINE | re.DOTALL)
USUAL_TERMS = {
    r"folders?": "directory",
    r"key tables?": "keytab",
    r"(?<!certificate )authorit(y|ies)": "CA",
    r"(un)?packed": "compressed",
    r"the way back": "rollback",
    r"runs alone": "standalone",
    r"control groups?": "cgroup",
    r"processor time": "CPU time",
    r"(that|those) of": "the noun itself",
    r"servers? of Apache": "Apache ZooKeeper server",
    r"mend(s|ed)?": "fix",
}
HEADLINE_CASES = {
    "Reads, 64 clients": "get 64x1",
    "Writes, 1 client": "set 1x1",
    "Writes, 8 clients": "set 8x1",
    "Writes, 64 clients": "set 64x1",
    "Multis, 64 clients": "multi 64x1",
    "Pipelined writes, 8 clients": "set 8x100",
    "Synthetic load with Kafka's request mix": "Kafka",
    "Writes of 200 kB": "set 16x1, 200 kB, 200 znodes",
    "Writes all over a million znodes": "set 64x1, 1,000,000 znodes",
}


def section(page, heading):
    """The text from a heading to the next heading."""
    return re.search(rf"(?ms)^#+ {heading}\n(.*?)(?=^#|\Z)", (ROOT / page).read_text())[1]


def table(text):
    """The rows of the only table in a text, by their first cell."""
    rows = [line[2:-2].split(" | ") for line in text.splitlines() if line.startswith("| ")]
    return {first: others for first, *others in rows[1:]}


def test_the_pages_for_users_stay_short():
    """Words are counted as by `wc -w`, so commands and table borders count too."""
    words = sum(len(GENERATED.sub("", page.read_text()).split()) for page in USER_PAGES)
    assert words <= WORDS_MAX


@pytest.mark.parametrize("page", USER_PAGES, ids=lambda page: page.stem)
def test_a_page_uses_the_usual_terms(page):
    """The generated references are included, so this also checks --help, keys and metrics."""
    prose = " ".join(re.sub(r"(?s)```.*?```|`[^`]*`", "", page.read_text()).split())
    unusual = {
        found[0]: usual
        for word, usual in USUAL_TERMS.items()
        for found in re.finditer(rf"\b{word}\b", prose, re.IGNORECASE)
    }
    assert unusual == {}


def test_the_readme_has_the_ratios_of_the_performance_page():
    one, three = (table(section("docs/performance.md", h)) for h in ("One server", "Three servers"))
    shown = table(section("README.md", "Performance"))
    assert shown == {name: [one[case][0], three[case][0]] for name, case in HEADLINE_CASES.items()}
    for column, measured in enumerate((one, three)):
        slowest = min(float(ratio) for ratio, *_ in measured.values())
        assert min(float(row[column]) for row in shown.values()) == slowest


def test_the_readme_has_the_worst_case_and_the_memory_of_the_performance_page():
    shown = " ".join(section("README.md", "Performance").split())
    worst = min(re.findall(r"ratio of (0\.\d+)", section("docs/performance.md", "Worst cases")))
    assert f"reaches {worst} of" in shown
    apache, zkd, _ = next(iter(table(section("docs/performance.md", "Memory")).values()))
    assert f"zkd uses {zkd} of memory" in shown
    assert f"uses {apache}." in shown
