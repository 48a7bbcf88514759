"""The table of admin commands, with their names, queries and required permissions.

Names, aliases and methods are Apache ZooKeeper's (`Commands.java`); an answer is a JSON object with
the command's fields, `command` (its first name) and `error` (null if all is well).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from zkd.base.bus.queries import Order, Part, Query, Reset, SetTraceMask, Statistics
from zkd.config.gate import Need
from zkd.server.admin.web import fields
from zkd.server.admin.web.fields import CommandFailed, CommandInput, Fields

if TYPE_CHECKING:
    from zkd.telemetry.status.answers import Gathered

SET_TRACE_MASK: Final = "set_trace_mask"
NOT_SERVING: Final = "This ZooKeeper instance is not currently serving requests"


class Parameter(NamedTuple):
    """A query parameter of a command. `kind` is a type of JSON Schema."""

    name: str
    required: bool
    kind: str
    about: str


@dataclass(frozen=True, slots=True)
class AdminCommand:
    """An admin command. The first of `names` is its name, and the others are aliases."""

    names: tuple[str, ...]
    about: str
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
    parameters: tuple[Parameter, ...] = ()
    body: tuple[str, dict[str, Any]] | None = None
    """The media type and the schema of the request's body."""
    errors: Mapping[int, str] = field(default_factory=dict)
    streams: bool = False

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
    403: "The ACL of / does not grant the user all permissions, and the user lacks the role.",
}
COMMANDS: Final = (
    AdminCommand(
        ("configuration", "conf", "config"),
        "The settings that affect clients.",
        Need.NUMBERS,
        fields.configuration,
    ),
    AdminCommand(
        ("connection_stat_reset", "crst"),
        "Reset the statistics of all connections.",
        Need.RESET,
        order=Reset("connections"),
    ),
    AdminCommand(
        ("connections", "cons"),
        "Every client connection with its statistics.",
        Need.STATUS,
        fields.connections,
        ("connections",),
    ),
    AdminCommand(
        ("dirs",),
        "The size of the data and of the log, in bytes.",
        Need.NUMBERS,
        fields.dirs,
        ("sizes",),
        harmless=True,
    ),
    AdminCommand(
        ("dump",),
        "The sessions by expiry time, and their ephemeral znodes.",
        Need.STATUS,
        fields.dump,
        ("sessions", "ephemerals"),
    ),
    AdminCommand(
        ("environment", "env", "envi"),
        "Versions, host, user and memory.",
        Need.STATUS,
        fields.environment_of,
        serving=False,
    ),
    AdminCommand(
        ("get_trace_mask", "gtmk"),
        "The trace mask.",
        Need.NUMBERS,
        fields.trace_mask,
        serving=False,
    ),
    AdminCommand(
        ("hash",),
        "Digests of the tree at selected zxids.",
        Need.STATUS,
        fields.hashes,
        ("digests",),
    ),
    AdminCommand(
        ("initial_configuration", "icfg"),
        "The text of the configuration file, without secrets.",
        Need.STATUS,
        fields.initial_configuration,
    ),
    AdminCommand(
        ("is_read_only", "isro"),
        "Whether the server is in read-only mode.",
        Need.NUMBERS,
        fields.is_read_only,
        harmless=True,
    ),
    AdminCommand(
        ("last_snapshot", "lsnp"),
        "The zxid and time of the latest snapshot.",
        Need.NUMBERS,
        fields.last_snapshot,
        harmless=True,
    ),
    AdminCommand(
        ("leader", "lead"),
        "The leader of the ensemble.",
        Need.NUMBERS,
        fields.leader,
        harmless=True,
    ),
    AdminCommand(
        ("monitor", "mntr"),
        "All metrics.",
        Need.NUMBERS,
        fields.monitor_of,
        ("metrics",),
        serving=False,
        harmless=True,
    ),
    AdminCommand(
        ("observer_connection_stat_reset", "orst"),
        "Reset the statistics of observer connections.",
        Need.RESET,
        order=Reset("observers"),
    ),
    AdminCommand(
        ("observers", "obsr"),
        "The observers that are connected to this server.",
        Need.NUMBERS,
        fields.observers,
        ("ensemble",),
    ),
    AdminCommand(
        ("restore", "rest"),
        "Replace the tree with a snapshot. A standalone server restarts; an ensemble is restored "
        "as a whole while it keeps serving. Requires all permissions on /, or role.admin.",
        Need.ALL,
        special=True,
        post=True,
        parameters=(
            Parameter(
                "other_ensemble", False, "boolean", "true: accept a snapshot of another ensemble."
            ),
            Parameter(
                "delete_ephemerals",
                False,
                "boolean",
                "true: delete ephemeral znodes that block the restore.",
            ),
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
        ("ruok",), "Succeeds while the server is serving clients.", Need.NUMBERS, harmless=True
    ),
    AdminCommand(
        ("server_stats", "srvr"),
        "Version, role, latencies, request counts and znode count.",
        Need.NUMBERS,
        fields.server_stats,
        ("metrics", "sizes"),
        harmless=True,
    ),
    AdminCommand(
        (SET_TRACE_MASK, "stmk"),
        "Set the trace mask.",
        Need.RESET,
        fields.trace_mask,
        serving=False,
        parameters=(Parameter("traceMask", True, "integer", "The mask, a signed number."),),
    ),
    AdminCommand(
        ("shed_connections", "shed"),
        "Close about this percentage of the client connections. Requires all permissions on /, or "
        "role.admin.",
        Need.ALL,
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
        "Take a snapshot in Apache ZooKeeper's format and return it. Requires all permissions on "
        "/, or role.backup.",
        Need.SNAPSHOT,
        special=True,
        parameters=(
            Parameter(
                "streaming", False, "boolean", "false: take the snapshot but do not return it."
            ),
        ),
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
        "Reset the server's statistics.",
        Need.RESET,
        order=Reset("server"),
    ),
    AdminCommand(
        ("stats", "stat"),
        "server_stats, and a line for each connection.",
        Need.STATUS,
        fields.stats,
        ("metrics", "sizes", "connections"),
    ),
    AdminCommand(
        ("system_properties", "sysp"),
        "The configuration keys that are set, without secrets.",
        Need.STATUS,
        fields.system_properties,
        serving=False,
    ),
    AdminCommand(
        ("voting_view",),
        "The voters and their addresses.",
        Need.NUMBERS,
        fields.voting_view,
        ("ensemble",),
    ),
    AdminCommand(
        ("watch_summary", "wchs"),
        "The number of watches.",
        Need.NUMBERS,
        fields.watch_summary,
        harmless=True,
    ),
    AdminCommand(
        ("watches", "wchc"),
        "The watched paths of each session.",
        Need.STATUS,
        fields.watches,
        ("watches",),
    ),
    AdminCommand(
        ("watches_by_path", "wchp"),
        "The sessions that watch each path.",
        Need.STATUS,
        fields.watches_by_path,
        ("watches",),
    ),
    AdminCommand(
        ("zabstate",),
        "The state of this server in the Zab protocol.",
        Need.NUMBERS,
        fields.zabstate,
        ("ensemble",),
        serving=False,
        harmless=True,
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
