"""The SQL views as Markdown: `python -m zkd.ops.sql.document` prints the text between the two marks
of docs/sql.md."""

from __future__ import annotations

from zkd.ops.sql.execution import all_views


def markdown() -> str:
    """A heading and a table of columns for each view."""
    lines = []
    for view in all_views():
        lines += [f"### {view.name}", "", view.meaning, "", "| Column | Type | Meaning |"]
        lines.append("|---|---|---|")
        lines += [f"| `{one.name}` | {one.type.lower()} | {one.meaning} |" for one in view.columns]
        lines.append("")
    return "\n".join(lines)


if __name__ == "__main__":
    print(markdown(), end="")
