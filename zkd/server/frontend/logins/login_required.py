"""Connections that have to log in before they are served: `enforce.auth.*`, and the older
`sessionRequireClientSASLAuth`.

Such a connection has its session, but of its requests only logins are looked at until it has an
identity of one of the schemes; any other request ends it with -124. It is kept apart by its state,
so those that are proven, and servers that ask for nothing, pay nothing.

A connection that has sent expired credentials is not ended: its requests get NOAUTH until the
application adds valid credentials.
(server/AuthenticationHelper.java of Apache ZooKeeper)
"""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING

from zkd.base.errors import OperatorError
from zkd.base.jute.names import OP_LABELS
from zkd.base.jute.protocol import Err, Op
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.reading import reads
from zkd.server.frontend.shared import Shared

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.plugins.auth import AuthRegistry

SASL = "sasl"
RESTORE_WATCHES = (Op.SET_WATCHES, Op.SET_WATCHES2)


def schemes(config: Config, auth: AuthRegistry) -> frozenset[str]:
    """The schemes of which a client needs one; none: nobody has to log in. OperatorError for one
    that this server does not have."""
    wanted: tuple[str, ...]
    if config.session_require_client_sasl_auth:
        key, wanted = "sessionRequireClientSASLAuth", (SASL,)
    elif config.enforce_auth_enabled:
        key, wanted = "enforce.auth.schemes", config.enforce_auth_schemes
    else:
        return frozenset()
    for scheme in wanted:
        if scheme not in auth.schemes:
            raise OperatorError(
                f"clients must authenticate with the scheme {scheme}, which this server does not "
                "provide",
                key,
                f"the available schemes are {', '.join(auth.schemes)}; sasl requires sasl.users "
                "or another source of users",
            )
    return frozenset(wanted)


def proven(shared: Shared, client: Client) -> bool:
    """Whether the client has an identity that counts, or needs none."""
    return client.trusted or shared.logins.proven(client)


def look(shared: Shared, client: Client) -> None:
    """Take the whole requests that an unproven connection has sent, up to the first login."""
    now = monotonic()
    if now > shared.grant.deadline or now > shared.grant.leases_due:
        if not shared.lapsed() and client.state == states.UNPROVEN:
            look(shared, client)
        return
    client.heard = now
    shared.clients.touched.add(client)
    data, pos = b"".join(client.buffer), 0
    while client.state == states.UNPROVEN:
        length = _int_at(data, pos) if len(data) - pos >= 4 else 8
        if not 8 <= length <= shared.frame_max:
            client.refuse_length(length, data, pos)
            return
        stop = pos + 4 + length
        if stop > len(data):
            break
        client.received += 1
        shared.counters.packets_received += 1
        shared.counters.bytes_received += 4 + length
        _take(shared, client, _int_at(data, pos + 4), data[pos + 8 : stop])
        pos = stop
    if client.state < states.CLOSING:
        client.buffer = [data[pos:]]
        client.flush()


def _take(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    op = _int_at(frame, 0)
    if op in (Op.AUTH, Op.SASL):  # both hold the connection: what follows waits for their end
        reads.run(shared, client, xid, op, frame)
    elif client in shared.undecided:  # clients give up after -124, and it may have the identity
        client.refuse("auth.undecided")
    elif client not in shared.logins.expired:
        client.out.append(replies.header(0, xid, 0, Err.SESSION_CLOSED_REQUIRE_SASL_AUTH))
        client.flush()
        client.refuse("login.required", schemes=",".join(sorted(shared.login_schemes)))
    elif op == Op.PING:
        client.reply(-2, 0)
    elif op == Op.CLOSE_SESSION and client.standing != states.CUT_OFF:
        shared.to_peer.send_write(client, xid, op, b"")
    else:
        shared.logins.expired[client] |= op in RESTORE_WATCHES
        shared.metrics.denied.add(OP_LABELS.get(op, "NA"))
        client.reply(xid, Err.NO_AUTH)


def _int_at(data: bytes, at: int) -> int:
    return int.from_bytes(data[at : at + 4], "big", signed=True)
