"""The statistics that each server process returns when a front-end gathers them.

Plain dicts, since they travel over the bus; made by `frontend/reporting/queries.py`,
`peer/parts.py` and `storage/process.py`, read by `four_letter_words.py`. A session id is
a signed 64-bit int.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final, NotRequired, Self, TypedDict

from zkd.base.errors import Reason
from zkd.telemetry.status.reasons import REFUSING, Complaint

DEFAULT_TRACE_MASK: Final = 306
"""Requests, server packets, sessions and warnings, as `ZooTrace` has it."""


class ConnectionStats(TypedDict):
    """One client connection, as its front-end counts it. Times are in milliseconds.

    The part "connections" has all fields. "traffic" has only those up to `sent`, and "expiries"
    only `address`, `port`, `sid` and `expires_ms`.
    """

    address: str
    """Numeric address of the client."""
    port: int
    interest: int
    """1 if it is read from, plus 4 if replies wait to be written (SelectionKey's bits)."""
    queued: int
    """Requests read and not yet answered."""
    recved: int
    sent: int
    sid: int
    """0 as long as it has no session; then what follows is not shown."""
    secure: NotRequired[bool]
    """Whether the connection is under TLS."""
    lop: str
    """The last operation: GETD, PING, ...; NA."""
    established_ms: int
    """Unix time at which it was accepted."""
    timeout_ms: int
    lcxid: int
    """The last xid; below 0: none."""
    lzxid: int
    """The zxid of the last answer to it; -1: none."""
    lresp_ms: int
    """Unix time of the last reply."""
    llat: int
    minlat: int
    avglat: int
    maxlat: int
    expires_ms: int
    """Unix time at which it is closed if nothing more is heard of it."""


class FrontEnd(TypedDict):
    """What a front-end answers; the optional parts only if `parts(word)` names them."""

    name: str
    packets_received: int
    packets_sent: int
    connection_count: int
    outstanding: int
    latency_count: int
    latency_total: int
    """Sum of the latencies of `latency_count` requests, milliseconds."""
    latency_min: int
    latency_max: int
    """Both without meaning while latency_count is 0."""
    watch_connections: int
    """Connections with at least one data, exist or persistent watch; child watches are not
    counted here nor listed below, as in Apache ZooKeeper."""
    watch_paths: int
    watch_count: int
    """The watches without child watches, as in `wchs`. The metric of this name includes them."""
    trace_mask: int
    serving: NotRequired[bool]
    kept: NotRequired[int]
    """The connections that wait for a role, or read old data under `observer.maxStaleness`."""
    reload_refused: NotRequired[bool]
    failing: NotRequired[str]
    """The supervisor's report on a peer or storage process that keeps failing."""
    applied: NotRequired[int]
    """The zxid up to which it serves."""
    shed: NotRequired[int]
    """Connections that were closed because the query ordered it."""
    connections: NotRequired[list[ConnectionStats]]
    watches_by_session: NotRequired[dict[int, list[str]]]
    metrics: NotRequired[dict[str, Any]]
    """`Metrics.dump()`."""


class SessionExpiry(TypedDict):
    sid: int
    timeout_ms: int
    expires_ms: int
    """Unix time of the bucket in which it expires unless it is heard of."""


class Peer(TypedDict):
    """The statistics from zkd/server/peer/parts.py; costly ones only if `parts(word)` asks."""

    mode: str
    """leader, follower, observer, standalone or read-only."""
    serving: bool
    read_only: bool
    hindrance: NotRequired[str]
    """Why writes wait (alone) or no client is served (in an ensemble); empty without a reason."""
    hindrance_code: NotRequired[str]
    full_member: NotRequired[int]
    """While growth is refused: the ID of the server whose volume the tree has filled."""
    unlisted: NotRequired[list[str]]
    """The ID and the address of each learner of this server that is not a member."""
    too_old: NotRequired[list[str]]
    """A sentence for each member whose release is too old."""
    latent: NotRequired[list[tuple[str, str, int]]]
    """The `Complaint` about each voter's unreachable port or lost name."""
    zxid: int
    node_count: int
    session_count: NotRequired[int]
    uptime_ms: int
    server_id: int
    """0 standalone."""
    state: NotRequired[str]
    """`peer_state` of mntr, such as "leading - broadcast"; only in an ensemble."""
    logged: NotRequired[tuple[int, int]]
    """The epoch, and the last zxid on this server's disk, committed or not; only in an ensemble."""
    proposal_sizes: NotRequired[tuple[int, int, int]]
    """Leader only: last, least and greatest proposal in bytes; -1 before the first."""
    behind_ms: NotRequired[int]
    """Learner only: how long it is known to have lacked something that its leader has sent."""
    observer_master_id: NotRequired[int]
    """Observer only: the server that brings it up to date."""
    region: NotRequired[str]
    fed_by: NotRequired[int]
    """Learner that serves: the leader, observer master or relay to which it is connected."""
    data_age_seconds: NotRequired[float]
    """The time since a member last knew that it had everything that the leader had committed."""
    leader_id: NotRequired[int]
    leader_address: NotRequired[str]
    sessions: NotRequired[list[SessionExpiry]]
    local_sessions: NotRequired[list[SessionExpiry]]
    """Those that only this server knows, if localSessionsEnabled."""
    global_sessions: NotRequired[dict[int, int]]
    """Learner only: session -> timeout in ms; the leader alone knows when they expire."""
    ephemerals: NotRequired[dict[int, list[str]]]
    tree_mismatches: NotRequired[int]
    """Transactions whose digest was not this tree's; absent if the tree has no digest."""
    digests: NotRequired[list[tuple[int, int]]]
    """(zxid, digest of the tree at it), the digest unsigned."""
    metrics: NotRequired[dict[str, Any]]
    membership: NotRequired[str]
    """The text of the configuration in force; with `observers` the part "ensemble", of a member."""
    observers: NotRequired[list[dict[str, Any]]]
    """Those that this server brings up to date, as the admin server shows them."""
    steps: NotRequired[dict[int, dict[str, float]]]
    """Zxid -> what is known of when its transaction was where (frontend/slow_requests.py)."""


class StorageStats(TypedDict):
    """What the storage process answers; the optional parts only if `parts(word)` names them."""

    data_dir_size: NotRequired[int]
    """Bytes in dataDir and, below, in dataLogDir: both are the part "sizes"."""
    log_dir_size: NotRequired[int]
    tree_zxid: NotRequired[int]
    """The last zxid that the tree's file holds."""
    ensemble_id: NotRequired[str]
    committed: NotRequired[int]
    full: NotRequired[bool]
    """The log takes no writes for want of room."""
    disk_free_bytes: NotRequired[int]
    slow_commits: NotRequired[int]
    """Longer than fsync.warningthresholdms."""
    restored: NotRequired[dict[str, Any]]
    """What came of a restore over HTTP (storage/restore.py)."""
    metrics: NotRequired[dict[str, Any]]
    steps: NotRequired[dict[int, dict[str, float]]]


@dataclass(frozen=True, slots=True)
class Gathered:
    """The processes' answers; None and a name in `missing` for each that was too late."""

    frontends: list[FrontEnd | None]
    peer: Peer | None
    storage: StorageStats | None
    missing: list[str]

    @classmethod
    def of(cls, answers: Mapping[str, Any], frontends: int) -> Self:
        """Sort the answers of a server's processes, which has this many front-ends."""
        names = [f"frontend {i + 1}" for i in range(frontends)]
        return cls(
            [answers.get(name) for name in names],
            answers.get("peer"),
            answers.get("storage"),
            [name for name in (*names, "peer", "storage") if name not in answers],
        )

    @property
    def answered(self) -> list[FrontEnd]:
        return [frontend for frontend in self.frontends if frontend is not None]

    @property
    def complaints(self) -> list[Complaint]:
        """The problems that must be visible without the metrics; `srvr` has a line for each."""
        found = []
        if any(frontend.get("reload_refused") for frontend in self.answered):
            text = "the last reload was refused: see reload.refused in the log"
            found.append(Complaint("reload_refused", text))
        if self.peer is not None and (member := self.peer.get("full_member")) is not None:
            who = "this server" if self.peer["mode"] == "standalone" else f"server {member}"
            text = f"the tree has no room to grow on the disk of {who}"
            found.append(Complaint("tree_full", text))
        if self.peer is not None and (unlisted := self.peer.get("unlisted")):
            more = f" and {len(unlisted) - 1} more" if unlisted[1:] else ""
            text = f"the tree is replicated to a server that is not a member: {unlisted[0]}{more}"
            found.append(Complaint("unlisted_server", text))
        if self.peer is not None:
            found += (Complaint("release_too_old", text) for text in self.peer.get("too_old", ()))
            found += (Complaint(*latent) for latent in self.peer.get("latent", ()))
        return found

    @property
    def blocker(self) -> Reason:
        """Why writes wait or no client is served, if the peer or the supervisor knows it."""
        peer: Mapping[str, Any] = self.peer or {}
        reason = Reason(peer.get("hindrance_code", ""), peer.get("hindrance", ""))
        failing = max((frontend.get("failing", "") for frontend in self.answered), default="")
        if failing and (not peer or reason.code == "storage_starting"):
            return Reason("process_failing", f"{failing}; {reason}" if peer else failing)
        return reason

    @property
    def is_refusing(self) -> bool:
        return self.blocker.code in REFUSING

    @property
    def kept(self) -> int:
        """The number of clients that a server without a leader still answers."""
        return sum(frontend.get("kept", 0) for frontend in self.answered)

    @property
    def old_reads(self) -> str:
        """A note on the clients that a server without a leader still answers, if it has any."""
        text = f"new connections are refused; clients that still read: {self.kept}"
        return text if self.kept else ""

    @property
    def connections(self) -> list[ConnectionStats]:
        """The client connections of all front-ends, if they were asked for."""
        return [c for frontend in self.answered for c in frontend.get("connections", [])]

    @property
    def sizes(self) -> tuple[int, int]:
        """Bytes in the directories of the data and of the log; -1 if storage did not say."""
        storage = self.storage or {}
        return storage.get("data_dir_size", -1), storage.get("log_dir_size", -1)

    @property
    def trace_mask(self) -> int:
        """The trace mask of the first front-end that has answered."""
        return next((one["trace_mask"] for one in self.answered), DEFAULT_TRACE_MASK)

    def watches(self) -> Iterator[tuple[int, list[str]]]:
        """(session, paths that it watches), if they were asked for."""
        for frontend in self.answered:
            yield from frontend.get("watches_by_session", {}).items()

    def dumps(self) -> list[dict[str, Any]]:
        """The metrics of each process, if they were asked for."""
        present = (*self.answered, self.peer, self.storage)
        return [one["metrics"] for one in present if one is not None and "metrics" in one]
