"""The table of all bounds on a server's memory.

Whatever holds bytes for a client, another member or another process takes its bound from this
table. A bound is a share of `memory.budget`, up to a size beyond which more memory gains nothing.
It applies to the whole server, so the front-ends divide theirs. The comment of each row says what
the server does at the bound. A holder that is empty always accepts one item, however large.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

MIB: Final = 1 << 20
SMALL_BUDGET: Final = 512 * MIB
"""The budget of code that runs without a configuration."""


@dataclass(frozen=True, slots=True)
class Bound:
    """A bound of 1/`share` of the budget, and of at most `most` bytes."""

    share: int
    most: int

    def of(self, budget: int) -> int:
        """Return the bound in bytes, for a budget in bytes."""
        return min(budget // self.share, self.most)


# -- the tree ----------------------------------------------------------------------------------

CACHES: Final = Bound(4, 256 * MIB)
"""The default of `cache.bytes`. Znodes and listings are evicted, and read from the tree file
again."""
UNFLUSHED: Final = Bound(4, 1024 * MIB)
"""The changes that the tree file lacks, of which storage and each front-end have a copy. Storage
takes no transactions until it has flushed. A peer postpones its replay until then."""
INTERIOR_PAGES: Final = Bound(1, MIB // 4)
"""The pages that the peer and each front-end keep for prefetching. The oldest are dropped.
With more, a kept page could be missing from both SQLite's cache and the kernel's."""
PREFETCHES: Final = Bound(1, MIB // 2)
"""The znodes that one process awaits from the disk, counted as a page each. Further ones wait."""
GATHERED: Final = Bound(1, MIB // 32)
"""The messages that the peer reads ahead, to prefetch for their writes. Further ones wait."""
LOG_SLICE: Final = Bound(1, 2 * MIB)
"""The transactions of one query of the log. The reader gets the others from its next query."""
NEW_TREE: Final = Bound(1, 32 * MIB)
"""The pages of a tree file that is written from a snapshot. SQLite writes them out."""
PAGE_RUN: Final = Bound(1, MIB // 4)
"""The pages of a tree file that is being copied. They are written or sent before more are read."""

REWRITE: Final = Bound(32, 32 * MIB)
"""The content of a database of release 1.1.0 or earlier that is rewritten in memory, so that its
file can shrink. A larger log is purged first, and a larger tree is converted at the next start."""

# -- replication and the bus -------------------------------------------------------------------

IN_PROGRESS: Final = Bound(32, 64 * MIB)
"""The transactions on their way into the log. A learner stops reading from its leader. A leader
also counts them until their commit, and lets the requests of learners wait. While it answers ahead
of its log, the writes of its own clients wait too."""
FORWARDED: Final = Bound(8, 1024 * MIB)
"""The requests of learners that wait in the leader. The learner with the most is disconnected."""
UNCOMMITTED: Final = Bound(8, 2000 * MIB)
"""The proposals whose commit a serving learner awaits. The learner synchronizes again. Only a
leader that runs Apache ZooKeeper, or has a larger budget, proposes this much."""
CATCH_UP: Final = Bound(16, 1024 * MIB)
"""The transactions of a DIFF, and those that arrive during a replay. They are only logged, and
storage reads them from the log later."""
RESUMED_DIFF: Final = Bound(16, 64 * MIB)
"""The DIFF that is sent to front-ends whose clients wait for the next role. The front-ends read a
longer one from the log."""
REPLAYED: Final = Bound(64, 128 * MIB)
"""The effects that the peer keeps for the front-ends until it serves. They are dropped, and each
front-end replays the log itself."""
AFTER_SNAPSHOT: Final = Bound(1, 2 * MIB)
"""The transactions that are to be installed with a leader's snapshot. They go to a file."""
FRONTEND_LAG: Final = Bound(16, 128 * MIB)
"""The commits that front-ends have not applied. Writes wait for a slow front-end. A front-end that
stands still gets nothing more; it later closes its connections, and reads from the disk."""
LEARNER_LAG: Final = Bound(64, 32 * MIB)
"""The proposals that wait for slow learners. Further ones are read from the log when their turn
comes. A learner whose proposals have been purged is disconnected."""
LINK_QUEUES: Final = Bound(8, 256 * MIB)
"""All packets that wait for other members. The member with the most is disconnected."""
SNAPSHOT_SENDERS: Final = Bound(8, 1024 * MIB)
"""The processes that send snapshots. Further learners wait."""
NOTICES: Final = Bound(1, 4 * MIB)
"""The messages that no client waits for, from one process to another. Further ones are dropped."""
FREED_HEAP: Final = Bound(16, 128 * MIB)
"""The freed memory that the peer, storage, and all front-ends together each keep for the next
values while large writes flow. It is returned to the system."""

# -- clients -----------------------------------------------------------------------------------

TLS_PEERS: Final = Bound(1, 4 * MIB)
"""The certificates that have passed the revocation lists of one TLS context; also those whose CA a
front-end remembers. The context is replaced, so that each peer's next handshake is a full one."""
FAILING_LOGINS: Final = Bound(1, 4 * MIB)
"""The logins that the back end of one auth provider has not answered, in one process. The oldest
are forgotten, so that their next attempt calls the provider."""
CONNECTIONS: Final = Bound(4, 1 << 40)
"""The clients' connections while they are idle, unless `maxCnxns` is set. From seven eighths on,
the addresses with the most are refused. At the bound, their connections make room for others."""
WATCHES: Final = Bound(4, 1 << 40)
"""The clients' watches. From seven eighths on, the clients with the most get no further ones. At
the bound, their connections are closed to make room for others."""
CLIENT_REQUESTS: Final = Bound(32, 256 * MIB)
"""Requests from their first byte until their replies, beyond 16 KiB for each connection. Sockets
are not read, and large requests take turns. A client that stalls in its turn is disconnected."""
CLIENT_REPLIES: Final = Bound(16, 256 * MIB)
"""Unsent replies and events, beyond 16 KiB for each connection. From half of the bound on, large
reads take turns. At the bound, the clients that have made no progress are disconnected first."""
LONG_REQUEST: Final = Bound(1, 32 * MIB)
"""One multiRead of ClickHouse, which must also fit into a front-end's part of CLIENT_REQUESTS. A
longer request is discarded as it arrives, and fails with BADARGUMENTS."""
STREAMS: Final = Bound(16, 256 * MIB)
"""The replies to ClickHouse's long multiReads, and the unflushed changes that those reads keep.
Further reads wait. A longer reply is read from the tree a second time while it is sent."""
RECEIVE_BUFFERS: Final = Bound(32, 1024 * MIB)
"""The growth of the kernel's receive buffers for clients. Beyond this bound, only the buffers of
distant clients keep growing."""
BULKY_WRITES: Final = Bound(256, 2 * MIB)
"""Writes of 8 KiB or more that are in flight, which many processes copy. Further ones wait."""
LAST_CLIENTS: Final = Bound(1, 16 * MIB)
"""The last clients of one front-end's disconnected sessions. The oldest are forgotten."""
AUDIT_EVENTS: Final = Bound(64, 64 * MIB)
"""The events that wait for an audit sink. Writes wait, but those in flight add their events. If the
sink makes no progress, further events are dropped and counted. The events of reads are dropped
when the queue is half full."""
AUDIT_DEPARTED: Final = Bound(64, 32 * MIB)
"""The unanswered writes of closed connections, kept for the audit. The oldest are not audited."""

# -- the admin process -------------------------------------------------------------------------

ADMIN_BATCH: Final = Bound(64, 4 * MIB)
"""What a commit observer, a scan of the tree, a snapshot or a live restore holds at a time. A
segment of the history has twice this size. The rest is read from a file later."""
ADMIN_QUEUE: Final = Bound(32, 256 * MIB)
"""Each of these holders. The history's callers: a segment is written early, or else the oldest are
forgotten. Traces: new ones are dropped and counted. Sign-ins: the largest ends. Large HTTP bodies:
stalled ones lose their connections, or else new ones get 503."""
CALLERS: Final = Bound(128, 4 * MIB)
"""The table of callers, and its file. The logins and addresses with the most rows lose some, and
every answer says up to when callers may be missing. An answer adds as much for connected ones."""
CONSOLE_REQUEST: Final = Bound(64, 64 * MIB)
"""The data of one request of the console. A page of the history ends early, and a past tree is
flushed to its file. For each SMALL_BUDGET, one long read and one plan run at a time."""
CONSOLE_SUBTREE: Final = Bound(32, 16_000_000)
"""A subtree that the console exports, copies or changes. It is refused with the command to use."""
CONSOLE_RESTORE: Final = Bound(8, 64 * MIB)
"""The writes of a restore in the console. It is refused with the command to use."""
