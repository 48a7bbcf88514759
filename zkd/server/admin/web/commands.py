"""The table of admin commands, with their names, queries and required permissions.

Names, aliases and methods are Apache ZooKeeper's (`Commands.java`); an answer is a JSON object with
the command's fields, `command` (its first name) and `error` (null if all is well).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from zkd.base.bus.queries import Order, Part, Query, Reset, SetTraceMask, Statistics
from zkd.server.admin.gate import Need
from zkd.server.admin.web import fields
from zkd.server.admin.web.fields import CommandFailed, CommandInput, Fields
from zkd.telemetry.status.answers import Gathered

SET_TRACE_MASK: Final = "set_trace_mask"
NOT_SERVING: Final = "This ZooKeeper instance is not currently serving requests"


class Parameter(NamedTuple):
    """A query parameter of a command. `kind` is a type of JSON Schema."""

    name: str
    about: str
    kind: str = "boolean"
    required: bool = False


@dataclass(frozen=True, slots=True)
class AdminCommand:
    """An admin command. The first of `names` is its name, and the others are aliases."""

    names: tuple[str, ...]
    need: Need
    make: Callable[[CommandInput], Fields] = fields.nothing
    parts: tuple[Part, ...] = ()
    """The statistics that the processes are asked for."""
    serving: bool = True
    """Whether the command fails while this server serves no clients."""
    order: Order | None = None
    """The order that the processes get in place of a request for statistics."""
    special: bool = False
    """Whether the command has a handler of its own in actions.py."""
    harmless: bool = False
    """Whether the answer has only states and numbers, and is given for any Host header."""
    post: bool = False
    # The remaining fields are only for /openapi.json.
    summary: str = ""
    parameters: tuple[Parameter, ...] = ()
    body: tuple[str, dict[str, Any]] | None = None
    """The media type and the schema of the request's body."""
    errors: Mapping[int, str] = field(default_factory=dict)
    streams: bool = False

    @property
    def about(self) -> str:
        """The description: `summary`, or else the first line of the docstring of `make`."""
        return self.summary or (self.make.__doc__ or "").partition("\n")[0]

    @property
    def changes(self) -> bool:
        """Whether the command changes the server."""
        return self.special or self.order is not None or self.names[0] == SET_TRACE_MASK

    def query(self, arguments: Mapping[str, str]) -> Query:
        """Return the query that this command sends to the processes. Raises Refused."""
        if self.names[0] == SET_TRACE_MASK:
            return SetTraceMask(fields.asked_mask(arguments))
        return self.order or Statistics(self.parts)


DENIED: Final = {
    401: "The Authorization header is missing or does not identify a user.",
    403: "The user lacks both the role and the permissions on every znode.",
}
COMMANDS: Final = (
    AdminCommand(("configuration", "conf", "config"), Need.NUMBERS, fields.configuration),
    AdminCommand(
        ("connection_stat_reset", "crst"),
        Need.RESET,
        summary="Reset the statistics of all connections.",
        order=Reset("connections"),
    ),
    AdminCommand(("connections", "cons"), Need.CLIENTS, fields.connections, ("connections",)),
    AdminCommand(("dirs",), Need.NUMBERS, fields.dirs, ("sizes",), harmless=True),
    AdminCommand(("dump",), Need.CLIENTS, fields.dump, ("sessions", "ephemerals")),
    AdminCommand(("environment", "env", "envi"), Need.STATUS, fields.environment_of, serving=False),
    AdminCommand(("get_trace_mask", "gtmk"), Need.NUMBERS, fields.trace_mask, serving=False),
    AdminCommand(("hash",), Need.STATUS, fields.hashes, ("digests",)),
    AdminCommand(("initial_configuration", "icfg"), Need.CLIENTS, fields.initial_configuration),
    AdminCommand(("is_read_only", "isro"), Need.NUMBERS, fields.is_read_only, harmless=True),
    AdminCommand(("last_snapshot", "lsnp"), Need.NUMBERS, fields.last_snapshot, harmless=True),
    AdminCommand(("leader", "lead"), Need.NUMBERS, fields.leader, harmless=True),
    AdminCommand(
        ("monitor", "mntr"),
        Need.NUMBERS,
        fields.monitor_of,
        ("metrics",),
        serving=False,  # the metrics are needed most while no client is served
        harmless=True,
    ),
    AdminCommand(
        ("observer_connection_stat_reset", "orst"),
        Need.RESET,
        summary="Reset the statistics of observer connections.",
        order=Reset("observers"),
    ),
    AdminCommand(("observers", "obsr"), Need.NUMBERS, fields.observers, ("ensemble",)),
    AdminCommand(
        ("restore", "rest"),
        Need.ALL,
        summary="Replace the tree with a snapshot. A standalone server restarts; an ensemble is "
        "restored as a whole while it keeps serving. Requires role.admin, or all permissions on "
        "every znode.",
        special=True,
        post=True,
        parameters=(
            Parameter("other_ensemble", "true: accept a snapshot of another ensemble."),
            Parameter("delete_ephemerals", "true: delete ephemeral znodes that block the restore."),
        ),
        body=("application/octet-stream", {"type": "string", "format": "binary"}),
        errors=DENIED
        | {
            400: "The request has no body.",
            429: "Too soon after the previous restore (admin.rateLimiterIntervalInMS).",
            500: "The snapshot is damaged or the restore failed. `error` contains the reason.",
            503: "admin.restore.enabled is false.",
        },
    ),
    AdminCommand(
        ("ruok",),
        Need.NUMBERS,
        summary="Succeeds while the server is serving clients.",
        harmless=True,
    ),
    AdminCommand(
        ("server_stats", "srvr"),
        Need.NUMBERS,
        fields.server_stats,
        ("metrics", "sizes"),
        harmless=True,
    ),
    AdminCommand(
        (SET_TRACE_MASK, "stmk"),
        Need.RESET,
        fields.trace_mask,
        summary="Set the trace mask.",
        serving=False,
        parameters=(
            Parameter("traceMask", "The mask, a signed number.", "integer", required=True),
        ),
    ),
    AdminCommand(
        ("shed_connections", "shed"),
        Need.ALL,
        summary="Close about this percentage of the client connections. Requires role.admin, or "
        "all permissions on every znode.",
        special=True,
        post=True,
        body=(
            "application/json",
            {
                "type": "object",
                "properties": {"percentage": {"type": "integer", "minimum": 0, "maximum": 100}},
                "required": ["percentage"],
            },
        ),
        errors=DENIED | {400: "The request has no body, or the body has no percentage."},
    ),
    AdminCommand(
        ("snapshot", "snap"),
        Need.SNAPSHOT,
        summary="Take a snapshot in Apache ZooKeeper's format and return it. Requires role.backup, "
        "or all permissions on / and the right to read every znode.",
        special=True,
        parameters=(Parameter("streaming", "false: take the snapshot but do not return it."),),
        errors=DENIED
        | {
            429: "Too soon after the previous snapshot (a thousandth of "
            "admin.rateLimiterIntervalInMS).",
            500: "The snapshot failed.",
            503: "admin.snapshot.enabled is false.",
        },
        streams=True,
    ),
    AdminCommand(
        ("stat_reset", "srst"),
        Need.RESET,
        summary="Reset the server's statistics.",
        order=Reset("server"),
    ),
    AdminCommand(("stats", "stat"), Need.STATUS, fields.stats, ("metrics", "sizes", "connections")),
    AdminCommand(
        ("system_properties", "sysp"), Need.CLIENTS, fields.system_properties, serving=False
    ),
    AdminCommand(("voting_view",), Need.NUMBERS, fields.voting_view, ("ensemble",)),
    AdminCommand(("watch_summary", "wchs"), Need.NUMBERS, fields.watch_summary, harmless=True),
    AdminCommand(("watches", "wchc"), Need.CLIENTS, fields.watches, ("watches",)),
    AdminCommand(("watches_by_path", "wchp"), Need.CLIENTS, fields.watches_by_path, ("watches",)),
    AdminCommand(
        ("zabstate",), Need.NUMBERS, fields.zabstate, ("ensemble",), serving=False, harmless=True
    ),
)
BY_NAME: Final = {name: command for command in COMMANDS for name in command.names}


def answer(name: str, made: Fields | None = None, error: str | None = None) -> Fields:
    """Return the JSON object of a command with the fields `made`."""
    return {**(made or {}), "command": name, "error": error}


def run(command: AdminCommand, seen: CommandInput) -> Fields:
    """Return the JSON object of a command, made from the answers of the processes."""
    name, gathered = command.names[0], seen.gathered
    if command.serving and not is_serving(gathered):
        return answer(name, error=NOT_SERVING)
    try:
        made = command.make(seen)
    except CommandFailed as refused:
        return answer(name, error=str(refused))
    if gathered.missing:
        made["missing_processes"] = gathered.missing
    return answer(name, made)


def is_serving(gathered: Gathered) -> bool:
    """Whether clients are served."""
    return gathered.peer is not None and gathered.peer["serving"]
