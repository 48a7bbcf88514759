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
from email.utils import parsedate_to_datetime
from typing import Any, Final
from urllib.parse import urlencode, urlsplit

from zkd.plugins.api import Unavailable
from zkd_auth_oidc.connecting import connect, left_s

TIMED_OUT: Final = "timed out"
ANSWER_BYTES_MAX: Final = 1 << 20
JSON: Final = "application/json"


class Unexpected(Unavailable):
    """Raised for an answer without the document. `pause_s` is its Retry-After, or 0."""

    def __init__(self, message: str, status: int, pause_s: float) -> None:
        super().__init__(message)
        self.status = status
        self.pause_s = pause_s


class WrongSettings(Unavailable):
    """Raised for a failure that lasts until the operator corrects a setting, unlike an outage."""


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
    status, _, body = exchange(url, tls, deadline, form, authorization, JSON)
    return status, read_object(body)


def get(
    url: str,
    tls: ssl.SSLContext,
    deadline: float,
    authorization: str | None = None,
    accept: str = JSON,
) -> dict[str, Any]:
    """Return the JSON object at `url`. Raises Unavailable, or its subclass Unexpected.

    The answer's media type is not checked, because static sites send keys with any type.
    """
    status, headers, body = exchange(url, tls, deadline, None, authorization, accept)
    if status == 200 and (document := read_object(body)):
        return document
    message = f"{url}: expected status 200 with a JSON object, got status {status}"
    if "Location" in headers:
        message += f" with a redirect to {headers['Location'].partition('?')[0]!r:.200}"
    raise Unexpected(message, status, _pause_s(headers.get("Retry-After", "")))


def read_object(data: bytes) -> dict[str, Any]:
    """Return the JSON object in `data`, or {} if `data` is not a JSON object."""
    try:
        document = json.loads(data)
    except ValueError, RecursionError:
        return {}
    return document if isinstance(document, dict) else {}


def exchange(
    url: str,
    tls: ssl.SSLContext,
    deadline: float,
    form: Mapping[str, str] | None,
    authorization: str | None,
    accept: str,
) -> tuple[int, http.client.HTTPMessage, bytes]:
    """Return the status, the headers and the body of an answer. Raises Unavailable."""
    parts = urlsplit(url)
    headers = {"Accept": accept, "Cache-Control": "no-cache", "User-Agent": "zkd-auth-oidc"}
    if form is not None:
        headers["Content-Type"] = "application/x-www-form-urlencoded"
    if authorization is not None:
        if not (authorization.isascii() and authorization.isprintable()):
            raise Unavailable(f"{url}: the token for this request has invalid characters")
        headers["Authorization"] = authorization
    try:
        with contextlib.ExitStack() as stack:
            host, is_secure = parts.hostname or "", parts.scheme == "https"
            port = parts.port or (443 if is_secure else 80)
            link = stack.enter_context(connect(host, port, deadline))
            link.settimeout(left_s(deadline))
            if is_secure:
                link = stack.enter_context(tls.wrap_socket(link, server_hostname=host))
            # A socket's timeout applies to each read, so it does not end an answer that trickles.
            timer = threading.Timer(left_s(deadline), _cut, [link])
            timer.daemon = True
            timer.start()
            stack.callback(timer.cancel)
            connection = http.client.HTTPConnection(parts.netloc)
            connection.sock = link
            target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
            if form is None:
                connection.request("GET", target, None, headers)
            else:
                connection.request("POST", target, urlencode(form), headers)
            response = stack.enter_context(connection.getresponse())
            body = response.read(ANSWER_BYTES_MAX + 1)
            left_s(deadline)
    except ssl.SSLCertVerificationError as error:
        raise WrongSettings(
            f"{url}: CERTIFICATE_VERIFY_FAILED, {error.verify_message.rstrip('.')}; check "
            "plugin.auth.oidc.caFile and the host name"
        ) from None
    except (OSError, ValueError, http.client.HTTPException) as error:
        reason = TIMED_OUT if time.monotonic() >= deadline else repr(error)[:300]
        raise Unavailable(f"{url}: {reason}") from None
    if len(body) > ANSWER_BYTES_MAX:
        raise Unavailable(f"{url}: the answer has more than {ANSWER_BYTES_MAX} bytes")
    return response.status, response.headers, body


def _pause_s(retry_after: str) -> float:
    """Return the seconds that a Retry-After asks for, as a number or a date (RFC 9110, 10.2.3)."""
    with contextlib.suppress(ValueError, OverflowError):
        if retry_after.strip().isdecimal():
            return float(retry_after)
        return max(parsedate_to_datetime(retry_after).timestamp() - time.time(), 0.0)
    return 0.0


def _cut(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        socket.socket.shutdown(connection, socket.SHUT_RDWR)  # below TLS, which another thread uses
