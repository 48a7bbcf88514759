"""What of zkd other programs can see, as plain data: names, options, fields, signatures.

Run as a file, it prints what the manual shows of the zkd that PYTHONPATH names; `record.py` does
that with the commit of a release.

Every group is a dict from a name to what belongs to it; test_contract.py says which changes a group
allows. Fields of the admin commands in an ensemble are in `tests/harness/apache_admin.json`.
"""

from __future__ import annotations

import ast
import importlib
import inspect
import json
import pkgutil
import re
import socket
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Any

import click

import zkd
from tests.harness.commands import zkd_process
from zkd.cli import shell_commands
from zkd.cli.commands import zkd as root_command
from zkd.cli.serve import USAGE
from zkd.config.keys import TABLE as KEYS
from zkd.plugins import hookspecs
from zkd.server.admin.web.commands import COMMANDS
from zkd.telemetry.metrics.table import TABLE as METRICS
from zkd.testing import ensemble, plugin, server
from zkd.testing.ports import stable_ports

Surface = dict[str, Any]

SOURCES = Path(zkd.__path__[0]).parent

LOGGED = {"debug", "info", "warning", "error", "critical", "refuse"}
"""Methods whose first argument is the name of a log event."""
EVENT = re.compile(r"[a-z][a-z0-9_]*(\.[a-z0-9_]+)+")
CODE = re.compile(r"[a-z]+(_[a-z]+)*")
_WITH_CODES = (ast.keyword, ast.Call, ast.Assign, ast.FunctionDef, ast.ClassDef)
FIELD = re.compile(r"[A-Za-z_][\w.-]*")
WORDS = ("conf", "envi", "mntr", "srvr")
DOTTED = re.compile(r"(?<![\w/.-])zkd(?:\.[A-Za-z_]\w*)+")
IMPORT = re.compile(r"from (zkd[\w.]*) import (?:\(([^)]*)\)|([\w, ]+))")
VARIABLE = re.compile(r"[A-Z][A-Z0-9]*(?:_[A-Z0-9]+)+")
API = (
    "me", "overview", "runbooks", "timeline", "children?path=/scene", "search?q=scene",
    "znode?path=/scene", "subtree?path=/scene", "sessions", "locks", "top", "slow",
)  # fmt: skip
JSON_COMMANDS = (
    "status {hosts} --json", "shell -s {hosts} --json stat /scene", "du -s {hosts} /scene --json",
    "sessions --data {data} --json", "requests --data {data} --json", "timeline {data} --json",
    "check --data {data} --json", "plugins --json", "version --json",
)  # fmt: skip
UNSTABLE = re.compile("_tmp_|zkd_sequence_highest|zkd_pressure_")
"""Names with the path of a directory, and metrics that need a flush or a feature of the kernel."""
LABELS = re.compile(r'(\w+)="')


# ---- commands


def commands() -> Surface:
    """Each subcommand and shell command: its options ("=": takes a value), number of arguments."""
    found = dict(_commands(root_command, "zkd"))
    found["zkd serve"]["options"] = sorted(
        name + ("=" if value else "")
        for name, value in re.findall(r"^  (--\w+)( [A-Z])?", USAGE, re.MULTILINE)
    )
    for name, command in shell_commands.COMMANDS.items():
        options = [f"-{option}{'=' if value else ''}" for option, value in command.options.items()]
        found[f"shell {name}"] = {"options": sorted(options), "arguments": [command.arguments, -1]}
    return found


def _commands(command: click.Command, name: str) -> Iterator[tuple[str, Surface]]:
    options: list[str] = []
    least = most = 0
    for parameter in command.params:
        if isinstance(parameter, click.Option):
            value = "" if parameter.is_flag or parameter.count else "="
            options += [spelling + value for spelling in parameter.opts + parameter.secondary_opts]
        else:
            least += parameter.required * abs(parameter.nargs)
            most = -1 if -1 in (most, parameter.nargs) else most + parameter.nargs
    yield name, {"options": sorted(options), "arguments": [least, most]}
    if isinstance(command, click.Group):
        context = click.Context(command)
        for inner in command.list_commands(context):
            found = command.get_command(context, inner)
            assert found is not None
            yield from _commands(found, f"{name} {inner}")


# ---- configuration


def keys() -> Surface:
    """Each configuration key with its other spellings; `ignored` are those that do nothing."""
    found: Surface = {"applied": {}, "ignored": {}}
    for key in KEYS:
        found["applied" if key.attribute else "ignored"][key.name] = list(key.aliases)
    return found


# ---- log events


def events() -> list[str]:
    """The names of log events."""
    return sorted(_names(_logged))


def texts() -> set[str]:
    """All constant texts of the sources that may be names of events."""
    return _names(_constant)


@cache
def codes() -> list[str]:
    """The codes of errors, findings, problems and reasons."""
    nodes = [node for node in _nodes() if isinstance(node, _WITH_CODES)]
    places: dict[str, set[int]] = {}
    for node in nodes:
        if isinstance(node, ast.FunctionDef | ast.ClassDef) and "code" in _parameters(node):
            places.setdefault(node.name, set()).add(_parameters(node).index("code"))
    places.pop("__init__", None)  # a constructor is called by the name of its class
    given = (value for node in nodes for value in _coded(node, places))
    return sorted(
        {text for value in given for text in _alternatives(value) if CODE.fullmatch(text)}
    )


def possible_codes() -> set[str]:
    """All constant texts of the sources that may be codes."""
    return _names(_constant, CODE)


def _parameters(node: ast.FunctionDef | ast.ClassDef) -> list[str]:
    """The positional parameters of a function, a constructor or a data class."""
    if isinstance(node, ast.FunctionDef):
        return [one.arg for one in node.args.args if one.arg != "self"]
    for part in node.body:
        if isinstance(part, ast.FunctionDef) and part.name == "__init__":
            return _parameters(part)
    return [ast.unparse(part.target) for part in node.body if isinstance(part, ast.AnnAssign)]


def _coded(node: ast.AST, places: Mapping[str, set[int]]) -> Iterator[ast.expr | None]:
    """The expressions that a node uses as a code. `places` says where a callable takes one."""
    if isinstance(node, ast.keyword) and node.arg == "code":
        yield node.value
    elif isinstance(node, ast.Call):
        name = getattr(node.func, "id", getattr(node.func, "attr", ""))
        yield from (node.args[place] for place in places.get(name, ()) if place < len(node.args))
    elif isinstance(node, ast.Assign):
        targets, values = (getattr(one, "elts", [one]) for one in (node.targets[0], node.value))
        for left, right in zip(targets, values, strict=False):
            if isinstance(left, ast.Name) and (left.id == "code" or left.id.endswith("_CODES")):
                yield right
    elif isinstance(node, ast.FunctionDef):
        defaults = [
            *zip(reversed(node.args.args), reversed(node.args.defaults), strict=False),
            *zip(node.args.kwonlyargs, node.args.kw_defaults, strict=True),
        ]
        yield from (default for parameter, default in defaults if parameter.arg == "code")
        if node.name.endswith("_code"):
            yield from (part.value for part in ast.walk(node) if isinstance(part, ast.Return))


def _alternatives(value: ast.expr | None) -> Iterator[str]:
    """The constant texts among which an expression chooses."""
    if isinstance(value, ast.Constant) and isinstance(value.value, str):
        yield value.value
    elif isinstance(value, ast.IfExp):
        yield from (*_alternatives(value.body), *_alternatives(value.orelse))
    elif isinstance(value, ast.BoolOp | ast.Dict):
        yield from (text for part in value.values for text in _alternatives(part))


def _constant(node: ast.AST) -> object:
    return node.value if isinstance(node, ast.Constant) else None


def _logged(node: ast.AST) -> object:
    called = isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute)
    if called and node.func.attr in LOGGED and node.args and isinstance(node.args[0], ast.Constant):
        return node.args[0].value
    return None


def _names(pick: Callable[[ast.AST], object], form: re.Pattern[str] = EVENT) -> set[str]:
    return {name for name in _picked(pick) if form.fullmatch(name)}


@cache
def _picked(pick: Callable[[ast.AST], object]) -> set[str]:
    return {name for name in map(pick, _nodes()) if isinstance(name, str)}


def _nodes() -> Iterator[ast.AST]:
    """All nodes of the sources. Each call parses again, because the trees take much memory."""
    paths = [*SOURCES.glob("zkd/**/*.py"), *SOURCES.glob("plugins/**/*.py")]
    return (node for path in paths for node in ast.walk(ast.parse(path.read_text())))


# ---- metrics


def metrics() -> Surface:
    """All metrics, also those that appear only once something has happened, by kind and label."""
    found: dict[str, list[str]] = {}
    for spec in METRICS:
        if not spec.hidden:
            found.setdefault(f"{spec.kind.value} {spec.label}".strip(), []).append(spec.name)
    return found


# ---- Python


SUPPORT = [f"zkd.plugins.{name}" for name in ("support", "formats", "sasl")]


def hooks() -> Surface:
    """The hooks of plugins, with their parameters."""
    return {
        name: list(inspect.signature(value).parameters)
        for name, value in vars(hookspecs).items()
        if name.startswith("zkd_") and callable(value)
    }


def python() -> Surface:
    """All public names for plugins and tests: parameters of functions, members of classes."""
    found: Surface = {}
    for module, names in (
        ("zkd.plugins.api", None),
        *((name, importlib.import_module(name).__all__) for name in SUPPORT),
        ("zkd.plugins.setting", ("Setting", "SettingError")),
        ("zkd.plugins.znode_values", ("AclEntry", "ZnodeStat", "decode_acl", "encode_acl")),
        ("zkd.testing", ("server", "ensemble")),
        ("zkd.testing.auth_contract", ("AuthCase", "AuthProviderContract")),
        ("zkd.testing.metrics_contract", ("MetricsCase", "MetricsExporterContract")),
        ("zkd.testing.observer_contract", ("CommitObserverContract", "ObserverCase")),
        ("zkd.testing.snapshot_contract", ("SnapshotCase", "SnapshotFormatContract")),
        ("zkd.testing.throwaway", ("Server", "ServerFailed")),
        ("zkd.testing.members", ("Ensemble", "Member")),
    ):
        loaded = importlib.import_module(module)
        for name in names or [one for one in vars(loaded) if not one.startswith("_")]:
            value = getattr(loaded, name)
            is_own = module in SUPPORT or getattr(value, "__module__", module) == module
            if is_own and not inspect.ismodule(value):
                found[f"{module}.{name}"] = _described(value)
    return found


@cache
def _manual() -> str:
    """The pages for users. The pages for developers name modules that are not promised."""
    pages = [SOURCES / "README.md", *SOURCES.glob("docs/**/*.md")]
    return "\n".join(page.read_text() for page in pages if page.parent.name != "development")


def documented() -> list[str]:
    """The Python names that the manual gives, in an import or with dots, and that exist."""
    manual = _manual()
    names = set(DOTTED.findall(manual))
    for module, *lists in IMPORT.findall(manual):
        names |= {f"{module}.{name}" for name in re.findall(r"\w+", " ".join(lists))}
    return sorted(filter(exists, names))


def example_plugin() -> dict[str, str]:
    """The files of the manual's plugins: the code blocks that follow a line `NAME`:"""
    page = (SOURCES / "docs/plugins.md").read_text()
    return dict(re.findall(r"`([\w.]+)`:\n\n```\w+\n(.*?)```", page, re.DOTALL))


def exists(name: str) -> bool:
    """Whether a dotted name can be imported."""
    try:
        pkgutil.resolve_name(name)
    except ImportError, AttributeError:
        return False
    return True


def fixtures() -> list[str]:
    """The fixtures that pytest gets from zkd."""
    return sorted(name for name in vars(plugin) if name.startswith("zookeeper"))


def constants() -> set[str]:
    """The constant texts of the sources that may be names of environment variables."""
    return _names(_constant, VARIABLE)


def variables() -> list[str]:
    """The environment variables that the manual names and the sources use."""
    return sorted(constants() & set(VARIABLE.findall(_manual())))


def _described(value: object) -> Any:
    if inspect.isclass(value):
        members = {
            name: parameters(member) if callable(member) else None
            for name, member in inspect.getmembers(value)
            if not name.startswith("_") and not hasattr(BaseException, name)
        }
        made = parameters(value) if "__init__" in vars(value) else None
        return {"made": made, "members": members, "abstract": sorted(_abstract(value))}
    is_function = inspect.isfunction(value) or inspect.isbuiltin(value)  # the latter if compiled
    return parameters(value) if is_function else None


def _abstract(value: type) -> frozenset[str]:
    return getattr(value, "__abstractmethods__", frozenset())


def parameters(function: Callable[..., object]) -> list[str]:
    """`/`, `*`, `**` as in a definition; `=` behind those that have a default."""
    marks = {
        inspect.Parameter.POSITIONAL_ONLY: "{}/",
        inspect.Parameter.KEYWORD_ONLY: "*{}",
        inspect.Parameter.VAR_POSITIONAL: "*",
        inspect.Parameter.VAR_KEYWORD: "**",
    }
    return [
        marks.get(one.kind, "{}").format(one.name)
        + ("" if one.default is inspect.Parameter.empty else "=")
        for one in inspect.signature(function).parameters.values()
    ]


# ---- servers that run


def running() -> Surface:
    """What a server alone and the members of an ensemble answer to operators' programs."""

    def settings() -> dict[str, object]:
        admin, metrics = stable_ports(2)
        return {
            "admin.enableServer": "true",
            "admin.serverAddress": "127.0.0.1",
            "admin.serverPort": admin,
            "role.monitor": "ip:127.0.0.1",
            "metrics.top.public": "true",
            "metricsProvider.className": "prometheus",
            "metricsProvider.httpHost": "127.0.0.1",
            "metricsProvider.httpPort": metrics,
            "extendedTypesEnabled": "true",
        }

    alone = settings()
    with server(alone) as one:
        _scene(one.client())
        admin_port, metrics_port = (
            int(str(alone[key])) for key in ("admin.serverPort", "metricsProvider.httpPort")
        )
        for port, path in ((admin_port, "/livez"), (metrics_port, "/metrics")):
            _got(port, path)  # waits for the process that has metrics, too
        words = {"alone": _words(one.port)}
        found: Surface = {
            "attributes": {"Server": _attributes(one)},
            "fields": _admin(admin_port, words["alone"]["mntr"]),
            "routes": _routes(admin_port),
            "prometheus": _scraped(metrics_port),
            "api": _api(admin_port),
            "printed": _printed(one),
        }
    with ensemble(2, observers=1) as several:
        for member in several.members.values():
            _scene(member.client())
        found["attributes"]["Ensemble"] = _attributes(several)
        leader = several.leader()
        found["attributes"]["Member"] = _attributes(leader)
        for member in several.members.values():
            role = "follower" if member.role == "participant" else "observer"
            words["leader" if member is leader else role] = _words(member.port)
    found["words"] = {word: _by_role({role: words[role][word] for role in words}) for word in WORDS}
    return found


def _attributes(value: object) -> list[str]:
    return [name for name in dir(value) if not name.startswith("_")]


def _by_role(names: Mapping[str, list[str]]) -> Surface:
    """The names under the roles of the servers that have them."""
    found: dict[str, list[str]] = {}
    for name in sorted(set().union(*names.values())):
        roles = " ".join(sorted(role for role in names if name in names[role]))
        found.setdefault(roles, []).append(name)
    return found


def _scene(client: Any) -> None:
    """Something for every list in the answers: a watch, an ephemeral, a closed connection."""
    client.ensure_path("/scene")
    client.create("/scene/mine", b"", ephemeral=True, sequence=True)
    client.get("/scene", watch=lambda event: None)
    client.get_children("/scene", watch=lambda event: None)


def _words(port: int) -> dict[str, list[str]]:
    """The line names of the four-letter commands, from complete answers.

    On a busy machine a process can be too late for an answer, and a leader has lines for its
    learners only after its first sample of their queues.
    """
    end = time.monotonic() + 20
    while True:
        found = _words_now(port)
        mntr = found["mntr"]
        sampled = "zk_learners" not in mntr or "zk_cnt_N_learner_handler_qp_size" in mntr
        complete = "zk_version" in mntr and "zk_missing_processes" not in mntr
        if (sampled and complete) or time.monotonic() > end:
            return found
        time.sleep(0.02)  # between two looks, not instead of one


def _words_now(port: int) -> dict[str, list[str]]:
    found: Surface = {}
    for word in WORDS:
        with socket.create_connection(("127.0.0.1", port), 10) as connection:
            connection.sendall(word.encode())
            lines = b"".join(iter(lambda: connection.recv(65536), b"")).decode().splitlines()
        found[word] = sorted(_stable(re.split("[:=\t]", line)[0] for line in lines if line))
    return found


def _stable(names: Iterable[str]) -> set[str]:
    """Names with N for a member's id, and without those that differ from run to run."""
    return {re.sub(r"(^|_)\d+_", r"\1N_", name) for name in names if not UNSTABLE.search(name)}


def _admin(port: int, mntr: list[str]) -> Surface:
    """The fields in the answer of each GET command and its aliases; `MNTR` stands for all that the
    word mntr says, without `zk_`."""
    found = {}
    for command in COMMANDS:
        if command.post or command.special or command.parameters:
            continue
        for name in command.names:
            fields = _stable(_fields(json.loads(_got(port, f"/commands/{name}"))))
            same = {one.removeprefix("zk_") for one in mntr}
            found[name] = sorted(fields - same | {"MNTR"} if same <= fields else fields)
    for path in ("/livez", "/readyz"):
        found[path] = sorted(set(_fields(json.loads(_got(port, path)))))
    return found


def _api(port: int) -> Surface:
    """The fields in the answers of the console's API."""
    answers = {path: _json(_got(port, f"/api/v1/{path}")) for path in API}
    return {
        path: sorted(set(_fields(answer)))
        for path, answer in answers.items()
        if answer and not answer.get("error")
    }


def _printed(server: Any) -> Surface:
    """The fields that commands print with --json."""
    found = {}
    for line in JSON_COMMANDS:
        words = line.format(hosts=server.hosts, data=server.data_dir).split()
        output = zkd_process(*words, status=None).stdout
        value = _json(output) or list(map(_json, output.splitlines()))
        if fields := set(_fields(value)):
            found[line] = sorted(_stable(fields))
    return found


def _json(text: str) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        return None


def _fields(value: Any, path: str = "") -> Iterator[str]:
    """Paths of fields; `*` stands for names that are data, `[]` for the items of a list."""
    if isinstance(value, dict):
        for name, inner in value.items():
            step = name if FIELD.fullmatch(name) else "*"
            yield f"{path}{step}"
            yield from _fields(inner, f"{path}{step}/")
    elif isinstance(value, list):
        for inner in value:
            yield from _fields(inner, f"{path}[]/")


def _routes(port: int) -> Surface:
    """Methods and paths of the admin server, with the parameters of each."""
    paths = json.loads(_got(port, "/openapi.json"))["paths"]
    return {
        f"{method} {path}": sorted(one["name"] for one in operation.get("parameters", ()))
        for path, methods in paths.items()
        for method, operation in methods.items()
    }


def _scraped(port: int) -> Surface:
    """The names of Prometheus's metrics, under their labels. Quantiles are there only if something
    was measured, but their `_count` always is."""
    labels: dict[str, set[str]] = {}
    for line in _got(port, "/metrics").splitlines():
        if line and not line.startswith("#") and 'quantile="' not in line:
            labels.setdefault(re.split("[{ ]", line)[0], set()).update(LABELS.findall(line))
    found: dict[str, list[str]] = {}
    for name in sorted(one for one in labels if not UNSTABLE.search(one)):
        found.setdefault(" ".join(sorted(labels[name])), []).append(name)
    return found


def _got(port: int, path: str) -> str:
    end = time.monotonic() + 20
    while True:
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=20) as answer:
                return str(answer.read().decode())
        except urllib.error.HTTPError as refused:
            return refused.read().decode()
        except urllib.error.URLError:
            if time.monotonic() > end:
                raise
            time.sleep(0.02)  # between two looks, not instead of one


def still() -> Surface:
    """All that needs no server."""
    return {
        "version": zkd.__version__,
        "commands": commands(),
        "keys": keys(),
        "metrics": metrics(),
        "events": events(),
        "codes": codes(),
        "hooks": hooks(),
        "python": python(),
        "documented": documented(),
        "plugin": example_plugin(),
        "fixtures": fixtures(),
        "variables": variables(),
    }


def shown(surface: Surface) -> Surface:
    """The part of a surface whose names the manual shows, on any page and with any meaning.

    The manual shows some groups as a whole: by a rule for their names, or by pointing to Apache
    ZooKeeper's commands or to `zkd.plugins.api`.
    """
    words = {
        word.rstrip(".")
        for form in (r"\w+", r"[\w.-]+", r"\w[\w.-]*")
        for word in re.findall(form, _manual())
    }

    def is_shown(name: str) -> bool:
        return {word.rstrip(".") for word in re.findall(r"[\w.-]+", name)} <= words

    def lists(group: Surface) -> Surface:
        return {name: list(filter(is_shown, names)) for name, names in group.items()}

    def entries(group: Surface) -> Surface:
        return {name: value for name, value in group.items() if is_shown(name)}

    python = {
        name: one
        for name, one in surface["python"].items()
        if name.startswith("zkd.plugins.api.") or is_shown(name.rpartition(".")[2])
    }
    routes = {name: one for name, one in surface["routes"].items() if is_shown(name.split()[1])}
    return surface | {
        "commands": {
            name: one | {"options": list(filter(is_shown, one["options"]))}
            for name, one in entries(surface["commands"]).items()
        },
        "keys": {kind: lists(entries(group)) for kind, group in surface["keys"].items()},
        "python": python,
        "routes": lists(routes),
        **{name: list(filter(is_shown, surface[name])) for name in ("events", "codes")},
        **{name: lists(surface[name]) for name in ("api", "attributes", "metrics", "printed")},
    }


def text(surface: Surface) -> str:
    """As JSON with a line for each entry of a group."""
    groups = []
    for name, group in sorted(surface.items()):
        if isinstance(group, dict):
            lines = [f"  {json.dumps(k)}: {json.dumps(v)}" for k, v in sorted(group.items())]
            groups.append(f" {json.dumps(name)}: {{\n" + ",\n".join(lines) + "\n }")
        else:
            groups.append(f" {json.dumps(name)}: {json.dumps(group)}")
    return "{\n" + ",\n".join(groups) + "\n}\n"


if __name__ == "__main__":
    sys.stdout.write(text(shown(still() | running())))
