"""A front-end's request metrics: counts and latencies by operation, client and path.

Totals are exact, because every request updates `Counters`. Read latencies and the busiest paths,
sessions and users are estimated from samples (zkd/telemetry/metrics/shares.py). The unit of
sampling is a *buffer*: the requests that one read from a client's socket delivers.
"""

from __future__ import annotations

import contextlib
import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import compress
from operator import mul
from random import random
from typing import Any, Final

from zkd.base.bus.messages import CLIENT_SESSION, NEW_SESSION
from zkd.base.jute.codec import Malformed, Reader
from zkd.base.jute.messages import REQUESTS
from zkd.base.jute.names import LISTINGS, LOCAL_OPS, OP_LABELS, OP_METRICS, WITH_PATH
from zkd.base.jute.protocol import Op
from zkd.base.jute.records import MultiHeader
from zkd.base.units import hexadecimal
from zkd.config import Config
from zkd.plugins.api import Identity
from zkd.plugins.auth import AuthRegistry
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.connections.frames import picked_frames
from zkd.server.frontend.connections.states import HELD
from zkd.server.frontend.counters import Counters, Tally
from zkd.server.frontend.replica.cache import may_be_prepared
from zkd.server.frontend.replica.replica import Replica
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.registry import Metrics
from zkd.telemetry.metrics.shares import Pace, Shares, path_pick
from zkd.telemetry.metrics.top_keys import TopKeys, TopKeysLog, shortened
from zkd.tree.errors import ClientRefusal
from zkd.tree.stat import STAT_BYTES, data_length

NEVER: Final = 1 << 60
LAST_MAX: Final = 200
"""The number of sampled requests kept for `zkd requests`, or messageTracker.BufferSize if more."""
PATH_MAX: Final = 1024
"""The number of leading bytes of a sampled request that are kept, to extract its path."""
LATENCIES_MAX: Final = 500
"""The maximum number of write latencies per opcode recorded individually in one metrics update."""
USERS_MAX: Final = 1000
"""The maximum number of cached names of users."""
MANY_WATCHES: Final = 1000
WATCHED_KEPT_S: Final = 10.0
"""The time for which the list of most watched paths is reused, with over MANY_WATCHES watches."""
RANKS: Final = {"ip": 0, "digest": 1}
"""The preference among auth schemes for naming a client; the highest wins. Other schemes have 2."""
CLAIMING: Final = frozenset("=,@/")
"""The characters that make a digest user name look like a certificate subject or Kerberos name."""
PREPARED: Final = frozenset(op for op in LOCAL_OPS if may_be_prepared(op))
"""The operations whose replies can come from the cache."""
NAMES: Final[dict[int, str]] = OP_METRICS | {CLIENT_SESSION: OP_METRICS[NEW_SESSION]}
"""The names in the metrics `op_count_*`, by opcode or by the code of a request to the peer."""
ANSWERED_HERE: Final = LOCAL_OPS.intersection(NAMES)
"""The counted operations that are answered without the peer."""


class RequestMetrics:
    """Turns a front-end's counters and sampled requests into metrics. Call `tick` periodically, and
    `sample` when `Counters.sample_at` is reached."""

    def __init__(
        self,
        config: Config,
        log: Log,
        registry: Metrics,
        counters: Counters,
        auth: AuthRegistry,
        clients: Clients,
        replica: Replica,
    ) -> None:
        self._counters = counters
        self._clients = clients
        self._replica = replica
        self._samples_all = config.message_tracker_enabled
        self._samples = config.metrics_sampling or self._samples_all
        self._pace = Pace()
        self._before_tick = 0
        """The number of packets received before the present sampling interval began."""
        self._begin_tick()
        tracked = config.message_tracker_buffer_size
        self.last: deque[tuple[Any, ...]] = deque(maxlen=max(LAST_MAX, tracked))
        """The latest sampled requests: time, address, session, opcode, leading bytes, size, number
        of requests that arrived with it, ms taken to handle them all, and xid."""
        self._took_s: list[float] = []
        """The sampled read latencies in seconds, since the last call of `count`."""
        self._counted: dict[int, int] = dict.fromkeys(ANSWERED_HERE, 0)
        """The part of `Counters.slow_reads` that the metrics have counted."""
        self._slow_reads: list[Tally] = [
            tally for op, tally in counters.slow_reads.items() if op != Op.PING
        ]
        self._fast: dict[int, int] = {}
        """By opcode, the number of requests answered from the cache since the last `count`."""
        self._fast_op: int = Op.GET_DATA
        """The opcode of the last sampled cacheable request. Cache hits are attributed to it."""
        self._fast_seen = self._sampled_upto = 0
        self._sampled = ("", 0)
        """The path and the result's size of the last sampled read."""
        self._seen = 0
        """The value of `packets_received` up to which requests are counted by session and user."""
        self._depth = config.path_stats_max_depth
        self.paths, self.sessions, self.users = TopKeys(config), TopKeys(config), TopKeys(config)
        self._path_shares = Shares(self.paths)
        self._session_shares, self._user_shares = Shares(self.sessions, 1), Shares(self.users, 1)
        self._user_of = lru_cache(USERS_MAX)(
            lambda identities: user_of(auth.without_groups(identities), auth.user_name)
        )
        self._read = registry.summary("readlatency")
        self._read_final = registry.summary("read_final_proc_time_ms")
        self._issued = registry.summary("reads_issued_from_session_queue")
        self._turned = registry.summary("read_commit_proc_issued")
        self._update = registry.summary("updatelatency")
        self._waited = registry.summary("read_commitproc_time_ms")
        self._in_line = registry.summary("requests_in_session_queue")
        self._behind = registry.summary("reads_after_write_in_session_queue")
        self._seconds = registry.histogram_set("zkd_request_seconds")
        self._reads_by = registry.summary_set("read_per_namespace")
        registry.gauge_set("zkd_top_path_reads", lambda: self.paths.top(time.monotonic()))
        registry.gauge_set("zkd_top_session_requests", lambda: self.sessions.top(time.monotonic()))
        registry.gauge_set("zkd_top_user_requests", lambda: self.users.top(time.monotonic()))
        registry.gauge_set("zkd_top_path_reads_rate", lambda: self.paths.rates(time.monotonic()))
        registry.gauge_set("zkd_top_user_requests_rate", lambda: self.users.rates(time.monotonic()))
        registry.gauge_set(
            "zkd_top_session_requests_rate", lambda: self.sessions.rates(time.monotonic())
        )
        self._watched: tuple[float, dict[str, int]] = (0.0, {})
        """The time until which the list of the most watched paths is reused, and that list."""
        registry.gauge_set(
            "zkd_top_path_watches", lambda: self._most_watched(config.path_stats_top_path_max)
        )
        self._sizes = registry.sizes("client_response_size")
        self._busiest = TopKeysLog(config, log, reads=self.paths)
        self._by_name = {
            name: registry.counter(f"op_count_{name}") for name in dict.fromkeys(NAMES.values())
        }
        self._all = registry.counter("op_count_total")
        self._hits = registry.counter("response_packet_cache_hits")
        self._misses = registry.counter("response_packet_cache_misses")
        self._list_hits = registry.counter("response_packet_get_children_cache_hits")
        self._list_misses = registry.counter("response_packet_get_children_cache_misses")

    # -- counted each tick ---------------------------------------------------------------------

    def count(self, late_s: float = 0.0) -> None:
        """Turn `Counters` into metrics. Add the event loop's delay `late_s` to read latencies."""
        reads = self._new_reads()
        for op, times in reads.items():
            self._count_op(op, times)
        self._count_waits(reads)
        self._count_long_reads(reads)
        reads.pop(Op.PING, None)
        if self._samples:
            self._attribute(time.monotonic())
        if any(reads.values()):
            self._turned.add(sum(reads.values()))
            self._count_reads(reads, late_s)
        counters = self._counters
        if counters.done_ops:
            ops, counters.done_ops = counters.done_ops, []
            done_ms, counters.done_ms = counters.done_ms, []
            kinds = set(ops)
            for op in kinds:
                mine = list(compress(done_ms, map(op.__eq__, ops))) if len(kinds) > 1 else done_ms
                self._count_writes(op, mine)
            refused, counters.refused_ops = counters.refused_ops, []
            for op in refused:
                if op in NAMES:
                    self._count_op(op, -1)
        if counters.reply_sizes:
            self._sizes.add_all(counters.reply_sizes)
            counters.reply_sizes = []

    def tick(self, late_s: float) -> None:
        """Update the metrics and begin a new sampling interval. This call is `late_s` overdue."""
        self.count(late_s)
        self._begin_tick()
        self._busiest.look(time.monotonic())

    def _begin_tick(self) -> None:
        self._pace.begin()
        self._before_tick = self._counters.packets_received
        self._counters.sample_at = 0 if self._samples else NEVER

    def latency(self) -> tuple[int, int, int, int]:
        """Return the count, sum, minimum and maximum of read and write latencies, in ms."""
        self.count()
        fed = [summary for summary in (self._read, self._update) if summary.count]
        if not fed:
            return 0, 0, 0, 0
        count, total = sum(part.count for part in fed), sum(part.total for part in fed)
        return count, total, min(part.min for part in fed), max(part.max for part in fed)

    def _most_watched(self, most: int) -> dict[str, int]:
        """Return up to `most` paths with the most watches, and their counts. May be cached."""
        now, watches = time.monotonic(), self._replica.watches
        is_many = watches.count > MANY_WATCHES
        if not is_many or now >= self._watched[0]:
            self._watched = now + WATCHED_KEPT_S * is_many, watches.busiest(most)
        return self._watched[1]

    def word_received(self) -> None:
        """Note that a received packet was a four-letter word, so no session is charged for it."""
        self._seen += 1

    def reset(self) -> None:
        """Count packets and bytes from 0 again."""
        self.count()
        counters = self._counters
        counters.packets_received = self._seen = counters.bytes_received = 0
        counters.packets_sent = counters.bytes_sent = 0
        self._begin_tick()

    def _new_reads(self) -> dict[int, int]:
        """Return, by opcode, how many requests were answered without the peer since last called."""
        fresh: dict[int, int] = {}
        for op in ANSWERED_HERE:
            if times := self._counters.slow_reads[op].count - self._counted[op]:
                self._counted[op] += times
                fresh[op] = times
                self._count_misses(op, times)
        self._attribute_prepared()
        for op, times in self._fast.items():
            (self._list_hits if op in LISTINGS else self._hits).value += times
            fresh[op] = fresh.get(op, 0) + times
        self._fast.clear()
        return fresh

    def _attribute_prepared(self) -> None:
        """Attribute the cache hits since the last call to the opcode that was sampled last."""
        if fresh := self._counters.fast_reads - self._fast_seen:
            self._fast_seen = self._counters.fast_reads
            self._fast[self._fast_op] = self._fast.get(self._fast_op, 0) + fresh

    def _count_op(self, op: int, times: int) -> None:
        self._by_name[NAMES[op]].value += times
        self._all.value += times

    def _count_misses(self, op: int, times: int) -> None:
        if op in LISTINGS:
            self._list_misses.value += times
        elif op != Op.PING:
            self._misses.value += times

    def _count_waits(self, fresh: dict[int, int]) -> None:
        """Record the latency of reads that waited for writes. Deduct them from `fresh`, the number
        of reads by opcode whose latency is not yet recorded."""
        waits, self._counters.waits = self._counters.waits, []
        for op in ANSWERED_HERE.intersection([op for op, _, _ in waits]):
            times = [count for waiter, count, _ in waits if waiter == op]
            all_ms = [int(ms) for waiter, _, ms in waits if waiter == op]
            self._read.add_batches(all_ms, times)
            self._waited.add_batches(all_ms, times)
            self._behind.add_all(times)
            self._in_line.add_all([count + 1 for count in times])
            count, total = sum(times), sum(map(mul, all_ms, times, strict=False))
            self._seconds.of(NAMES[op]).add_some([ms / 1000 for ms in all_ms], count, total / 1000)
            fresh[op] = max(0, fresh.get(op, 0) - count)

    def _count_long_reads(self, fresh: dict[int, int]) -> None:
        """Record the latency of the reads in steps that have ended, and deduct those that have
        begun from `fresh`."""
        counters = self._counters
        for op in counters.long_begun:
            fresh[op] = max(0, fresh.get(op, 0) - 1)
        for op, seconds in counters.long_ended:
            self._add_reads(op, [seconds], 1)
        counters.long_begun.clear()
        counters.long_ended.clear()

    def _count_reads(self, fresh: dict[int, int], late_s: float) -> None:
        """Record estimated latencies for `fresh`, the number of new reads by opcode."""
        took_s, self._took_s = sorted(self._took_s) or [0.0], []
        for op, times in fresh.items():
            if times:
                self._add_reads(op, [took + late_s for took in took_s[:times]], times)

    def _add_reads(self, op: int, some: list[float], times: int) -> None:
        """Record `times` reads, given the ascending latencies of some of them in seconds."""
        total_s = sum(some) / len(some) * times
        self._seconds.of(NAMES[op]).add_some(some, times, total_s)
        all_ms = [int(seconds * 1000) for seconds in some]
        known = (times, int(total_s * 1000), all_ms[0], all_ms[-1])
        self._read.add_sum(*known, *all_ms)
        self._read_final.add_sum(*known, *all_ms)

    def _count_writes(self, op: int, latencies: list[float]) -> None:
        if op not in NAMES:
            return
        count, total = len(latencies), sum(latencies)
        self._count_op(op, count)
        some = latencies[:: count // LATENCIES_MAX + 1]
        self._seconds.of(NAMES[op]).add_some([ms / 1000 for ms in some], count, total / 1000)
        known = (count, int(total), int(min(latencies)), int(max(latencies)))
        (self._read if op == Op.SYNC else self._update).add_sum(*known, *map(int, some))

    def _reads_but_pings(self) -> int:
        """Return the number of requests answered without the peer, not counting pings."""
        reads = self._counters.fast_reads
        for tally in self._slow_reads:
            reads += tally.count
        return reads

    # -- sampled -------------------------------------------------------------------------------

    def sample(self, client: ClientConnection, data: bytes, count: int) -> None:
        """Take a sample of the `count` requests in `data`, which have just been handled."""
        picks = self._pace.picks(count)
        if not self._samples_all:
            received = self._counters.packets_received
            self._counters.sample_at = received + self._pace.gap(received - self._before_tick)
        now = time.monotonic()
        took_s = now - client.heard_at
        self._issued.add(count)
        op, size = int.from_bytes(data[8:12], "big", signed=True), int.from_bytes(data[:4], "big")
        head = data[8 : 8 + min(size, PATH_MAX)]
        xid = int.from_bytes(data[4:8], "big", signed=True)
        self.last.append(
            (time.time(), client.address, client.session, op, head, size, count, took_s * 1000, xid)
        )
        self._session_shares.picked([(hexadecimal(client.session),)], count)
        self._user_shares.picked([(self._user(client),)], count)
        if op in ANSWERED_HERE:
            self._took_s.append(took_s)
            client.record_latency(took_s * 1000)
        if op in PREPARED:
            self._fast_op = op
        self._pick_reads(data, picked_frames(data, count, picks, random()), client.state == HELD)
        self._attribute_prepared()
        self._attribute(now)

    def _pick_reads(self, data: bytes, positions: list[int], may_wait: bool) -> None:
        """Sample the paths of the reads at `positions` in `data`, for the list of busiest paths."""
        reads: list[tuple[int, str]] = []
        for pos in positions:
            op = int.from_bytes(data[pos + 8 : pos + 12], "big", signed=True)
            if op in ANSWERED_HERE and op != Op.PING:
                size = min(int.from_bytes(data[pos : pos + 4], "big") - 4, PATH_MAX)
                reads.append((op, path_of(op, data[pos + 8 : pos + 8 + size])))
        if reads:
            self._path_shares.picked([path_pick(shortened(path, self._depth)) for _, path in reads])
            op, path = reads[int(random() * len(reads))]
            if path and op in PREPARED:
                self._sampled = (path, self._size(op, path, may_wait))

    def last_requests(self) -> list[tuple[Any, ...]]:
        """Return the sampled requests, the oldest first: Unix time, address, port, session,
        operation, path, size, number of requests that arrived with it, ms taken to answer or
        forward them all, xid, and for a multi the name and path of each operation."""
        return [
            (
                at, *address, session, OP_LABELS.get(op, "NA"), path_of(op, head), size, count, ms,
                xid, parts_of(op, head),
            )
            for at, address, session, op, head, size, count, ms, xid in self.last
        ]  # fmt: skip

    def owners(self, sessions: list[int]) -> dict[int, tuple[str, str]]:
        """Return the address and user ("" without a login) of each of `sessions` connected here."""
        connected = self._clients.sessions
        users = {
            session: self._user(connected[session]) for session in sessions if session in connected
        }
        return {
            session: (
                connected[session].host_port,
                "" if user == connected[session].address[0] else user,
            )
            for session, user in users.items()
        }

    def _user(self, client: ClientConnection) -> str:
        """Return the user name, or else the address, under which a client's requests count."""
        return self._user_of(client.identities) or client.address[0]

    def _size(self, op: int, path: str, may_wait: bool) -> int:
        """Return the size of a read's result, as `DataTree.updateReadStat` counts it."""
        view = self._replica.view
        try:
            if op == Op.GET_DATA and (may_wait or not view.is_in_memory(path, False)):
                stat = view.stat(path)  # `get` would count a miss, and cache the data
                return len(path) + STAT_BYTES + data_length(stat) if stat else 0
            node = view.get(path)
        except ClientRefusal:
            return 0
        if node is None:
            return 0
        size = len(path) + STAT_BYTES
        if op == Op.GET_DATA:
            size += len(node.data or b"")
        elif op in LISTINGS and (listing := view.listings.peek(path)) is not None:
            size += listing.names.size - 4 * listing.names.count
        return size

    def _attribute(self, now: float) -> None:
        """Charge the requests since the last call to the last sampled sessions, users and paths."""
        requests = self._counters.packets_received - self._seen
        if requests:
            self._seen = self._counters.packets_received
            self._session_shares.divide(requests, now)
            self._user_shares.divide(requests, now)
        path, size = self._sampled
        reads = self._reads_but_pings()
        fresh = reads - self._sampled_upto
        if fresh:
            self._sampled_upto = reads
            self._path_shares.divide(fresh, now)
            if size and (namespace := path.split("/", 2)[1]):
                self._reads_by.add_many(namespace, size, fresh)


def user_of(
    identities: Sequence[Identity], user_name: Callable[[str, str], str | None]
) -> str | None:
    """Return a client's name for metrics: a verified user, else a digest user, else its address. Of
    several such identities the last wins. A digest name that imitates a certificate subject or a
    Kerberos principal gets the prefix `digest:`, because clients choose digest names freely."""
    names = [(scheme, user_name(scheme, own_id)) for scheme, own_id in identities]
    known = [(scheme, name) for scheme, name in names if name and name.strip()]
    if not known:
        return None
    scheme, name = max(enumerate(known), key=lambda item: (RANKS.get(item[1][0], 2), item[0]))[1]
    return f"{scheme}:{name}" if scheme == "digest" and set(name) & CLAIMING else name


def path_of(op: int, head: bytes) -> str:
    """Return the path at the beginning of a request, or "" if `head` has no whole path."""
    size = int.from_bytes(head[4:8], "big", signed=True)
    if op not in WITH_PATH or not 0 < size <= len(head) - 8:
        return ""
    path = head[8 : 8 + size].decode("utf-8", "replace")
    return path if path[0] == "/" else ""


def parts_of(op: int, head: bytes) -> list[tuple[str, str]]:
    """Return the name and path of each operation of a multi, as far as the bytes `head` reach."""
    parts: list[tuple[str, str]] = []
    if op not in (Op.MULTI, Op.MULTI_READ):
        return parts
    reader = Reader(head, 4)
    with contextlib.suppress(Malformed):
        while not (part := MultiHeader.decode(reader)).done and part.type in REQUESTS:
            record: Any = REQUESTS[part.type].decode(reader)
            parts.append((OP_LABELS.get(part.type, "NA"), getattr(record, "path", "") or ""))
    return parts
