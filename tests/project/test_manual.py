"""The manual as a whole: its links, and the tables that must agree with others."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
from markdown_it import MarkdownIt
from markdown_it.token import Token

from tests.harness.servers import ROOT
from tests.project.systemd.pages import steps

# ---- Tables that repeat other sources

HEADLINE_CASES = {
    "best of 16": "get 64x1",
    "Small writes": "set 64x1",
    "worst of 16": "set 64x1, 10 kB",
}


def section(page, heading):
    """The text from a heading to the next heading."""
    return re.search(rf"(?ms)^#+ {heading}\n(.*?)(?=^#|\Z)", (ROOT / page).read_text())[1]


def table(text):
    """The rows of the only table in a text, by their first cell."""
    rows = [line[2:-2].split(" | ") for line in text.splitlines() if line.startswith("| ")]
    return {first: others for first, *others in rows[1:]}


def test_the_readme_has_the_figures_of_the_pages_that_it_links_to():
    results = section("docs/performance.md", "Members without distance")
    measured = table(results[results.index("| Case | Ratio") :])
    ratios = {case: float(row[0]) for case, row in measured.items()}
    assert ratios[HEADLINE_CASES["best of 16"]] == max(ratios.values())
    assert ratios[HEADLINE_CASES["worst of 16"]] == min(ratios.values())
    shown = table(section("README.md", "Beside Apache ZooKeeper"))
    for words, case in HEADLINE_CASES.items():
        ours, theirs = shown.pop(next(name for name in shown if words in name))
        assert ours == measured[case][2]
        assert f"{theirs} for" in results
        assert round(int(ours.replace(",", "")) / int(theirs.replace(",", "")), 2) == ratios[case]
    readme = section("README.md", "Beside Apache ZooKeeper")
    for case in "set 64x1", "set 1x1":
        on_another_processor = re.search(rf"(\d\.\d\d) for `{case}`", results)[1]
        assert measured[case][0] in readme
        assert on_another_processor in readme
    for name, figures in shown.items():
        page, anchor = re.search(r"\]\((.+)#(.+)\)", name).groups()
        row = r"(?: s)? \| ".join(re.escape(figure.split()[0]) for figure in figures)
        assert re.search(row, section(page, f"(?i:{anchor.replace('-', ' ')})")), name


# ---- Each link leads to a file and a heading; `make docs` checks that too, but slowly

PAGES = sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), *ROOT.glob("tests/**/README.md")])


def tokens(text: str) -> Iterator[Token]:
    for token in MarkdownIt().parse(text):
        yield token
        yield from token.children or []


def anchors(text: str) -> set[str]:
    """The headings of a page, as GitHub links to them."""
    found: dict[str, int] = {}
    parsed = MarkdownIt().parse(text)
    for number, token in enumerate(parsed):
        if token.type != "heading_open":
            continue
        parts = parsed[number + 1].children or []
        title = "".join(part.content for part in parts).lower()
        anchor = re.sub(r"[^\w\- ]", "", title).replace(" ", "-")
        while anchor in found:
            found[anchor] += 1
            anchor = f"{anchor}-{found[anchor]}"
        found[anchor] = 0
    return set(found)


@cache
def anchors_of(page: Path) -> set[str]:
    return anchors(page.read_text())


def lost_links(page: Path, text: str) -> list[str]:
    lost = []
    for token in tokens(text):
        link = str(token.attrGet("href") or token.attrGet("src") or "")
        if not link or re.match(r"[a-z]+:", link):
            continue
        name, _, anchor = link.partition("#")
        target = page.parent / name if name else page
        if not target.exists() or (anchor and anchor not in anchors_of(target)):
            lost.append(link)
    return lost


def test_anchors_are_those_of_github() -> None:
    text = "# A `zoo.cfg`, and *more*\n## Twice\n```sh\n# code\n```\n## Twice\n## a [link](b.md)\n"
    assert anchors(text) == {"a-zoocfg-and-more", "twice", "twice-1", "a-link"}


def test_links_that_lead_nowhere_are_found() -> None:
    text = "[a](tls.md) [b](no.md) [c](tls.md#no) `[d](no)` [e](https://zookeeper.apache.org/no)"
    assert lost_links(ROOT / "docs/sasl.md", text) == ["no.md", "tls.md#no"]


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_every_link_leads_somewhere(page: Path) -> None:
    assert lost_links(page, page.read_text()) == []


# ---- How the typed pages are compared with the output of a run

SHOWN = "0x1a  2026-12-26 17:03:11  setData  /app  1.5 kB  leader\n...\n2 changes in 980 ms"
OTHER_RUN = "0x100000003 2027-01-02 03:04:05 setData /app 980 B follower\nmore\n12 changes in 1.2 s"


@pytest.mark.parametrize(
    ("language", "output", "fits"),
    [
        ("console", SHOWN, True),
        ("console", OTHER_RUN, False),
        ("console varies", OTHER_RUN, True),
        ("console varies", OTHER_RUN.replace("setData", "delete"), False),
        ("console varies", OTHER_RUN.replace("/app", "/other"), False),
        ("console varies", OTHER_RUN.replace(" 980 B", ""), False),
    ],
)
def test_only_a_marked_block_may_differ_and_only_in_its_values(tmp_path, language, output, fits):
    page = tmp_path / "page.md"
    page.write_text(f"# Page\n\n```{language}\n$ zkd history /app\n{SHOWN}\n```\n")
    (step,) = steps(page)
    assert step.fits(0, output) == fits


# ---- The manual stays short

WORDS_MAX = {"users": 48_000, "developers": 46_000}
GENERATED = (
    r"(?s)<!-- (\w+): begin -->.*?<!-- \1: end -->|<!-- (?!end )[a-z -]+ -->\n.*?<!-- end -->"
)
LOG_EVENT = r"(?m)^\| `[a-z_]+\.[a-z_.]+`.*$"


def test_a_new_topic_takes_its_words_from_another() -> None:
    """For users, generated reference and the table of log events do not count."""
    words = dict.fromkeys(WORDS_MAX, 0)
    for page in ROOT.glob("docs/**/*.md"):
        text = page.read_text()
        if page.parent.name == "development":
            words["developers"] += len(text.split())
        else:
            text = re.sub(LOG_EVENT, "", text) if page.name == "logs.md" else text
            words["users"] += len(re.sub(GENERATED, "", text).split())
    assert all(words[readers] <= limit for readers, limit in WORDS_MAX.items()), words
