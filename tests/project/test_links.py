"""Each link of the manual leads to a file and a heading that exist.

`make docs` checks the same while it builds the site; this takes a second.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
from markdown_it import MarkdownIt
from markdown_it.token import Token

ROOT = Path(__file__).parents[2]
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
