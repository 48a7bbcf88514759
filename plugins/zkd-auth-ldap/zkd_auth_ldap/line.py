"""TCP and TLS to one server, with one deadline. libldap gets the plain end of a socket pair.

libldap cannot be given this job (`ldap_int_tls_start` in tls2.c). Without OPT_CONNECT_ASYNC,
release 2.5.13 spins in the handshake without a time limit. With the option, 2.5.15, 2.6.5 and later
releases fail unless TCP connects at once. No release limits the lookup of a name.
"""

from __future__ import annotations

import contextlib
import io
import selectors
import socket
import ssl
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from zkd.plugins import support
from zkd_auth_ldap.errors import ServerDown

_START_TLS: Final = b"\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037"
"""The extended request of RFC 4511, section 4.14.1, with the message ID 1."""
_HOSTNAME_MISMATCH: Final = 62
"""OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH."""
_PIECE_BYTES: Final = 65536
"""More than a TLS record, so that no decrypted byte stays behind after a read."""


@dataclass(frozen=True)
class Endpoint:
    """One LDAP server."""

    url: str
    starttls: bool

    @property
    def encrypted(self) -> bool:
        return self.starttls or self.url.startswith("ldaps:")


def tls_context(ca_file: str) -> ssl.SSLContext:
    """Return a context that trusts the CAs in a PEM file. Raises OSError or ValueError."""
    return _context(Path(ca_file).read_bytes())


@lru_cache(maxsize=1)
def _context(pem: bytes) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    support.require_forward_secrecy(context)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an issuing CA needs no root
    # The file may be in UTF-16, or start with a byte order mark.
    context.load_verify_locations(cadata=pem.replace(b"\0", b"").decode("ascii", "ignore"))
    support.refuse_revoked(context, pem.replace(b"\0", b""))
    return context


def connect(endpoint: Endpoint, ca_file: str, deadline: float) -> socket.socket:
    """Return a socket that leads to the server, and that is cut at the monotonic `deadline`.

    Raises ServerDown or TimeoutError.
    """
    ready: Future[socket.socket] = Future()

    def carry() -> None:
        with contextlib.ExitStack() as stack:
            try:
                far = stack.enter_context(_opened(endpoint, ca_file, deadline))
                near, given = socket.socketpair()
            except Exception as error:  # noqa: BLE001  raised again in the waiting thread
                if ready.set_running_or_notify_cancel():
                    ready.set_exception(error)
                return
            stack.enter_context(near)
            if not ready.set_running_or_notify_cancel():
                given.close()
                return
            ready.set_result(given)
            with contextlib.suppress(OSError):
                _relay(near, far, deadline)

    threading.Thread(target=carry, name="ldap login", daemon=True).start()
    try:
        with contextlib.suppress(TimeoutError):
            ready.exception(deadline - time.monotonic())
        if ready.cancel():
            raise TimeoutError
        return ready.result()
    except TimeoutError:
        raise
    except ssl.SSLCertVerificationError as error:
        why = error.verify_message.rstrip(".")
        raise ServerDown(f"the certificate is refused ({why}); check tls.ca and url") from None
    except ssl.SSLError as error:
        raise ServerDown(f"TLS failed ({error.reason}); check the scheme and port in url") from None
    except (OSError, UnicodeError) as error:
        why = getattr(error, "strerror", None) or str(error)
        raise ServerDown(f"no connection ({why}); check the server and url") from None


def _opened(endpoint: Endpoint, ca_file: str, deadline: float) -> socket.socket:
    """Return a connection. As in libldap, localhost may have a certificate for this machine."""
    host = urlsplit(endpoint.url).hostname or ""
    try:
        return _opened_as(host, endpoint, ca_file, deadline)
    except ssl.SSLCertVerificationError as error:
        if host != "localhost" or error.verify_code != _HOSTNAME_MISMATCH:
            raise
    return _opened_as(_own_name(), endpoint, ca_file, deadline)


@lru_cache(maxsize=1)
def _own_name() -> str:
    """Return this machine's canonical name (`ldap_pvt_get_fqdn` in util-int.c)."""
    name = socket.gethostname()
    with contextlib.suppress(OSError):
        return socket.getaddrinfo(name, None, flags=socket.AI_CANONNAME)[0][3] or name
    return name


def _opened_as(name: str, endpoint: Endpoint, ca_file: str, deadline: float) -> socket.socket:
    try:
        context = tls_context(ca_file) if endpoint.encrypted else None
    except OSError, ValueError:
        raise ServerDown(f"no CA can be loaded from {ca_file!r}; check tls.ca") from None
    url = urlsplit(endpoint.url)
    port = url.port or (636 if url.scheme == "ldaps" else 389)
    with socket.create_connection((url.hostname, port), _left_s(deadline)) as plain:
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if context is None:
            return plain.dup()
        if endpoint.starttls:
            _start_tls(plain, deadline)
        plain.settimeout(_left_s(deadline))
        return context.wrap_socket(plain, server_hostname=name)


def _start_tls(plain: socket.socket, deadline: float) -> None:
    """Send StartTLS and read exactly its response, so that nothing unencrypted reaches libldap."""

    def read(size: int) -> bytes:
        data = b""
        while len(data) < size:
            plain.settimeout(_left_s(deadline))
            if not (piece := plain.recv(size - len(data))):
                raise ServerDown("the server hung up after StartTLS; check the scheme in url")
            data += piece
        return data

    plain.sendall(_START_TLS)
    message = io.BytesIO(_element(read, 0x30))
    _element(message.read, 0x02)  # the message ID
    code = _element(io.BytesIO(_element(message.read, 0x78)).read, 0x0A)
    if code != b"\0":
        number = int.from_bytes(code)
        raise ServerDown(f"StartTLS is refused (result {number}); enable it, or use ldaps://")


def _element(read: Callable[[int], bytes], tag: int) -> bytes:
    """Return the content of the next BER element. Active Directory writes lengths in long form."""
    head = read(2)
    if len(head) == 2 and head[0] == tag:
        size = int.from_bytes(read(head[1] - 0x80)) if head[1] > 0x80 else head[1]
        if size <= _PIECE_BYTES:
            return read(size)
    raise ServerDown("the answer to StartTLS is not LDAP; check the scheme and port in url")


def _relay(near: socket.socket, far: socket.socket, deadline: float) -> None:
    """Pass bytes in both directions until one side closes. Raises OSError."""
    with selectors.PollSelector() as selector:
        selector.register(near, selectors.EVENT_READ, (near, far))
        selector.register(far, selectors.EVENT_READ, (far, near))
        while True:
            for key, _ in selector.select(_left_s(deadline)):
                source, target = key.data
                source.setblocking(False)
                try:
                    data = source.recv(_PIECE_BYTES)
                except BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError:
                    continue  # a part of a record, or a session ticket
                if not data:
                    return
                target.settimeout(_left_s(deadline))
                target.sendall(data)


def _left_s(deadline: float) -> float:
    left_s = deadline - time.monotonic()
    if left_s <= 0:
        raise TimeoutError
    return left_s
