"""Running servers refuse the peers of a revoked CA on every port, and report missing lists."""

from __future__ import annotations

import re
import socket
import ssl

import pytest
from cryptography import x509

from tests.harness.certificates import Authority, by_openssl, root
from tests.harness.commands import zkd_process
from tests.harness.ensemble import Ensemble
from tests.harness.errors import assert_facts
from tests.harness.secured import SCRAPE, zkd
from tests.harness.servers import Server, free_port
from tests.harness.stranger import exchange
from tests.harness.waiting import until
from zkd.config.tls import authority
from zkd.ops.client.server_status import _OWN_CERTIFICATE, _SEE_LOG


def stores(own, trusted, *prefixes):
    files = {"keyStore.location": own, "trustStore.location": trusted}
    return {prefix + key: str(path) for prefix in prefixes for key, path in files.items()}


def presenting(peer):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(peer)
    return context


def answers(port, peer, request=b"srvr"):
    try:
        with (
            socket.create_connection(("127.0.0.1", port), 30) as plain,
            presenting(peer).wrap_socket(plain) as connection,
        ):
            connection.sendall(request)
            return bool(connection.recv(100))
    except ssl.SSLError, ConnectionError:
        return False


def append(path, data):
    path.write_bytes(path.read_bytes() + data)


def test_a_new_list_closes_the_client_admin_and_metrics_ports(tmp_path):
    top = root(tmp_path)
    good, stolen = top.below("Good"), top.below("Stolen")
    own, revoked = good.issue("server"), stolen.issue("revoked")
    append(top.trusted, good.revoke() + stolen.revoke())
    client, admin, metrics = free_port(), free_port(), free_port()
    keys = stores(own, top.trusted, "ssl.", "ssl.quorum.", "metricsProvider.ssl.") | {
        "secureClientPort": client,
        "ssl.crl": "true",
        "ssl.quorum.crl": "true",
        "admin.enableServer": "true",
        "admin.serverPort": admin,
        "admin.forceHttps": "true",
        "admin.needClientAuth": "true",
        "metrics.exporters": "prometheus",
        "metricsProvider.httpPort": -1,
        "metricsProvider.httpsPort": metrics,
    }

    def served(peer):
        web = [answers(port, peer, b"GET / HTTP/1.0\r\n\r\n") for port in (admin, metrics)]
        return [answers(client, peer), *web]

    with Server(keys) as server:
        until(lambda: all(served(revoked)))
        until(lambda: "revocation.needs_update" in server.log.read_text())
        sample = f'zkd_revocation_problems{{file="{top.trusted}"}} 1'.encode()
        until(lambda: sample in exchange(metrics, presenting(own), SCRAPE))
        assert "revocation list" in zkd("status", server.config)
        append(top.trusted, top.revoke(stolen.trusted))
        until(lambda: not any(served(revoked)))
        assert all(served(own))
        until(lambda: "certificate revoked: CN=Stolen" in server.log.read_text())
        assert "Traceback" not in server.log.read_text()
        status = ("status", f"127.0.0.1:{client}", "--ca", tmp_path / "ca.pem", "--cert", own)
        (tmp_path / "ca.pem").write_bytes(good.chain + top.revoke(good.trusted))
        assert "certificate revoked: CN=Good" in zkd(*status, status=1)


def test_the_shell_names_the_cause_and_a_missing_list_is_counted(tmp_path):
    top, port = root(tmp_path), free_port()
    stolen, late, unlisted = map(top.below, ("Stolen", "Late", "Unlisted"))
    append(top.trusted, top.revoke(stolen.trusted) + stolen.revoke() + late.revoke(age_days=11))
    keys = stores(top.issue("server"), top.trusted, "ssl.") | {"ssl.crl": "true"}
    causes = [
        (stolen, "revoked"),
        (late, _OWN_CERTIFICATE["CERTIFICATE_EXPIRED"]),
        (unlisted, _OWN_CERTIFICATE["UNKNOWN_CA"]),
    ]
    with Server(keys | {"secureClientPort": port, "4lw.commands.whitelist": "*"}):
        for ca, cause in causes:
            login = ("-s", f"localhost:{port}", "--ca", top.trusted, "--cert", ca.issue("client"))
            message = " ".join(zkd("shell", *login, "ls", "/", status=1).split())
            assert_facts(message, cause, _SEE_LOG)
            mntr = exchange(port, presenting(top.issue("monitor")), b"mntr")
            assert bool(re.search(rb"list_misses_total\t[1-9]", mntr)) == (ca is unlisted)


def test_members_refuse_a_revoked_anchor_on_both_ports(tmp_path):
    top, trusted = root(tmp_path), tmp_path / "trusted.pem"
    good, stolen = top.below("Good"), top.below("Stolen")
    lists = good.revoke() + stolen.revoke() + top.revoke(stolen.trusted)
    trusted.write_bytes(good.chain + stolen.chain + lists)
    keys = stores(good.issue("server"), trusted, "ssl.quorum.")
    with Ensemble(2, sslQuorum="true", **keys, **{"ssl.quorum.crl": "true"}) as ensemble:
        leader = ensemble.leader()
        quorum, election = map(int, re.findall(r":(\d+)", ensemble.lines[leader])[:2])
        ports = {"learner.refused": quorum, "election.refused": election}
        log = ensemble.servers[leader].log
        for event, port in ports.items():
            assert not answers(port, stolen.issue("revoked"))
            pattern = re.compile(f"{event}.*certificate revoked: CN=Stolen")
            until(lambda pattern=pattern: pattern.search(log.read_text()))


@pytest.mark.parametrize("command", ["config", "tls"])
def test_the_checks_report_a_missing_and_an_expiring_list(tmp_path, command):
    ca, file = Authority(tmp_path), tmp_path / "zoo.cfg"
    keys = {"dataDir": tmp_path, "secureClientPort": free_port(), "ssl.crl": "true"}
    keys |= stores(ca.issue("server"), ca.trusted, "ssl.") | {"admin.enableServer": "false"}
    file.write_text("".join(f"{key}={value}\n" for key, value in keys.items()))
    assert_facts(
        zkd(command, "check", file, "--json", status=1), "no_revocation_list", "CN=Test CA"
    )
    append(ca.trusted, ca.revoke(age_days=9))
    assert_facts(zkd(command, "check", file, "--json"), "expires_soon", "CN=Test CA")


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_flaws_that_java_accepts_cause_no_python_warning(tmp_path):
    ca, own, port = Authority(tmp_path), tmp_path / "own.pem", free_port()
    parts = {x509.NameOID.COUNTRY_NAME: "Unknown", x509.NameOID.COMMON_NAME: "n" * 70}
    name = x509.Name([x509.NameAttribute(*part, _validate=False) for part in parts.items()])
    made = authority.issue(ca.identity, name, ["localhost"], ca.now, 20)
    own.write_bytes(made.key_pem() + made.certificate_pem())
    curve = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")
    append(ca.trusted, by_openssl(tmp_path / "zero.pem", *curve, "-set_serial", "0").read_bytes())
    with Server({"secureClientPort": port, **stores(own, ca.trusted, "ssl.")}) as server:
        login = ("-s", f"localhost:{port}", "--ca", ca.trusted, "--cert", own)
        assert "C=Unknown" in zkd("shell", *login, "whoami")
        until(lambda: "certificate.ends_soon" in server.log.read_text())
        assert "Warning:" not in server.log.read_text()
        assert "Warning:" not in zkd_process("tls", "check", str(server.config)).stderr
