"""Four-letter commands: a server's responses to `srvr`, `mntr` and the others.

Pure: a front-end that is asked gathers one dict of statistics from each process over the bus, with
a time limit, and `render` makes the answer of them: one server, however many processes. A process
that did not answer in time is named in a last line, so nobody takes a part for the whole; the words
whose answer is one token (`ruok`, `isro`, `gtmk`, `stmk`) have no such line.

The texts are those of Apache ZooKeeper 3.9 (`server/command/*.java`, `ServerStats`, `ServerCnxn
.dumpConnectionInfo`, `ExpiryQueue.dump`, `WatchManager`); scripts parse them, so they change only
with theirs. Words that Apache ZooKeeper lacks are zkd's own.

Clients choose paths, and with them parts of the names of metrics. So only `_text` writes line feeds
and tabs, and it escapes every unprintable character in what it is given.

A session id travels as a signed 64-bit int and is shown as Java shows it: unsigned hexadecimal.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Final

from zkd.base.addresses import java_form
from zkd.base.errors import Reason
from zkd.base.escape import visible
from zkd.base.jute.codec import wrap_long
from zkd.base.units import hexadecimal, java_date
from zkd.config.logins import tenants_are_public
from zkd.config.servers import OBSERVER
from zkd.telemetry.metrics.registry import merge
from zkd.telemetry.metrics.render import average, flatten, java_number, without_names
from zkd.telemetry.status.answers import (
    DEFAULT_TRACE_MASK,
    ConnectionStats,
    FrontEnd,
    Gathered,
    Peer,
    SessionExpiry,
)
from zkd.telemetry.status.environment import environment, full_version
from zkd.telemetry.status.reasons import (
    KEPT,
    MISSING,
    PEER_SILENT,
    REASON,
    WRITES_WAIT,
    as_lines,
)

if TYPE_CHECKING:
    from zkd.base.bus.queries import Part
    from zkd.config import Config

__all__ = ["WORDS", "Gathered", "parts", "refusal", "render"]

Line = str | tuple[str, str]
"""One line of an answer; a pair is written with a tab between its parts."""

NOT_SERVING = "This ZooKeeper instance is not currently serving requests"

HOLDS: Final = "Last transaction: "
REGION: Final = "Region: "
DATA_AGE: Final = "Data age: "
"""How the lines begin that only zkd has; `zkd status` reads them."""

CONNECTION_BUCKET_MS = 10_000
"""Width of the buckets of idle connections (`zookeeper.nio.sessionlessCnxnTimeout`)."""


# -- which words there are, and who may send them ------------------------------------------------

_PARTS: Mapping[str, frozenset[Part]] = {
    "conf": frozenset({"sizes", "ensemble"}),
    "cons": frozenset({"connections"}),
    "dirs": frozenset({"sizes"}),
    "dump": frozenset({"sessions", "ephemerals", "expiries"}),
    "hash": frozenset({"digests"}),
    "info": frozenset({"metrics", "sizes"}),
    "mntr": frozenset({"metrics"}),
    "stat": frozenset({"traffic"}),
    "wchc": frozenset({"watches"}),
    "wchp": frozenset({"watches"}),
}
WITHOUT_GATHERING = frozenset({"ruok", "envi"})
"""Answered at once by the front-end that is asked, whatever the other processes do."""


def parts(word: str) -> frozenset[Part]:
    """The optional parts of the statistics that this word shows.

    Of sizes (storage), connections, traffic, expiries, watches (front-ends), metrics (all),
    sessions, ephemerals, digests, ensemble (peer). Gather no more: they cost as much as they are
    long.
    """
    return _PARTS.get(word, frozenset())


def refusal(word: str, why: str = "") -> bytes:
    """The answer to a word that is known and not allowed. Tools recognize its first sentence."""
    return f"{word} is not executed because it is not in the whitelist.{why}\n".encode()


# -- the answers ---------------------------------------------------------------------------------


def render(
    word: str,
    gathered: Gathered,
    config: Config,
    *,
    trace_mask: int = DEFAULT_TRACE_MASK,
    lines_max: int | None = None,
    stranger: bool = False,
) -> bytes:
    """The whole answer to a known and allowed word.

    `trace_mask`: for stmk, the mask that came with it (signed), which is set already; crst and
    srst likewise only say what was done. `lines_max` cuts the words whose length grows with the
    number of clients (cons, dump, wchc, wchp) and says how many lines were left out. `stranger`:
    mntr leaves out the metrics with names that are not public, unless `metrics.top.public` is set.
    """
    if word == "ruok":
        return b"imok"
    if word == "stmk":
        return str(trace_mask).encode()
    if word == "gtmk":
        return str(gathered.trace_mask).encode()
    if word == "envi":
        return _text(["Environment:", *(f"{key}={value}" for key, value in environment())])
    peer = gathered.peer
    if word == "isro":
        if peer is None or not peer["serving"] or gathered.is_refusing:
            return b"null"
        return b"ro" if peer["read_only"] else b"rw"
    if peer is None or not peer["serving"] or (gathered.is_refusing and word in ("srvr", "stat")):
        reason = [*_reason_lines(gathered), *_holds(peer)] if word in ("srvr", "stat") else []
        return _text([NOT_SERVING, *reason, *_missing(word, gathered)])
    if word == "mntr":
        return _text(_mntr(gathered, config, stranger=stranger))
    lines = list(_RENDERERS[word](gathered, peer, config))
    if lines_max is not None and word in _UNBOUNDED and len(lines) > lines_max:
        lines[lines_max:] = [f"... {len(lines) - lines_max} more lines"]
    return _text([*lines, *_missing(word, gathered)])


def _text(lines: Iterable[Line]) -> bytes:
    shown = [
        visible(line) if isinstance(line, str) else f"{visible(line[0])}\t{visible(line[1])}"
        for line in lines
    ]
    return "\n".join([*shown, ""]).encode()


def _path(path: str) -> str:
    """A watched path, in quotes if it has no leading slash and could be taken for another line."""
    return path if path.startswith("/") else f'"{path}"'


def _missing(word: str, gathered: Gathered) -> list[str]:
    """Return the lines that name silent processes."""
    labeled = [f"{MISSING}{name}" for name in gathered.missing if word in ("srvr", "stat")]
    return labeled + [f"{name} did not answer in time" for name in gathered.missing]


def _reason_lines(gathered: Gathered) -> list[str]:
    """Return the lines that say why the server does not serve, and who still reads old data."""
    is_silent = gathered.peer is None and not gathered.blocker.text
    code, text = reason = PEER_SILENT if is_silent else gathered.blocker
    if not text or not gathered.kept:
        return as_lines(REASON, reason)
    noted = Reason(code, f"{text}; {gathered.old_reads}")
    return [*as_lines(REASON, noted), f"{KEPT}{gathered.kept}"]


def _holds(peer: Peer | None) -> list[str]:
    """What a member has on disk that waits for a leader: who has most is needed after a loss."""
    if peer is None or "logged" not in peer:
        return []
    epoch, zxid = peer["logged"]
    lines = [f"{HOLDS}{hexadecimal(zxid)} in epoch {epoch}"]
    if "data_age_seconds" in peer:
        lines.append(f"{DATA_AGE}{peer['data_age_seconds']:.1f} s")
    if "region" in peer:
        lines.append(f"{REGION}{peer['region']}")
    return lines


def _writes(gathered: Gathered) -> list[str]:
    """Return the last lines of `srvr` and `stat` while writes wait."""
    return as_lines(WRITES_WAIT, gathered.blocker)


def _server(gathered: Gathered, peer: Peer, config: Config) -> Iterable[str]:
    lines = [*_version_lines(peer), *_statistics(gathered, peer), *_writes(gathered)]
    return lines + [line for complaint in gathered.complaints for line in complaint.lines()]


def _stat(gathered: Gathered, peer: Peer, config: Config) -> Iterable[str]:
    clients = [_connection_line(c, brief=True) for c in gathered.connections]
    statistics = [*_statistics(gathered, peer), *_writes(gathered)]
    return [*_version_lines(peer), "Clients:", *clients, "", *statistics]


def _version_lines(peer: Peer) -> list[str]:
    lines = [f"Zookeeper version: {full_version()}"]
    if peer["read_only"]:
        lines.append("READ-ONLY mode; serving only read-only clients")
    return lines


def _statistics(gathered: Gathered, peer: Peer) -> Iterable[str]:
    frontends = gathered.answered
    yield f"Latency min/avg/max: {'/'.join(map(java_number, latencies(frontends)))}"
    yield f"Received: {sum(f['packets_received'] for f in frontends)}"
    yield f"Sent: {sum(f['packets_sent'] for f in frontends)}"
    yield f"Connections: {sum(f['connection_count'] for f in frontends)}"
    yield f"Outstanding: {sum(f['outstanding'] for f in frontends)}"
    yield f"Zxid: {hexadecimal(peer['zxid'])}"
    yield f"Mode: {peer['mode']}"
    yield f"Node count: {peer['node_count']}"
    if peer["mode"] == "leader":
        last, least, greatest = peer.get("proposal_sizes", (-1, -1, -1))
        yield f"Proposal sizes last/min/max: {last}/{least}/{greatest}"


def latencies(frontends: list[FrontEnd]) -> tuple[int, float, int]:
    """Least, average and greatest latency of all requests of all front-ends, in milliseconds."""
    busy = [f for f in frontends if f["latency_count"] > 0]
    total = sum(f["latency_total"] for f in busy)
    count = sum(f["latency_count"] for f in busy)
    return (
        min((f["latency_min"] for f in busy), default=0),
        average(total, count),
        max((f["latency_max"] for f in busy), default=0),
    )


def _cons(gathered: Gathered, peer: Peer, config: Config) -> Iterable[str]:
    return [*(_connection_line(c, brief=False) for c in gathered.connections), ""]


def _connection_line(c: ConnectionStats, *, brief: bool) -> str:
    line = (
        f" /{socket_address(c['address'], c['port'])}[{c['interest']:x}]"
        f"(queued={c['queued']},recved={c['recved']},sent={c['sent']}"
    )
    if not brief and c["sid"] != 0:
        line += f",sid={hexadecimal(c['sid'])},lop={c['lop']}"
        line += f",est={c['established_ms']},to={c['timeout_ms']}"
        if c["lcxid"] >= 0:
            line += f",lcxid={hexadecimal(c['lcxid'])}"
        line += (
            f",lzxid={hexadecimal(c['lzxid'])},lresp={c['lresp_ms']},llat={c['llat']}"
            f",minlat={c['minlat']},avglat={c['avglat']},maxlat={c['maxlat']}"
        )
    return line + ")"


def socket_address(address: str, port: int) -> str:
    """Return an address as Java prints an InetSocketAddress: IPv6 in full, in brackets."""
    host = java_form(address)
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _conf(gathered: Gathered, peer: Peer, config: Config) -> Iterable[str]:
    data_size, log_size = gathered.sizes
    yield f"clientPort={config.listen_port}"
    yield f"secureClientPort={config.secure_listen_port}"
    yield f"dataDir={config.data_dir.absolute()}"
    yield f"dataDirSize={data_size}"
    yield f"dataLogDir={config.data_log_dir.absolute()}"
    yield f"dataLogSize={log_size}"
    yield f"tickTime={config.tick_time}"
    yield f"maxClientCnxns={config.max_client_cnxns}"
    yield f"minSessionTimeout={config.min_session_timeout}"
    yield f"maxSessionTimeout={config.max_session_timeout}"
    yield f"clientPortListenBacklog={config.client_port_listen_backlog}"
    yield f"serverId={peer['server_id']}"
    if config.distributed:
        yield from _conf_of_a_member(peer, config)


def _conf_of_a_member(peer: Peer, config: Config) -> Iterable[str]:
    """`QuorumZooKeeperServer.dumpConf`, `ReadOnlyZooKeeperServer.dumpConf`."""
    mine = config.servers.get(config.my_id) if config.my_id is not None else None
    addresses = mine.addresses if mine is not None else ()
    yield f"initLimit={config.init_limit}"
    yield f"syncLimit={config.sync_limit}"
    yield f"electionAlg={config.election_alg}"
    yield "electionPort=" + "|".join(str(address.election_port) for address in addresses)
    yield "quorumPort=" + "|".join(str(address.quorum_port) for address in addresses)
    yield f"peerType={int(mine is not None and mine.role == OBSERVER)}"
    if peer["read_only"]:
        return
    yield "membership: "
    yield from peer.get("membership", config.membership.text()).split("\n")


def _dirs(gathered: Gathered, peer: Peer, config: Config) -> Iterable[str]:
    data_size, log_size = gathered.sizes
    yield f"datadir_size: {data_size}"
    yield f"logdir_size: {log_size}"


def _dump(gathered: Gathered, peer: Peer, config: Config) -> Iterable[Line]:
    yield "SessionTracker dump:"
    if "local_sessions" in peer:
        yield from _expiry_sets("Local Session", _session_expiries(peer["local_sessions"]))
    if "global_sessions" in peer:
        timeouts = peer["global_sessions"]
        yield f"Global Sessions({len(timeouts)}):"
        yield from ((hexadecimal(sid), f"{timeouts[sid]}ms") for sid in sorted(timeouts))
    else:
        kind = "Global Session" if "local_sessions" in peer else "Session"
        yield from _expiry_sets(kind, _session_expiries(peer.get("sessions", [])))
    yield "ephemeral nodes dump:"
    ephemerals = peer.get("ephemerals", {})
    yield f"Sessions with Ephemerals ({len(ephemerals)}):"
    for sid, paths in ephemerals.items():
        yield f"{hexadecimal(sid)}:"
        for path in paths:
            yield "", _path(path)
    yield "Connections dump:"
    yield from _expiry_sets("Connections", list(_connection_expiries(gathered)))


def _session_expiries(sessions: Iterable[SessionExpiry]) -> list[tuple[int, str]]:
    return [(session["expires_ms"], hexadecimal(session["sid"])) for session in sessions]


def _connection_expiries(gathered: Gathered) -> Iterable[tuple[int, str]]:
    for c in gathered.connections:
        bucket = (c["expires_ms"] // CONNECTION_BUCKET_MS + 1) * CONNECTION_BUCKET_MS
        address = socket_address(c["address"], c["port"])
        yield bucket, f"ip: /{address} sessionId: {hexadecimal(c['sid'])}"


def _expiry_sets(what: str, entries: list[tuple[int, str]]) -> Iterable[Line]:
    """`entries` grouped by their Unix time in milliseconds, earliest first."""
    buckets: dict[int, list[str]] = {}
    for at_ms, entry in entries:
        buckets.setdefault(at_ms, []).append(entry)
    yield f"{what} Sets ({len(buckets)})/({len(entries)}):"
    for at_ms in sorted(buckets):
        yield f"{len(buckets[at_ms])} expire at {java_date(at_ms)}:"
        yield from [("", entry) for entry in buckets[at_ms]]


def _wchs(gathered: Gathered, peer: Peer, config: Config) -> Iterable[str]:
    frontends = gathered.answered
    connections = sum(f["watch_connections"] for f in frontends)
    if all("watches_by_session" in f for f in frontends):
        paths = len({p for _, watched in gathered.watches() for p in watched})
    else:  # a path that is watched on two front-ends counts twice: the lists would cost too much
        paths = sum(f["watch_paths"] for f in frontends)
    yield f"{connections} connections watching {paths} paths"
    yield f"Total watches:{sum(f['watch_count'] for f in frontends)}"


def _wchc(gathered: Gathered, peer: Peer, config: Config) -> Iterable[Line]:
    for sid, paths in gathered.watches():
        yield hexadecimal(sid)
        yield from (("", _path(path)) for path in paths)
    yield ""


def by_path(watches: Iterable[tuple[int, list[str]]]) -> dict[str, list[int]]:
    """Return the sessions that watch each path, given the paths that each session watches."""
    sessions: dict[str, list[int]] = {}
    for sid, paths in watches:
        for path in paths:
            sessions.setdefault(path, []).append(sid)
    return sessions


def _wchp(gathered: Gathered, peer: Peer, config: Config) -> Iterable[Line]:
    for path, watchers in by_path(gathered.watches()).items():
        yield _path(path)
        yield from (("", hexadecimal(sid)) for sid in watchers)
    yield ""


def _hash(gathered: Gathered, peer: Peer, config: Config) -> Iterable[str]:
    for zxid, digest in peer.get("digests", []):
        yield f"{hexadecimal(zxid).removeprefix('0x')}: {wrap_long(digest)}"


_IN_INFO: Final = (
    "uptime",
    "global_sessions",
    "watch_count",
    "ephemerals_count",
    "approximate_data_size",
    "zkd_data_age_seconds",
)


def _info(gathered: Gathered, peer: Peer, config: Config) -> Iterable[Line]:
    """What `zkd status` and `zkd doctor digest` need beyond `srvr`, in the format of `mntr`.

    Everybody may ask by default. So it has no name, no path and no digest: the difference of two
    digests is a checksum of a znode's data.
    """
    yield "zk_zkd_server_id", str(peer["server_id"])
    yield "zk_zkd_zxid", hexadecimal(peer["zxid"])
    if config.distributed and "leader_id" in peer and not peer["read_only"]:
        yield "zk_zkd_leader_id", str(peer["leader_id"])
    yield from ((f"zk_{name}", str(value)) for name, value in _feed(peer).items())
    if "tree_mismatches" in peer:
        yield "zk_zkd_tree_mismatches", str(peer["tree_mismatches"])
    if gathered.storage is not None:
        if "ensemble_id" in gathered.storage:
            yield "zk_zkd_ensemble_id", gathered.storage["ensemble_id"]
        data_size, log_size = gathered.sizes
        yield "zk_zkd_data_dir_bytes", str(data_size)
        yield "zk_zkd_log_dir_bytes", str(log_size)
    values = dict(flatten(without_names(merge(gathered.dumps()))))
    yield from ((f"zk_{name}", java_number(values[name])) for name in _IN_INFO if name in values)


def _feed(peer: Peer) -> dict[str, str | int]:
    """The region of a member, and the server that feeds it."""
    found: dict[str, str | int] = {"zkd_region": peer["region"]} if "region" in peer else {}
    if "fed_by" in peer:
        found["zkd_fed_by"] = peer["fed_by"]
    return found


def _lead(gathered: Gathered, peer: Peer, config: Config) -> Iterable[str]:
    yield f"is_leader={'true' if peer['mode'] == 'leader' else 'false'}"
    yield f"leader_id={peer.get('leader_id', '')}"
    yield f"leader_ip={peer.get('leader_address', '')}"


def _uptm(gathered: Gathered, peer: Peer, config: Config) -> Iterable[str]:
    return [str(peer["uptime_ms"] // 1000)]


def monitor_head(gathered: Gathered) -> dict[str, str | int]:
    """Return the fields that `mntr` and `monitor` show before the metrics."""
    head: dict[str, str | int] = {"version": full_version()}
    if (peer := gathered.peer) is not None:
        head["server_state"] = peer["mode"]
        if "state" in peer:
            head["peer_state"] = peer["state"]
        if "observer_master_id" in peer:
            head["observer_master_id"] = peer["observer_master_id"]
        head |= _feed(peer)
    if gathered.storage is not None and "ensemble_id" in gathered.storage:
        head["zkd_ensemble_id"] = gathered.storage["ensemble_id"]
    return head


def _mntr(gathered: Gathered, config: Config, *, stranger: bool) -> Iterable[Line]:
    yield from ((f"zk_{name}", str(value)) for name, value in monitor_head(gathered).items())
    merged = merge(gathered.dumps())
    if stranger and not config.metrics_top_public:
        merged = without_names(merged, keep_tenants=tenants_are_public(config))
    for name, number in flatten(merged):
        yield f"zk_{name}", java_number(number)
    if gathered.missing:
        yield "zk_missing_processes", str(len(gathered.missing))


_UNBOUNDED = frozenset({"cons", "dump", "wchc", "wchp"})
_RENDERERS: Mapping[str, Callable[[Gathered, Peer, Config], Iterable[Line]]] = {
    "conf": _conf,
    "cons": _cons,
    "crst": lambda *_: ["Connection stats reset."],
    "dirs": _dirs,
    "dump": _dump,
    "hash": _hash,
    "info": _info,
    "lead": _lead,
    "srst": lambda *_: ["Server stats reset."],
    "srvr": _server,
    "stat": _stat,
    "uptm": _uptm,
    "wchc": _wchc,
    "wchp": _wchp,
    "wchs": _wchs,
}
WORDS: Final = frozenset({*_RENDERERS, "envi", "gtmk", "isro", "mntr", "ruok", "stmk"})


# -- what Java prints differently ----------------------------------------------------------------
