"""What a front-end offers to ClickHouse: the virtual znodes below /keeper, and filtered listings.

A client reads the feature flags once in a session. It is therefore disconnected if the offer ends.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from zkd.base import budget
from zkd.base.jute.codec import Malformed, int_
from zkd.base.jute.protocol import Err, Op, Perm
from zkd.base.jute.records import Stat
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.connections.replies import data_reply
from zkd.server.frontend.replica.cache import EXISTS, GET_DATA, path_record
from zkd.server.frontend.replica.frozen_tree import FrozenTree
from zkd.server.frontend.replica.replica import Replica
from zkd.server.frontend.replica.tree_view import TreeView
from zkd.tree import ephemeral
from zkd.tree.clickhouse.codes import PROBES
from zkd.tree.clickhouse.requests import extended
from zkd.tree.errors import ClientRefusal
from zkd.tree.paths import KEEPER, KEEPER_FLAGS
from zkd.tree.stat import owner

FLAGS: Final = bytes((0xF8, 0x02))
"""Flags 0 to 4 for the operations, and flag 14, without which no client reads the request limit."""
API_VERSION: Final = b"2"
"""Flags 0 and 1, for clients that are older than the feature flags."""
CHILD_BYTES: Final = 1024
"""What each child of a filtered listing counts toward the size of a multiRead that is answered at
once. The reply may be empty, but every child is read."""

# The kinds of children that a filtered listing can ask for.
ALL: Final = 0
PERSISTENT: Final = 1
EPHEMERAL: Final = 2


class ClickHouseOffer:
    """Announces Keeper's operations while they can be served, and translates their requests."""

    def __init__(self, replica: Replica, clients: Clients) -> None:
        config = replica.config
        self.stands = not config.distributed
        """Whether the operations are served. On a member, the peer decides."""
        self._replica = replica
        self._relying: set[ClientConnection] = set()
        """The connections that have read the announcement."""
        share = budget.CLIENT_REQUESTS.of(config.memory_budget) // config.frontends
        longest = min(share, budget.LONG_REQUEST.of(config.memory_budget))
        self._request_max = max(longest, config.jute_maxbuffer)
        self._znodes = {
            KEEPER_FLAGS: FLAGS,
            f"{KEEPER}/api_version": API_VERSION,
            f"{KEEPER}/max_request_size": b"%d" % self._request_max,
        }
        for op in (GET_DATA, EXISTS):  # the cache would answer with a stored znode
            replica.cache.excluded |= {op + path_record(path) for path in self._znodes}
        clients.on_close(self._relying.discard)

    def change(self, stands: bool) -> None:
        """Begin or end the offer. Its end closes the connections that rely on the offer."""
        self.stands = stands
        for client in [] if stands else list(self._relying):
            client.refuse("clickhouse.extensions")

    def recognize(self, client: ClientConnection, path: str) -> None:
        """Allow a client ClickHouse's sizes if its getData of `path` has read the announcement."""
        if self.stands and path in PROBES:
            client.multi_read_max = self._request_max

    def is_known_to(self, client: ClientConnection) -> bool:
        return client in self._relying

    def translated(self, op: int, frame: bytes) -> bytes:
        """Return a request from its opcode on: as an extended multi if it has Keeper's writes."""
        body = extended(op, frame[4:]) if self.stands else None
        return frame if body is None else int_(Op.MULTI) + body

    def virtual(self, client: ClientConnection, op: int, path: str) -> bytes | None:
        """Return the reply to a getData or exists of a virtual znode; None for another path.
        Without an offer, raise ClientRefusal: a stored znode must not announce anything."""
        data = self._znodes.get(path)
        if data is None:
            return None
        if not self.stands:
            raise ClientRefusal(Err.NO_NODE)
        self._relying.add(client)
        stat = Stat(0, 0, 0, 0, 0, 0, 0, 0, len(data), 0, 0).encode()
        return data_reply(data, stat) if op == Op.GET_DATA else stat

    def filtered(
        self, client: ClientConnection, path: str, kind: int, slice_names: int, *, in_steps: bool
    ) -> Iterator[list[str]]:
        """Yield in slices the names of the PERSISTENT or the EPHEMERAL children of `path`. With
        `in_steps`, the tree may change between the slices, as in `TreeView.listing`."""
        view = self._replica.view
        tree = FrozenTree(view, path.rstrip("/") + "/") if in_steps else view
        yield from self.children(client, tree, path, kind, slice_names)

    def children(
        self,
        client: ClientConnection,
        tree: TreeView | FrozenTree,
        path: str,
        kind: int,
        slice_names: int,
    ) -> Iterator[list[str]]:
        """Yield in slices the names of the children of one `kind`. Unless the kind is ALL, raise
        ClientRefusal if the client may not read one of the children."""
        replica, prefix = self._replica, path.rstrip("/") + "/"
        for names in tree.listing(path, slice_names):
            if kind == ALL:
                yield names
                continue
            wanted = []
            for name in names:
                node = tree.get(prefix + name)
                assert node is not None
                stat, acl = node.stat, node.acl
                if acl is not None and not replica.may(client, acl, Perm.READ, prefix + name):
                    raise ClientRefusal(Err.NO_AUTH)
                is_ephemeral = ephemeral.kind(owner(stat), replica.settings) == ephemeral.NORMAL
                if is_ephemeral == (kind == EPHEMERAL):
                    wanted.append(name)
            yield wanted


def list_kind(frame: bytes, pos: int) -> int:
    """Return the kind of children that a filtered listing asks for, from the byte at `pos`."""
    if pos >= len(frame) or frame[pos] > EPHEMERAL:
        raise Malformed("a filtered listing has no valid kind")
    return frame[pos]
