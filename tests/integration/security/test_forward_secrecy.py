"""No port and no client offers a cipher suite without forward secrecy, unless it is configured."""

from __future__ import annotations

import re
import socket
import ssl

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa

from tests.harness.certificates import Authority, client_context, handshake, settings
from tests.harness.ensemble import Ensemble
from tests.harness.servers import Server, free_port
from tests.harness.waiting import until
from zkd.config import load
from zkd.config.tls import authority
from zkd.ops.client.tls import Tls
from zkd.plugins import support

STATIC, EPHEMERAL = "kRSA", "kECDHE"
SUITE = "TLS_RSA_WITH_AES_128_GCM_SHA256"


@pytest.fixture
def ca(tmp_path):
    return Authority(tmp_path)


@pytest.fixture
def own(ca):
    """A certificate with an RSA key. With other keys, all usual suites have forward secrecy."""
    key, hosts = rsa.generate_private_key(65537, 2048), ["localhost", "127.0.0.1"]
    made = authority.issue(ca.identity, authority.subject("server"), hosts, ca.now, 20, key=key)
    path = ca.folder / "rsa.pem"
    path.write_bytes(made.key_pem() + made.certificate_pem())
    return path


def stores(own, ca, prefix, suites=""):
    files = {"keyStore.location": own, "trustStore.location": ca.trusted, "ciphersuites": suites}
    return {prefix + key: str(value) for key, value in files.items() if value}


def only(suites, protocol, own):
    context = ssl.SSLContext(protocol)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(suites)
    context.load_cert_chain(own)
    return context


def accepts(port, suites, own):
    context = only(suites, ssl.PROTOCOL_TLS_CLIENT, own)
    try:
        with socket.create_connection(("127.0.0.1", port), 30) as plain, context.wrap_socket(plain):
            return True
    except ssl.SSLError, ConnectionError:
        return False


def assert_accepted(ports, own, *, is_configured):
    accepted, refused = (STATIC, EPHEMERAL) if is_configured else (EPHEMERAL, STATIC)
    until(lambda: all(accepts(port, accepted, own) for port in ports))
    assert [port for port in ports if accepts(port, refused, own)] == []


@pytest.mark.parametrize("suites", ["", SUITE])
def test_the_client_admin_and_metrics_ports(ca, own, suites):
    ports = free_port(), free_port(), free_port()
    keys = dict(
        zip(
            ("secureClientPort", "admin.serverPort", "metricsProvider.httpsPort"),
            ports,
            strict=True,
        )
    )
    keys |= {"admin.enableServer": "true", "admin.forceHttps": "true"}
    keys |= {"metrics.exporters": "prometheus", "metricsProvider.httpPort": -1}
    for prefix in ("ssl.", "ssl.quorum.", "metricsProvider.ssl."):
        keys |= stores(own, ca, prefix, suites)
    with Server(keys) as server:
        assert_accepted(ports, own, is_configured=bool(suites))
        commands = Tls(config=load(server.config)).context
        assert handshake(
            only(STATIC if suites else EPHEMERAL, ssl.PROTOCOL_TLS_SERVER, own), commands
        )


@pytest.mark.parametrize("suites", ["", SUITE])
def test_the_quorum_and_election_ports(ca, own, suites):
    with Ensemble(2, sslQuorum="true", **stores(own, ca, "ssl.quorum.", suites)) as ensemble:
        ports = list(map(int, re.findall(r":(\d+)", ensemble.lines[ensemble.leader()])[:2]))
        assert_accepted(ports, own, is_configured=bool(suites))


@pytest.mark.parametrize("kind", ["member", "command", "plugin"])
def test_the_clients(ca, own, kind):
    if kind == "member":
        client = client_context(settings(own, ca.trusted), "ssl.quorum.")
    elif kind == "command":
        client = Tls(str(ca.trusted)).context
    else:
        client = only("DEFAULT", ssl.PROTOCOL_TLS_CLIENT, own)
        support.require_forward_secrecy(client)
    assert handshake(only(EPHEMERAL, ssl.PROTOCOL_TLS_SERVER, own), client).version() == "TLSv1.2"
    with pytest.raises(ssl.SSLError, match="NO_SHARED_CIPHER"):
        handshake(only(STATIC, ssl.PROTOCOL_TLS_SERVER, own), client)
