"""How `zkd shell` logs in by SASL: with the server's own mechanisms, where kazoo wants packages."""

from __future__ import annotations

from typing import Any

from kazoo.exceptions import EXCEPTIONS, AuthFailedError, ConnectionDropped
from kazoo.protocol.serialization import SASL

from zkd.base.errors import OperatorError
from zkd.sasl.digest import CLIENTS, DigestClient, keys
from zkd.sasl.gss import GssClient, Login
from zkd.sasl.mechanism import Mechanism, SaslFailed

SERVICE = "zookeeper"


def mechanism(credential: str, host: str) -> Mechanism:
    """By the password of `user:password`; without any, by the caller's Kerberos ticket."""
    user, colon, password = credential.partition(":")
    if colon:
        return DigestClient(CLIENTS, user, keys(user, CLIENTS.realm, password))
    return GssClient(Login(), f"{SERVICE}/{host}")


def log_in(connection: Any, credential: str, host: str, timeout_s: float) -> None:
    """Log in on a connection of kazoo's that has its session. AuthFailedError, with the reason."""
    try:
        _exchange(connection, mechanism(credential, host), timeout_s)
    except (SaslFailed, OperatorError) as error:
        raise AuthFailedError(str(error)) from None
    except ConnectionDropped:
        raise AuthFailedError("the server has closed the connection") from None


def _exchange(connection: Any, login: Mechanism, timeout_s: float) -> None:
    token = login.step(b"")
    xid = 0
    while token is not None:
        xid += 1
        connection._submit(SASL(token), timeout_s, xid)
        header, buffer, offset = connection._read_header(timeout_s)
        if header.err:
            raise AuthFailedError(
                f"the server refuses the login: {EXCEPTIONS[header.err].__name__}"
            )
        if login.done:
            return
        challenge, _ = SASL.deserialize(buffer, offset)
        if not challenge:
            raise AuthFailedError("the server does not support logins by SASL")
        token = login.step(challenge)
