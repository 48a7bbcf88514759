"""The runbooks, which are a part of the manual."""

from __future__ import annotations

from functools import cache

from zkd.base.installation import manual


@cache
def runbooks() -> dict[str, dict[str, str]]:
    """The name, the title and the Markdown of each runbook, by its name."""
    found = {}
    for path in sorted(manual().glob("runbooks/*.md")):
        text = path.read_text("utf-8")
        title = text.partition("\n")[0].lstrip("# ")
        found[path.stem] = {"name": path.stem, "title": title, "markdown": text}
    return found
