"""Rewrites the generated parts of the manual in place: python -m tests.project.generate

In docs/commands.md, `<!-- zkd status -->` introduces the usage of `zkd status`, `_TABLES` lists the
other markers, and each part ends at `<!-- end -->`. `_PAGES` lists the parts of other pages,
each between `<!-- NAME: begin -->` and `<!-- NAME: end -->`. In docs/plugins.md, a code block after
a line that ends with `FILE`: is that file of a project of `zkd plugins new`.
"""

from __future__ import annotations

import ast
import dataclasses
import inspect
import itertools
import re
import textwrap
import tomllib
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import click

import zkd.testing as testing
from tests.harness import monitoring
from tests.project import api_reference
from zkd.base.jute.protocol import Err
from zkd.cli import options, shell_session
from zkd.cli.commands import zkd
from zkd.cli.serve import USAGE as SERVE_USAGE
from zkd.config import document
from zkd.ops.client.session import ZkError
from zkd.ops.sql.execution import all_views
from zkd.plugins import api, support, template
from zkd.server.admin.web.commands import COMMANDS
from zkd.telemetry.metrics.table import TABLE, MetricType
from zkd.telemetry.status.four_letter_words import WORDS
from zkd.telemetry.status.health import CHECKS

DOCS = Path(__file__).parents[2] / "docs"
CODES: dict[str, dict[str, str]] = tomllib.loads(Path(__file__).with_name("codes.toml").read_text())
"""The meanings of the codes of `reasons`, `errors` and `problems`."""
_END = "<!-- end -->"
_MARKED = re.compile(rf"(<!-- ((?!end )[a-z -]+) -->\n).*?(?={_END})", re.DOTALL)
_WIDE = 10_000


def generated(name: str) -> str:
    """Return the text of a page in docs/ with its generated parts brought up to date."""
    page = (DOCS / name).read_text()
    if name == "plugins.md":
        return _EXAMPLE.sub(lambda block: block[1] + example_files()[block[2]], page)
    if name in _PAGES:
        for mark, text in _PAGES[name].items():
            part = re.search(rf"<!-- {mark}: begin -->\n(.*?)<!-- {mark}: end -->", page, re.DOTALL)
            assert part is not None, f"{name} has no markers for {mark}"
            page = page[: part.start(1)] + text() + page[part.end(1) :]
        return page
    commands = dict(_commands(zkd, click.Context(zkd, info_name="zkd")))
    return _MARKED.sub(lambda mark: mark[1] + _between(mark[2], commands), page)


# -- docs/commands.md ------------------------------------------------------------------------------


def marks(page: str) -> set[str]:
    """The commands of which the page shows the usage."""
    return {mark[2] for mark in _MARKED.finditer(page)} - _TABLES.keys()


def names() -> set[str]:
    """All commands, without the groups."""
    return {name for name, _ in _commands(zkd, click.Context(zkd, info_name="zkd"))}


def _commands(group: click.Group, context: click.Context) -> Iterator[tuple[str, click.Context]]:
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        inner = click.Context(command, info_name=name, parent=context, max_content_width=_WIDE)
        inner.terminal_width = _WIDE
        if isinstance(command, click.Group):
            yield from _commands(command, inner)
        else:
            yield inner.command_path, inner


def _between(mark: str, commands: Mapping[str, click.Context]) -> str:
    text = _TABLES[mark](commands) if mark in _TABLES else _usage(commands[mark])
    return f"\n{text}\n"


def _shell_commands(_: Mapping[str, click.Context]) -> str:
    """The table of what the shell's `help COMMAND` prints."""
    rows = ["| Command | Description |", "|---|---|"]
    for name in shell_session.names():
        usage, description = shell_session.usage(name).split("\n\t")
        rows.append(f"| `{_cell(usage)}` | {_cell(description)} |")
    return "\n".join(rows) + "\n"


def _codes(kind: str) -> str:
    rows = (f"| `{code}` | {meaning} |" for code, meaning in sorted(CODES[kind].items()))
    return "\n".join(("| Code | Meaning |", "|---|---|", *rows)) + "\n"


def _refusals(_: Mapping[str, click.Context]) -> str:
    """The codes that stand for the errors of the client protocol, each with its number."""
    numbers = (number for name, number in vars(Err).items() if name.isupper() and number)
    return ", ".join(f"`{ZkError(number, None).name}` ({number})" for number in numbers) + ".\n"


def _common(connects: float | None) -> dict[str, str]:
    """The options of `options.server`, but for --timeout, whose default depends on the command."""
    command = click.command("any")(options.server(connects)(lambda target: None))
    return {
        names: text for names, text in _options(click.Context(command)) if "--timeout" not in names
    }


def _usage(context: click.Context) -> str:
    usage = _help(context).partition("\n")[0].removeprefix("Usage: ")
    parts = [f"`{usage}`", *_paragraphs(context)]
    common = {*_SERVER.items(), *_CONNECTION.items(), ("--json", "Print a JSON object.")}
    if own := dict(option for option in _options(context) if option not in common):
        parts.append(_option_table(own))
    return "\n\n".join(parts) + "\n"


def _option_table(meanings: Mapping[str, str]) -> str:
    rows = (f"| `{_cell(names)}` | {_cell(meaning)} |" for names, meaning in meanings.items())
    return "\n".join(("| Option | Description |", "|---|---|", *rows))


def _help(context: click.Context) -> str:
    return SERVE_USAGE if context.info_name == "serve" else context.get_help()


def _paragraphs(context: click.Context) -> list[str]:
    """What the help says between the usage and the options; examples become a typed block."""
    text = _help(context).partition("\n\n")[2].partition("\nOptions:\n")[0]
    parts = inspect.cleandoc(f"\n{text}").split("\n\n")
    return [f"```bash\n{p}\n```" if p.startswith("zkd ") else " ".join(p.split()) for p in parts]


def _options(context: click.Context) -> Iterator[tuple[str, str]]:
    if context.info_name == "serve":
        yield from re.findall(r"^  (--.+?)  +(.+)$", SERVE_USAGE, re.MULTILINE)
        return
    for parameter in context.command.params:
        record = parameter.get_help_record(context)
        if record is not None and isinstance(parameter, click.Option):
            yield record


def _cell(text: str) -> str:
    """Text in a table of Markdown, where code, too, ends at a bar."""
    return " ".join(text.split()).replace("|", "\\|")


_SERVER = _common(None)
_CONNECTION = {key: text for key, text in _common(1).items() if key not in _SERVER}
_TABLES: Mapping[str, Callable[[Mapping[str, click.Context]], str]] = {
    "shell commands": _shell_commands,
    "error codes": lambda _: _codes("errors"),
    "problem codes": lambda _: _codes("problems"),
    "refusals": _refusals,
    "server options": lambda _: _option_table(_SERVER) + "\n",
    "connection options": lambda _: _option_table(_CONNECTION) + "\n",
}


# -- the other pages -------------------------------------------------------------------------------

_WORDS_ALONE = {
    "info": "Server and ensemble ID, totals and digest mismatches, for `zkd status`.",
    "uptm": "The time since the server started, in seconds.",
}
_KINDS = {MetricType.TALLY: "gauge", MetricType.DERIVED: "gauge", MetricType.BASIC: "summary",
          MetricType.ADVANCED: "summary with quantiles", MetricType.BASIC_SET: "summary",
          MetricType.ADVANCED_SET: "summary with quantiles", MetricType.GAUGE_SET: "gauge",
          MetricType.COUNTER_SET: "counter", MetricType.HISTOGRAM_SET: "histogram"}  # fmt: skip


def _admin_commands() -> str:
    """A row for each admin command, then for each four-letter command that has none."""
    rows = ["", "| Four-letter command | `/commands/...` | Description |", "|---|---|---|"]
    for command in COMMANDS:
        name, *aliases = command.names
        words = ", ".join(f"`{word}`" for word in command.names if word in WORDS) or "none"
        route = f"`{name}`" + "".join(f", `{alias}`" for alias in aliases if alias not in WORDS)
        rows.append(f"| {words} | {route}{' (POST)' if command.post else ''} | {command.about} |")
    rows += [f"| `{word}` | none | {about} |" for word, about in _WORDS_ALONE.items()]
    return "\n".join(rows) + "\n\n"


def _checks() -> str:
    """An item for each check of /readyz."""
    return "\n" + "".join(f"- `{name}`: {check.about}\n" for name, check in CHECKS.items()) + "\n"


def _alerts() -> str:
    """A row for each alert, the critical ones first."""
    rows = ["", "| Alert | Severity | Condition | Must last |", "|---|---|---|---|"]
    for severity in ("critical", "warning", "info"):
        for name, rule in monitoring.alerts().items():
            if rule["labels"]["severity"] == severity:
                notes = rule["annotations"]
                link = f"[`{name}`]({notes['runbook'].removeprefix('docs/')})"
                summary = _without_templates(notes["summary"])
                rows.append(f"| {link} | {severity} | {summary} | {rule.get('for', '')} |")
    return "\n".join(rows) + "\n\n"


def _without_templates(summary: str) -> str:
    """An alert's summary with the name of each label in place of its value."""
    text = re.sub(r"\{\{ with (\S+) \}\}(.*?)\{\{ \. \}\}\{\{ end \}\}", r"\2{{ \1 }}", summary)
    text = re.sub(r"\{\{ or (\S+) `(.+?)` \}\}", r"{{ \1 }} or \2", text)
    text = re.sub(r"\{\{ \$labels\.(\w+) \}\}", lambda label: label[1].upper(), text)
    text = re.sub(r"\{\{ \$value .*?\}\}", "N", text)
    assert "{{" not in text, summary
    return text


def _metrics() -> str:
    """A row for each metric, then one sentence with the metrics that no process feeds."""
    rows, zero = ["", "| Metric | Type | Description |", "|---|---|---|"], []
    for spec in sorted((spec for spec in TABLE if not spec.hidden), key=lambda spec: spec.name):
        if spec.kind is MetricType.DERIVED or set(spec.feeds) & set("fpsa"):
            kind = _KINDS.get(spec.kind, spec.kind.value)
            label = spec.label and f", label `{spec.label}`"
            rows.append(f"| `{spec.name}` | {kind}{label} | {spec.help} |")
        else:
            zero.append(f"`{spec.name}`")
    why = "These metrics are always 0, because zkd has no corresponding component"
    return "\n".join([*rows, "", f"{why}: {', '.join(zero)}.", "\n"])


def _sql_views() -> str:
    """A heading and a table of columns for each view."""
    lines = []
    for view in all_views():
        lines += [f"### {view.name}", "", view.meaning, "", "| Column | Type | Meaning |"]
        rows = (f"| `{c.name}` | {c.type.lower()} | {c.meaning} |" for c in view.columns)
        lines += ["|---|---|---|", *rows, ""]
    return "\n".join(lines)


# -- plugins ---------------------------------------------------------------------------------------

EXAMPLES = ("auth.token", "observer.mirror", "snapshot.jsonl", "metrics.jsonfile")
_EXAMPLE = re.compile(r"(`([\w.]+)`:\n\n```\w+\n).*?(?=```)", re.DOTALL)
_TRACES = "[Traces](monitoring.md#traces)"
REFERENCE: dict[str, tuple[Any, ...]] = {
    "Settings": (api.Setting, api.read_settings, api.settings),
    "Logins": (
        api.AuthProvider, api.AuthExchange, api.Origin, api.Login, api.Redirect,
        api.AuthFailed, api.Expired, api.Disconnect, api.Unavailable,
    ),
    "Commits": (api.CommitObserver, api.Commit, api.Change, api.Author, support.current_tree),
    "Pages": (api.Page, api.PageRequest, api.PageAnswer),
    "Trees": (api.SnapshotFormat, api.SnapshotSource, api.SnapshotNode, api.ZnodeStat),
    "ACLs": (api.AclEntry, api.decode_acl, api.encode_acl),
    "Metrics": (
        api.MetricsExporter, api.PushingExporter,
        api.MetricFamily, api.SummaryValue, api.HistogramValue,
    ),
    "Audit events and traces": (api.AuditSink, api.AuditEvent, api.TraceExporter, api.Span),
    "Contract tests": (
        testing.AuthCase, testing.ObserverCase, testing.SnapshotCase, testing.MetricsCase,
    ),
}  # fmt: skip


def example_files() -> dict[str, str]:
    """The files of the manual's plugins by their names, with the first one's pyproject.toml."""
    projects = map(template.project_files, reversed(EXAMPLES))
    return {name: text for files in projects for name, text in files.items()}


def _plugin_values() -> str:
    """A section for each class and function, with its declaration and its docstring."""
    parts = []
    for title, values in REFERENCE.items():
        parts.append(f"## {title}")
        for value in values:
            (node,) = ast.parse(inspect.getsource(value)).body
            assert isinstance(node, ast.ClassDef | ast.FunctionDef)
            parts += [f"### {node.name}", *_declaration(node, value)]
    return "\n" + "\n\n".join(parts) + "\n\n"


def _declaration(node: ast.ClassDef | ast.FunctionDef, value: Any) -> Iterator[str]:
    text = (ast.get_docstring(node) or "").replace("docs/monitoring.md", _TRACES)
    if isinstance(node, ast.FunctionDef):
        yield f"`{value.__module__.replace('znode_values', 'api')}.{_signature(node)}`"
        yield text
        return
    yield text
    fields = [_field(part) for part in node.body if isinstance(part, ast.AnnAssign)]
    if fields := [one for one in fields if not one.startswith("_")]:
        if dataclasses.is_dataclass(value) and all(f.kw_only for f in dataclasses.fields(value)):
            fields.insert(0, "# keyword arguments only")
        yield "\n".join(["```python", *fields, "```"])
    yield from _members(node)


def _members(node: ast.ClassDef) -> Iterator[str]:
    """A list item for each attribute and method that has a docstring."""
    for before, part in itertools.pairwise(node.body):
        match before, part:
            case ast.AnnAssign(target=name), ast.Expr(value=ast.Constant(value=str(text))):
                head, about = f"`{ast.unparse(name)}`", inspect.cleandoc(text)
            case _, ast.FunctionDef() if about := ast.get_docstring(part) or "":
                is_required = "abstractmethod" in map(ast.unparse, part.decorator_list)
                head = f"`{_signature(part, node.name)}`{' (required)' if is_required else ''}"
            case _:
                continue
        yield f"- {head}:\n{textwrap.indent(about, '  ')}"


def _field(node: ast.AnnAssign) -> str:
    """A field with its type, and its default in place of a call of `dataclasses.field`."""
    default = node.value and ast.unparse(node.value)
    if isinstance(node.value, ast.Call) and ast.unparse(node.value.func) == "field":
        options = {one.arg: ast.unparse(one.value) for one in node.value.keywords}
        factory = options.get("default_factory")
        default = f"{factory}()" if factory else options.get("default")
    text = f"{ast.unparse(node.target)}: {ast.unparse(node.annotation)}"
    text += f" = {default}" if default else ""
    for private, public in _PRIVATE.items():
        text = text.replace(private, public)
    return text.replace("'", '"')


_PRIVATE = {
    "_MayRead": "Callable[..., bool]",
    "_never": "...",
    "ChangeKind": "str",
    "MetricKind": "str",
    "SettingKind": "str",
    "AuditResult": "str",
    "Number": "float",
    "Identity": "tuple[str, str]",
    "Value]": "float | SummaryValue | HistogramValue]",
    "dict()": "{}",
}
"""Names that the page does not explain, with what it shows instead."""


def _signature(node: ast.FunctionDef, owner: str = "") -> str:
    decorators = set(map(ast.unparse, node.decorator_list))
    result = ast.unparse(node.returns) if node.returns else "None"
    if "property" in decorators:
        return f"{node.name}: {result}"
    if "contextmanager" in decorators:
        result = result.replace("Iterator", "ContextManager")
    parameters = re.sub(r"^self(, )?", "", ast.unparse(node.args))
    if node.name == "__init__":
        return f"{owner}({parameters})"
    name = f"{owner}.{node.name}" if "staticmethod" in decorators else node.name
    return f"{name}({parameters}) -> {result}"


_PAGES: Mapping[str, Mapping[str, Callable[[], str]]] = {
    "configuration.md": {"keys": document.markdown},
    "diagnosis.md": {"reasons": lambda: f"\n{_codes('reasons')}\n", "views": _sql_views},
    "http.md": {"commands": _admin_commands, "checks": _checks},
    "http-reference.md": {"api": api_reference.markdown},
    "metrics.md": {"metrics": _metrics},
    "monitoring.md": {"alerts": _alerts},
    "plugin-values.md": {"values": _plugin_values},
}
PAGES = ("commands.md", "plugins.md", *_PAGES)

if __name__ == "__main__":
    for _name in PAGES:
        (DOCS / _name).write_text(generated(_name))
