"""The runbooks, which are in docs/runbooks of a checkout and in zkd/runbooks of a wheel."""

from __future__ import annotations

from functools import cache

from zkd.installation import PACKAGE


@cache
def runbooks() -> dict[str, dict[str, str]]:
    """The name, the title and the Markdown of each runbook, by its name."""
    inside = PACKAGE / "runbooks"
    folder = inside if inside.is_dir() else PACKAGE.parent / "docs" / "runbooks"
    found = {}
    for path in sorted(folder.glob("*.md")):
        text = path.read_text("utf-8")
        title = text.partition("\n")[0].lstrip("# ")
        found[path.stem] = {"name": path.stem, "title": title, "markdown": text}
    return found
