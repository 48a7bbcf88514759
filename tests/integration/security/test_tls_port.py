"""The client port with TLS: who gets in, as whom, and what the log says of the others."""

from __future__ import annotations

import re
import resource
import socket
import ssl
import struct
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.security import make_acl

from tests.harness.certificates import Authority
from tests.harness.commands import zkd_process
from tests.harness.secured import WITHIN_S, TlsServer, is_cut_off, tls_server
from tests.harness.servers import later_states
from tests.harness.waiting import until
from tests.harness.wire import connect_request, frame
from zkd.base.jute.protocol import Op
from zkd.testing.ports import HOST

SUPER = "CN=root,O=zkd"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TlsServer]:
    """Both ports, and the plain one for both kinds of clients; two front-ends."""
    options: dict[str, object] = {
        "X509AuthenticationProvider__superUser": SUPER,
        "client__portUnification": "true",
        "ssl__handshakeDetectionTimeoutMillis": "1500",
        "frontends": "2",
    }
    with tls_server(tmp_path_factory.mktemp("tls"), **options) as running:
        yield running


def log_of(server: TlsServer, *parts: str) -> list[str]:
    """Lines of the server's log with all of these in them."""
    lines = server.server.log.read_text().splitlines()
    return [line for line in lines if all(part in line for part in parts)]


def test_a_client_is_known_by_its_certificate(server: TlsServer) -> None:
    mine = make_acl("x509", "CN=client,O=zkd", all=True)
    with server.client() as client, server.client(server.ca.issue("other")) as other:
        client.create("/x509", b"x" * 300_000, acl=[mine])
        assert client.get("/x509")[0] == b"x" * 300_000
        with pytest.raises(NoAuthError):
            other.get("/x509")
        with server.client(server.ca.issue("root")) as root:
            assert root.get("/x509")[1].dataLength == 300_000
            root.delete("/x509")


def test_the_shell_over_tls(server: TlsServer) -> None:
    files = ["--ca", str(server.ca.trusted), "--cert", str(server.client_file)]
    done = zkd_process("shell", "-s", server.hosts, *files, "whoami", status=None, timeout=60)
    assert "x509: CN=client,O=zkd" in done.stdout, done.stderr


def test_a_subtree_over_tls(server: TlsServer, tmp_path: Path) -> None:
    """Many small answers share a record of TLS, and large ones need many records."""
    with server.client() as client:
        client.create("/subtree")
        with client.transaction() as transaction:
            for i in range(990):
                transaction.create(f"/subtree/{i}", b"x" * 100)
        for i in range(10):
            client.create(f"/subtree/large-{i}", b"x" * 300_000)

        def zkd(*arguments: object) -> str:
            files = ("--ca", server.ca.trusted, "--cert", server.client_file)
            command = [sys.executable, "-m", "zkd", *arguments, "-s", server.hosts, *files]
            done = subprocess.run(
                list(map(str, command)), capture_output=True, text=True, timeout=60, check=False
            )
            assert done.returncode == 0, done.stderr
            return done.stdout

        file = tmp_path / "subtree.jsonl"
        assert zkd("subtree", "export", "/subtree", "--output", file).startswith("wrote 1001 ")
        assert zkd("subtree", "import", file, "--into", "/subtree-2").startswith("1001 created")
        assert zkd("subtree", "import", file, "--overwrite", "--into", "/subtree-2").endswith(
            "0 created, 0 changed, 0 deleted, 1001 unchanged\n"
        )


def test_connections_beyond_the_limit_of_open_files_are_refused(server: TlsServer) -> None:
    front_ends = [pid for name, pid in server.server.pids().items() if name.startswith("frontend")]
    limits = resource.prlimit(front_ends[0], resource.RLIMIT_NOFILE)
    connections: list[socket.socket] = []
    for pid in front_ends:
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (96, limits[1]))
    try:
        for _ in range(160):
            connections.append(socket.create_connection((HOST, server.port), WITHIN_S))
        until(lambda: log_of(server, "client.refused", "Too many open files - max is 96"))
    finally:
        for connection in connections:
            connection.close()
        for pid in front_ends:
            resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)
    until(lambda: server.word(b"ruok") == "imok")
    assert set(front_ends) <= set(server.server.pids().values())


def test_four_letter_words_over_tls(server: TlsServer) -> None:
    assert server.word(b"ruok") == "imok"
    until(lambda: server.word(b"srvr").startswith("Zookeeper version"))
    assert server.word(b"ruok", server.server.port) == "imok"
    assert len(server.metrics()) > 300


def test_one_port_takes_both_kinds(server: TlsServer) -> None:
    port = server.server.port
    with server.client(port=port) as client:
        client.create("/both")
        plain = KazooClient(f"{HOST}:{port}")
        plain.start(WITHIN_S)
        try:
            assert plain.exists("/both")
            client.delete("/both")
        finally:
            plain.stop()
            plain.close()


def test_a_client_that_is_silent_at_first_is_taken_for_a_plain_one(server: TlsServer) -> None:
    before = int(server.metrics()["zk_non_mtls_local_conn_count"])
    with closing(socket.create_connection((HOST, server.server.port))) as connection:
        until(lambda: int(server.metrics()["zk_non_mtls_local_conn_count"]) > before)
        connection.sendall(b"ruok")
        assert connection.recv(10) == b"imok"


def test_who_does_not_get_in_is_told_why_in_the_log(server: TlsServer, tmp_path: Path) -> None:
    """No certificate, one of another authority, an old one, no TLS at all."""
    before = int(server.metrics()["zk_unsuccessful_handshake"])
    strangers = {
        "peer did not return a certificate": None,
        "unable to get local issuer certificate": Authority(tmp_path, "Other CA").issue("stranger"),
        "certificate has expired": server.ca.issue("late", days=-1),
    }
    for reason, own in strangers.items():
        with closing(server.connect(own)) as connection:
            assert is_cut_off(connection)
        until(lambda reason=reason: log_of(server, "client.tls_refused", reason))  # type: ignore[misc]
    with closing(socket.create_connection((HOST, server.port))) as connection:
        connection.sendall(b"ruok\r\n\r\n")
        assert is_cut_off(connection)
    assert int(server.metrics()["zk_unsuccessful_handshake"]) == before + 4
    assert server.metrics()["zk_outstanding_tls_handshake"] == "0"


def test_new_certificates_cost_no_connection(server: TlsServer) -> None:
    """They are changed while clients are at work: those go on, whoever comes sees the new one."""
    with server.client() as client:
        states = later_states(client)
        client.create("/load")
        over = threading.Event()
        done: list[int] = []

        def work() -> None:
            while not over.is_set():
                client.set("/load", b"%d" % len(done))
                done.append(client.get("/load")[1].version)

        worker = threading.Thread(target=work)
        worker.start()
        try:
            for _ in range(3):
                server.ca.issue("server")
                new = ssl.PEM_cert_to_DER_cert(_certificate(server.ca.folder / "server.pem"))
                until(lambda new=new: _shown(server) == new)  # type: ignore[misc]
        finally:
            over.set()
            worker.join()
        assert states == []
        assert done == list(range(1, len(done) + 1))
        client.delete("/load")
    assert log_of(server, "tls.reloaded")


def _certificate(path: Path) -> str:
    text = path.read_text()
    return text[text.index("-----BEGIN CERT") :]


def _shown(server: TlsServer) -> bytes | None:
    """The certificate that a new client sees."""
    with closing(server.connect(server.client_file)) as connection:
        return connection.getpeercert(binary_form=True)


def test_a_restarted_front_end_takes_over(server: TlsServer) -> None:
    with server.client() as client:
        client.create("/again", ephemeral=True)
        for name in ("frontend 1", "frontend 2"):
            server.server.kill(name)
        assert client.retry(client.exists, "/again")


def test_limits_of_handshakes_and_names_of_clients(tmp_path: Path) -> None:
    options: dict[str, object] = {
        "netty__server__outstandingHandshake__limit": "2",
        "ssl__clientHostnameVerification": "true",
        "maxClientCnxns": "4",
        "frontends": "1",
    }
    with tls_server(tmp_path, **options) as server:
        silent = [socket.create_connection((HOST, server.port)) for _ in range(3)]
        assert is_cut_off(silent[2])
        for connection in silent:
            connection.close()
        until(lambda: _word_or_nothing(server, b"ruok") == "imok")
        assert server.metrics()["zk_tls_handshake_exceeded"] != "0"
        with closing(server.connect(server.ca.issue("elsewhere", ["10.1.1.1"]))) as connection:
            assert is_cut_off(connection)
        named = re.compile(rf'reason="[^"]*{HOST}')
        until(lambda: any(map(named.search, log_of(server, "client.tls_refused"))))

        here = [server.connect(server.client_file) for _ in range(4)]
        with pytest.raises((ssl.SSLError, ConnectionError)):
            server.connect(server.client_file)
        for connection in here:
            connection.close()


def test_a_client_on_the_loopback_interface_may_be_named_localhost(tmp_path: Path) -> None:
    with tls_server(tmp_path, ssl__clientHostnameVerification="true") as server:
        with closing(server.connect(server.ca.issue("local", ["localhost"]))) as connection:
            connection.sendall(b"ruok")
            assert connection.recv(4) == b"imok"
        with closing(server.connect(server.ca.issue("other", ["other.invalid"]))) as connection:
            assert is_cut_off(connection)


def _word_or_nothing(server: TlsServer, word: bytes) -> str:
    try:
        return server.word(word)
    except ssl.SSLError, ConnectionError:
        return ""


def test_the_last_frame_has_a_record_of_its_own(server: TlsServer) -> None:
    """For clients that take one frame whenever their socket is readable: the C client does."""
    pings = frame(struct.pack(">ii", -2, Op.PING)) * 3
    with closing(server.connect(server.client_file)) as connection:
        connection.settimeout(WITHIN_S)
        connection.sendall(frame(connect_request()))
        assert len(connection.recv(65536)) == 41
        connection.sendall(pings)
        record = b""
        got = 0
        while got < 3 * 20:  # recv hands out one record
            record = connection.recv(65536)
            got += len(record)
        assert len(record) == 20
