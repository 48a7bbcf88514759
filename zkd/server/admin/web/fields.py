"""The fields of each command's JSON, as Apache ZooKeeper 3.9 names them. Pure.

Each function takes a `CommandInput` and gives the fields in Apache's order, without `command` and
`error`, which every answer has. Session ids are signed, as Java's long. The first line of a
function's docstring describes its command in /openapi.json and in the manual.
(`server/admin/Commands.java`, `ServerCnxn.getConnectionInfo`, `ServerStats.java`)
"""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from zkd.base.jute.codec import wrap_long
from zkd.base.jute.txn import DIGEST_VERSION
from zkd.base.system import textfiles
from zkd.base.units import hexadecimal
from zkd.config import Config
from zkd.config.derived import own_line
from zkd.config.logins import tenants_are_public
from zkd.config.redaction import shown, shown_file
from zkd.config.servers import Membership, ServerLine, parse_membership
from zkd.telemetry.metrics.registry import merge
from zkd.telemetry.metrics.render import monitor, without_names
from zkd.telemetry.status.answers import ConnectionStats, Gathered, Peer
from zkd.telemetry.status.environment import environment, full_version, or_unknown
from zkd.telemetry.status.four_letter_words import by_path, latencies, monitor_head
from zkd.telemetry.status.four_letter_words import socket_address as address
from zkd.zab.zxid import counter_of, epoch_of

Fields = dict[str, Any]

NO_SIZES: Final = (-1, -1, -1)
LONG: Final = 1 << 63
HEX: Final = re.compile("[0-9a-f]*")


def everything(paths: list[str], readable: bool) -> set[str]:
    """Return all paths. This is `CommandInput.visible` for the superuser."""
    return set(paths)


@dataclass(frozen=True, slots=True)
class CommandInput:
    """What an answer is made of. `arguments`: of the request's query, the first of each name.
    `own_metrics`: this process's dump, None if the command shows no metrics. `shows_names`: whether
    metrics may have the names of znodes and tenants. `visible`: selects the paths that the caller
    could find by listing; with its flag, only if the caller may also read them."""

    gathered: Gathered
    config: Config
    arguments: Mapping[str, str] = field(default_factory=dict)
    own_metrics: dict[str, Any] | None = None
    shows_names: bool = True
    visible: Callable[[list[str], bool], set[str]] = everything

    @property
    def peer(self) -> Peer:
        """The peer's answer; only for commands that need a serving server."""
        assert self.gathered.peer is not None
        return self.gathered.peer


class CommandFailed(Exception):
    """The command's answer is an error; its text stands in `error`."""


def configuration(seen: CommandInput) -> Fields:
    """The settings that affect clients."""
    config = seen.config
    return {
        "client_port": config.listen_port,
        "data_dir": str(config.data_dir),
        "data_log_dir": str(config.data_log_dir),
        "tick_time": config.tick_time,
        "max_client_cnxns": config.max_client_cnxns,
        "min_session_timeout": config.min_session_timeout,
        "max_session_timeout": config.max_session_timeout,
        "server_id": seen.peer["server_id"],
        "client_port_listen_backlog": config.client_port_listen_backlog,
    }


def _connection(c: ConnectionStats, *, brief: bool) -> Fields:
    fields = {
        "remote_socket_address": address(c["address"], c["port"]),
        "interest_ops": c["interest"],
        "outstanding_requests": c["queued"],
        "packets_received": c["recved"],
        "packets_sent": c["sent"],
    }
    if not brief:
        fields |= {
            "session_id": c["sid"],
            "last_operation": c["lop"],
            "established": c["established_ms"],
            "session_timeout": c["timeout_ms"],
            "last_cxid": c["lcxid"],
            "last_zxid": c["lzxid"],
            "last_response_time": c["lresp_ms"],
            "last_latency": c["llat"],
            "min_latency": c["minlat"],
            "avg_latency": c["avglat"],
            "max_latency": c["maxlat"],
        }
    return fields


def connections(seen: CommandInput, *, brief: bool = False) -> Fields:
    """Every client connection with its statistics."""
    fields: Fields = {"connections": [], "secure_connections": []}
    for connection in seen.gathered.connections:
        kind = "secure_connections" if connection.get("secure") else "connections"
        fields[kind].append(_connection(connection, brief=brief))
    return fields


def dirs(seen: CommandInput) -> Fields:
    """The size of the data and of the log, in bytes."""
    data_size, log_size = seen.gathered.sizes
    return {"datadir_size": data_size, "logdir_size": log_size}


def dump(seen: CommandInput) -> Fields:
    """The sessions by expiry time, and their ephemeral znodes."""
    expiries: dict[str, list[int]] = {}
    for session in seen.peer.get("sessions", []):
        expiries.setdefault(str(session["expires_ms"]), []).append(session["sid"])
    ephemerals = _visible(seen, seen.peer.get("ephemerals", {}).items(), readable=True)
    return {
        "expiry_time_to_session_ids": dict(sorted(expiries.items())),
        "session_id_to_ephemeral_paths": {str(sid): paths for sid, paths in ephemerals},
    }


def _visible(
    seen: CommandInput, of_sessions: Iterable[tuple[int, list[str]]], *, readable: bool = False
) -> list[tuple[int, list[str]]]:
    """Sessions with their paths, without the paths that ACLs hide from the caller."""
    rows = list(of_sessions)
    shown = seen.visible([path for _, paths in rows for path in paths], readable)
    return [(sid, [path for path in paths if path in shown]) for sid, paths in rows]


def environment_of(seen: CommandInput) -> Fields:
    """Versions, host, user and memory."""
    return dict(environment(wait_s=1))


def hashes(seen: CommandInput) -> Fields:
    """Digests of the tree at selected zxids."""
    return {
        "digests": [
            {"zxid": zxid, "digest": wrap_long(digest), "digest_version": DIGEST_VERSION}
            for zxid, digest in seen.peer.get("digests", [])
        ]
    }


def trace_mask(seen: CommandInput) -> Fields:
    """The trace mask."""
    return {"tracemask": seen.gathered.trace_mask}


def asked_mask(arguments: Mapping[str, str]) -> int:
    """The mask of set_trace_mask. Raises Refused."""
    text = arguments.get("traceMask")
    what = "setTraceMask requires long traceMask argument"
    if text is None:
        raise CommandFailed(what)
    with suppress(ValueError):
        if -LONG <= (mask := int(text)) < LONG:
            return mask
    raise CommandFailed(f"{what}, got {text}")


def initial_configuration(seen: CommandInput) -> Fields:
    """The text of the configuration file, without secrets."""
    source = seen.config.source
    try:
        text = textfiles.decode(source.read_bytes()) if source is not None else None
    except OSError as error:
        raise CommandFailed(f"{source} cannot be read: {error.strerror}") from None
    return {"initial_configuration": text and shown_file(text)}


def is_read_only(seen: CommandInput) -> Fields:
    """Whether the server is in read-only mode."""
    return {"read_only": seen.peer["read_only"]}


def last_snapshot(seen: CommandInput) -> Fields:
    """The zxid and time of the latest snapshot.

    Without a snapshot file, the tree on disk counts, because it is a complete snapshot
    at every moment. `timestamp` is Unix time in seconds.
    """
    snapshots = [
        (int(path.name.split(".")[1], 16), int(path.stat().st_mtime))
        for path in (seen.config.data_dir / "snapshots").glob("snapshot.[0-9a-f]*")
        if not path.name.endswith((".tmp", ".part")) and HEX.fullmatch(path.name.split(".")[1])
    ]
    if snapshots:
        zxid, taken_s = max(snapshots)
        return {"zxid": f"{zxid:x}", "timestamp": taken_s}
    trees = [path.stat().st_mtime for path in seen.config.data_dir.glob("tree-*.db*")]
    zxid = (seen.gathered.storage or {}).get("tree_zxid", -1)
    return {"zxid": f"{zxid & (2 * LONG - 1):x}", "timestamp": int(max(trees, default=-1))}


def monitor_of(seen: CommandInput) -> Fields:
    """All metrics."""
    merged = merge([seen.own_metrics or {}, *seen.gathered.dumps()])
    if not seen.shows_names:
        merged = without_names(merged, keep_tenants=tenants_are_public(seen.config))
    return {**monitor_head(seen.gathered), **monitor(merged)}


def nothing(seen: CommandInput) -> Fields:
    """Return no fields, for ruok and for commands that only act."""
    return {}


def server_stats(seen: CommandInput) -> Fields:
    """Version, role, latencies, request counts and znode count."""
    peer, frontends = seen.peer, seen.gathered.answered
    metrics = merge(seen.gathered.dumps())
    sizes = _sizes(metrics.get("client_response_size", NO_SIZES))
    least, mean, greatest = latencies(frontends)
    data_size, log_size = seen.gathered.sizes
    storage = seen.gathered.storage or {}
    fields: Fields = {
        "version": full_version(),
        "read_only": peer["read_only"],
        "server_stats": {
            "packets_sent": sum(f["packets_sent"] for f in frontends),
            "packets_received": sum(f["packets_received"] for f in frontends),
            "fsync_threshold_exceed_count": storage.get("slow_commits", 0),
            "client_response_stats": sizes,
            "data_dir_size": data_size,
            "log_dir_size": log_size,
            "provider_null": False,
            "last_processed_zxid": peer["zxid"],
            "outstanding_requests": sum(f["outstanding"] for f in frontends),
            "server_state": peer["mode"],
            "avg_latency": mean,
            "max_latency": greatest,
            "min_latency": least,
            "num_alive_client_connections": sum(f["connection_count"] for f in frontends),
            "auth_failed_count": metrics.get("auth_failed_count", 0),
            "non_mtlsremote_conn_count": metrics.get("non_mtls_remote_conn_count", 0),
            "non_mtlslocal_conn_count": metrics.get("non_mtls_local_conn_count", 0),
            "uptime": peer["uptime_ms"],
        },
        "client_response": sizes,
    }
    if peer["mode"] == "leader":
        fields["proposal_stats"] = _sizes(peer.get("proposal_sizes", NO_SIZES))
    return fields | {"node_count": peer["node_count"]}


def _sizes(value: tuple[int, int, int]) -> Fields:
    last, least, greatest = value
    return {"last_buffer_size": last, "min_buffer_size": least, "max_buffer_size": greatest}


def stats(seen: CommandInput) -> Fields:
    """server_stats, and a line for each connection."""
    return server_stats(seen) | connections(seen, brief=True)


def system_properties(seen: CommandInput) -> Fields:
    """The configuration keys that are set, without secrets."""
    # The names are those of Apache ZooKeeper's -Dzookeeper.* properties.
    system = os.uname()
    properties = {f"zookeeper.{name}": shown(name, text) for name, text in seen.config.raw.items()}
    properties |= {
        "java.io.tmpdir": or_unknown(tempfile.gettempdir),
        "os.arch": system.machine,
        "os.name": system.sysname,
        "os.version": system.release,
        "user.dir": or_unknown(os.getcwd),
    }
    return dict(sorted(properties.items()))


def watches(seen: CommandInput) -> Fields:
    """The watched paths of each session."""
    listed = {str(sid): paths for sid, paths in _visible(seen, seen.gathered.watches())}
    return {"session_id_to_watched_paths": listed}


def watches_by_path(seen: CommandInput) -> Fields:
    """The sessions that watch each path."""
    return {"path_to_session_ids": by_path(_visible(seen, seen.gathered.watches()))}


def watch_summary(seen: CommandInput) -> Fields:
    """The number of watches."""
    # A path that is watched on two front-ends counts twice: the lists would cost too much.
    frontends = seen.gathered.answered
    return {
        "num_connections": sum(f["watch_connections"] for f in frontends),
        "num_paths": sum(f["watch_paths"] for f in frontends),
        "num_total_watches": sum(f["watch_count"] for f in frontends),
    }


# -- the commands about an ensemble ----------------------------------------------------------------
# A standalone server answers them, too: with an error, or with nothing in them, as Apache's does.
# (`Commands.java`: LeaderCommand, SyncedObserverConsCommand, VotingViewCommand, ZabStateCommand)

EVERYWHERE: Final = {False: "0.0.0.0", True: "::"}
PHASES: Final = ("discovery", "synchronization", "broadcast")


def _membership(seen: CommandInput) -> Membership:
    """Return the membership that the peer reports, or else the configured membership."""
    peer = seen.gathered.peer
    text = peer.get("membership") if peer is not None else None
    return parse_membership(text) if text is not None else seen.config.membership


def leader(seen: CommandInput) -> Fields:
    """The leader of the ensemble."""
    if not seen.config.distributed:
        raise CommandFailed("server is not initialized")
    peer = seen.peer
    return {
        "is_leader": peer["mode"] == "leader",
        "leader_id": peer.get("leader_id", -1),
        "leader_ip": peer.get("leader_address", ""),
    }


def observers(seen: CommandInput) -> Fields:
    """The observers that are connected to this server."""
    connected = seen.peer.get("observers", [])
    return {"synced_observers": len(connected), "observers": connected}


def _client(seen: CommandInput, line: ServerLine) -> str:
    """Return the client address of a server. If its line has none, only that server itself knows
    the address."""
    if line.client is not None:
        return address(line.client.host, line.client.port)
    if line.id == seen.config.my_id and seen.config.listen_port != -1:
        return address(seen.config.listen_address or EVERYWHERE[False], seen.config.listen_port)
    return ""


def voting_view(seen: CommandInput) -> Fields:
    """The voters and their addresses."""
    voters = _membership(seen).voters() if seen.config.distributed else ()
    return {
        "current_config": {
            str(line.id): {
                "server_addresses": [address(a.host, a.quorum_port) for a in line.addresses],
                "election_addresses": [address(a.host, a.election_port) for a in line.addresses],
                "client_address": _client(seen, line),
                "learner_type": line.role,
            }
            for line in voters
        }
    }


def _addresses(pairs: Sequence[tuple[str, int]]) -> Fields:
    """Return the JSON of Java's MultipleAddresses. zkd does not test reachability: the first
    address counts as reachable."""
    every = [address(host, port) for host, port in pairs]
    return {
        "empty": not pairs,
        "all_addresses": every,
        "wildcard_addresses": [address(EVERYWHERE[":" in host], port) for host, port in pairs],
        "all_ports": [port for _, port in pairs],
        "all_host_strings": [host for host, _ in pairs],
        "reachable_address": every[0] if every else None,
        "all_reachable_addresses": every,
        "all_reachable_addresses_or_all": every,
        "reachable_or_one": every[0] if every else None,
        "one": every[0] if every else None,
    }


def zabstate(seen: CommandInput) -> Fields:
    """The state of this server in the Zab protocol."""
    peer, config = seen.gathered.peer, seen.config
    if not config.distributed or peer is None or config.my_id is None:
        return {"voting": False, "zabstate": ""}
    line = _membership(seen).servers.get(config.my_id) or own_line(config)
    words = peer.get("state", "").split(" - ")
    return {
        "myid": config.my_id,
        "is_leader": peer["mode"] == "leader",
        "quorum_address": _addresses([(a.host, a.quorum_port) for a in line.addresses]),
        "election_address": _addresses([(a.host, a.election_port) for a in line.addresses]),
        "client_address": _client(seen, line),
        "voting": line in _membership(seen).voters(),
        "last_zxid": hexadecimal(peer["zxid"]),
        "zab_epoch": epoch_of(peer["zxid"]),
        "zab_counter": counter_of(peer["zxid"]),
        "zabstate": next((word for word in words if word in PHASES), "election"),
    }
