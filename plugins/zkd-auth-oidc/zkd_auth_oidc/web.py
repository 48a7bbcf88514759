"""Requests to the identity provider, limited in time and size. Redirects are not followed."""

from __future__ import annotations

import contextlib
import http.client
import ipaddress
import json
import socket
import ssl
import threading
import time
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import urlencode, urlsplit

from zkd.plugins.api import Unavailable

ANSWER_BYTES_MAX: Final = 1 << 20
ADDRESSES_MAX: Final = 4
"""The number of a host's addresses among which the time for connecting is divided."""


def is_safe_url(url: str) -> bool:
    """Return whether `url` is https, or http on loopback, and has no user and no fragment."""
    try:
        parts = urlsplit(url)
        if not parts.hostname or parts.port == 0 or "@" in parts.netloc or "#" in url:
            return False
        if parts.scheme == "http":
            return parts.hostname == "localhost" or ipaddress.ip_address(parts.hostname).is_loopback
    except ValueError:
        return False
    return parts.scheme == "https"


def request(
    url: str,
    tls: ssl.SSLContext,
    deadline: float,
    form: Mapping[str, str] | None = None,
    authorization: str | None = None,
) -> tuple[int, dict[str, Any]]:
    """GET `url`, or POST `form` to it. Return the status and the JSON object, {} if there is none.

    Raises Unavailable if there is no whole answer by the monotonic time `deadline`.
    """
    parts = urlsplit(url)
    headers = {"Accept": "application/json", "User-Agent": "zkd-auth-oidc"}
    if form is not None:
        headers["Content-Type"] = "application/x-www-form-urlencoded"
    if authorization is not None:
        headers["Authorization"] = authorization
    try:
        with contextlib.ExitStack() as stack:
            left_s = max(deadline - time.monotonic(), 0.001)
            # Each address gets its share, so that one that drops packets does not hide the others.
            addresses = socket.getaddrinfo(parts.hostname, parts.port, type=socket.SOCK_STREAM)
            share_s = left_s / min(len(addresses), ADDRESSES_MAX)
            connection = (
                http.client.HTTPSConnection(parts.netloc, timeout=share_s, context=tls)
                if parts.scheme == "https"
                else http.client.HTTPConnection(parts.netloc, timeout=share_s)
            )
            stack.callback(connection.close)
            connection.connect()
            connection.sock.settimeout(left_s)
            # A socket's timeout applies to each read, so it does not end an answer that trickles.
            timer = threading.Timer(deadline - time.monotonic(), _cut, [connection.sock])
            timer.daemon = True
            timer.start()
            stack.callback(timer.cancel)
            target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
            if form is None:
                connection.request("GET", target, None, headers)
            else:
                connection.request("POST", target, urlencode(form), headers)
            response = stack.enter_context(connection.getresponse())
            body = response.read(ANSWER_BYTES_MAX + 1)
    except (OSError, ValueError, http.client.HTTPException) as error:
        late = time.monotonic() >= deadline
        raise Unavailable(f"{url}: {'timed out' if late else repr(error)[:300]}") from None
    if time.monotonic() >= deadline:
        raise Unavailable(f"{url}: timed out")
    if len(body) > ANSWER_BYTES_MAX:
        raise Unavailable(f"{url}: the answer has more than {ANSWER_BYTES_MAX} bytes")
    try:
        document = json.loads(body)
    except (ValueError, RecursionError):
        document = None
    return response.status, document if isinstance(document, dict) else {}


def get(url: str, tls: ssl.SSLContext, deadline: float) -> dict[str, Any]:
    """Return the JSON object at `url`. Raises Unavailable."""
    status, document = request(url, tls, deadline)
    if status != 200 or not document:
        raise Unavailable(f"{url}: expected status 200 with a JSON object, got status {status}")
    return document


def _cut(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        socket.socket.shutdown(connection, socket.SHUT_RDWR)  # below TLS, which another thread uses
