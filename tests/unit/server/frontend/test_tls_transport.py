"""A client's TLS, with no socket below."""

from __future__ import annotations

import ssl
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.harness.certificates import Authority
from zkd.server.frontend.connections.tls import TlsTransport


class Socket:
    """A transport whose client takes nothing: `close` does not end it."""

    def __init__(self) -> None:
        self.aborted = self.closing = False

    def write(self, data: bytes) -> None:
        pass

    def is_closing(self) -> bool:
        return self.closing

    def close(self) -> None:
        self.closing = True

    def abort(self) -> None:
        self.aborted = True


def shaken_hands(server_file: Path) -> tuple[ssl.SSLObject, ssl.MemoryBIO, ssl.MemoryBIO]:
    """A server's side whose handshake is done, its input and its output."""
    accepting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    accepting.load_cert_chain(server_file)
    connecting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    connecting.check_hostname = False
    connecting.verify_mode = ssl.CERT_NONE
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    server = accepting.wrap_bio(to_server, to_client, server_side=True)
    client = connecting.wrap_bio(to_client, to_server)
    for side in (client, server, client, server):
        try:
            side.do_handshake()
        except ssl.SSLWantReadError:
            pass
    return server, to_server, to_client


@pytest.mark.parametrize("nonsense", [b"GET / HTTP/1.1\r\n\r\n", b"\x17\x03\x03\0\x20" + bytes(32)])
def test_what_is_written_to_a_client_that_broke_tls_ends_him_alone(
    tmp_path: Path, nonsense: bytes
) -> None:
    """An event for him came from the loop: its error ended the front-end, with all its clients."""
    log = SimpleNamespace(warning=lambda event, **more: None)
    port: Any = SimpleNamespace(log=log)
    client = TlsTransport(port, secure=True)
    client.transport = below = Socket()
    client._tls, client._in, client._out = shaken_hands(Authority(tmp_path).issue("server"))
    client.connection = SimpleNamespace(eof_received=lambda: False)
    client.write(b"\0\0\0\4ping")
    client.data_received(nonsense)
    assert below.closing
    client.write(b"\0\0\0\4ping")
    assert below.aborted
