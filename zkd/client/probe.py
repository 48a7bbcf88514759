"""What a port speaks that does not answer four-letter words: looked into after that has failed."""

from __future__ import annotations

import contextlib
import socket
import ssl

WITHIN_S = 1.0
TLS, HTTP = "TLS", "HTTP"


def spoken_at(host: str, port: int, within_s: float = WITHIN_S) -> str:
    """TLS, HTTP, or empty if it is neither or does not answer in time.

    A client port logs a warning for a greeting in TLS or HTTP, so it must not get one.
    """
    if _may_be_a_client_port(host, port, within_s):
        return ""
    with contextlib.suppress(OSError):
        if _speaks_tls(host, port, within_s):
            return TLS
    with contextlib.suppress(OSError):
        if _speaks_http(host, port, within_s):
            return HTTP
    return ""


def _may_be_a_client_port(host: str, port: int, within_s: float) -> bool:
    """TLS and HTTP wait for more after four letters, but refuse a whole line at once."""
    try:
        with socket.create_connection((host, port), within_s) as connection:
            connection.sendall(b"ruok\r\n\r\n")
            return connection.recv(4) in (b"imok", b"ruok")
    except ConnectionError:
        return False
    except OSError:
        return True


def _speaks_tls(host: str, port: int, within_s: float) -> bool:
    """Whatever certificate it has: nothing is sent that has to stay secret."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with socket.create_connection((host, port), within_s) as connection:
        try:
            context.wrap_socket(connection, server_hostname=host).close()
        except ssl.SSLError as error:
            return "ALERT" in (error.reason or "")  # it answers in TLS that it refuses
    return True


def _speaks_http(host: str, port: int, within_s: float) -> bool:
    with socket.create_connection((host, port), within_s) as connection:
        connection.sendall(f"HEAD / HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
        return connection.recv(5) == b"HTTP/"
