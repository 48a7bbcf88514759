"""The frames with which a client opens a session and authenticates. The caller does the I/O."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from itertools import count
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Reader, buffer
from zkd.base.jute.protocol import Op
from zkd.base.jute.records import AuthPacket, ConnectRequest, ReplyHeader, SASLToken
from zkd.base.sasl.digest import CLIENTS, DigestClient, keys
from zkd.base.sasl.gss import GssClient, KerberosLogin
from zkd.base.sasl.mechanism import Mechanism, SaslFailed
from zkd.ops.client.requests import WireRequest

SERVICE: Final = "zookeeper"
AUTH_XID: Final = -4
TIMEOUT_MAX_MS: Final = 2**31 - 1
NO_PASSWORD: Final = bytes(16)

Exchange = Generator[bytes, bytes]
"""Yields each frame to send. It is sent the reply without its length, or b"" if the server has
closed the connection."""


def greeting(
    timeout_ms: int,
    session_id: int = 0,
    password: bytes = NO_PASSWORD,
    last_zxid: int = 0,
    read_only: bool = False,
) -> bytes:
    """Return the first frame of a connection. Without `session_id` it asks for a new session."""
    timeout_ms = min(timeout_ms, TIMEOUT_MAX_MS)
    request = ConnectRequest(0, last_zxid, timeout_ms, session_id, password, read_only)
    return buffer(request.encode())


def auth(scheme: str, credential: str) -> WireRequest:
    """Build the request of a login without SASL. Its xid has to be AUTH_XID."""
    secret = credential.encode("utf-8", "surrogateescape")
    return WireRequest(Op.AUTH, AuthPacket(0, scheme, secret).encode())


def log_in(logins: Sequence[tuple[str, str]], host: str) -> Exchange:
    """Log in with each scheme and credential. A connection has at most one SASL login, its first.

    Raises SaslFailed if a login fails, and ConnectionResetError if the connection is lost.
    """
    for credential in [credential for scheme, credential in logins if scheme == "sasl"][:1]:
        try:
            yield from _by_sasl(_mechanism(credential, host))
        except (OperatorError, ConnectionResetError) as error:
            raise SaslFailed(str(error)) from None
    for scheme, credential in logins:
        if scheme != "sasl":
            _accepted((yield auth(scheme, credential).frame(AUTH_XID)))


def _mechanism(credential: str, host: str) -> Mechanism:
    """Return DIGEST-MD5 for `user:password`, and otherwise Kerberos with the caller's ticket."""
    user, colon, password = credential.partition(":")
    if colon:
        return DigestClient(CLIENTS, user, keys(user, CLIENTS.realm, password))
    return GssClient(KerberosLogin(), f"{SERVICE}/{host}")


def _by_sasl(login: Mechanism) -> Exchange:
    xids = count(1)
    token = login.step(b"")
    while token is not None:
        reply = _accepted((yield WireRequest(Op.SASL, SASLToken(token).encode()).frame(next(xids))))
        if login.done:
            return
        challenge = SASLToken.decode(reply).token
        if not challenge:
            raise SaslFailed("the server does not support SASL authentication")
        token = login.step(challenge)


def _accepted(reply: bytes) -> Reader:
    """Check the header of a reply, and return a reader of the rest."""
    if not reply:
        raise ConnectionResetError("the server closed the connection")
    reader = Reader(reply)
    if err := ReplyHeader.decode(reader).err:
        raise SaslFailed(f"the server rejected the credentials with error {err}")
    return reader
