"""How `make docs` makes a site of the manual: docs/development/building.md.

The pages are the Markdown files that GitHub shows, so nothing in them is for Sphinx: this file adds
the navigation and adapts what the two read differently.
"""

from __future__ import annotations

import posixpath
from pathlib import Path

from docutils import nodes
from pygments.lexers.special import TextLexer
from sphinx import addnodes
from sphinx.application import Sphinx

ROOT = Path(__file__).parents[1]

# The order of the navigation. A page of docs/ that is not named here is listed under "Reference".
GROUPS = {
    "Start": (
        "README getting-started how-it-works limitations "
        "install kubernetes migration compatibility performance"
    ),
    "Operate": "ensembles regions operations monitoring apply limits",
    "Secure": "secure-ensemble security tls sasl ../SECURITY",
    "Protect data": "undo backup restore repair",
    "Troubleshoot": "runbooks/README diagnosis",
    "Develop": "clients plugins http",
    "Applications": "applications applications/*",
}

project = "zkd"
html_title = "zkd"
html_theme = "furo"
html_copy_source = False
html_use_index = False
html_search_scorer = str(ROOT / "docs" / "scorer.js")
html_show_copyright = False
extensions = ["myst_parser"]
root_doc = "README"
include_patterns = ["*.md", "docs/**.md", "tests/**/README.md"]
exclude_patterns = [".*", "build", "dist", "node_modules", "plugins", "zkd", "zkd-data"]
myst_heading_anchors = 6


def _navigation() -> str:
    others = {page.stem for page in (ROOT / "docs").glob("*.md")}
    others -= set(" ".join(GROUPS.values()).split())
    named = GROUPS | {"Reference": " ".join([*sorted(others), "../CHANGELOG"])}
    groups = {
        caption: [posixpath.normpath(f"docs/{page}") for page in pages.split()]
        for caption, pages in named.items()
    }
    groups["Internals"] = ["CONTRIBUTING", "docs/development/*", "tests/**/README"]
    return "".join(
        "\n".join(["", "```{toctree}", ":hidden:", ":glob:", f":caption: {caption}", "", *entries])
        + "\n```\n"
        for caption, entries in groups.items()
    )


def _add_navigation(app: Sphinx, page: str, source: list[str]) -> None:
    if page == root_doc:
        source[0] += _navigation()
    if page == "docs/runbooks/README":
        source[0] += "\n```{toctree}\n:hidden:\n:glob:\n\n*\n```\n"


def _link_directories(app: Sphinx, page: nodes.document) -> None:
    """Point a link to a directory at its README.md, or turn the link into plain text."""
    for link in list(page.findall(addnodes.pending_xref)):
        directory = (ROOT / app.env.docname).parent / link["reftarget"]
        if link["refdomain"] == "doc" or not directory.is_dir():
            continue
        if (directory / "README.md").exists():
            name = str(directory.resolve().relative_to(ROOT) / "README")
            link.attributes |= {"refdomain": "doc", "reftarget": name, "reftargetid": None}
        else:
            link.replace_self(link.children)


def setup(app: Sphinx) -> None:
    app.connect("source-read", _add_navigation)
    app.connect("doctree-read", _link_directories)
    for language in ("hex", "mermaid"):
        app.add_lexer(language, TextLexer)
