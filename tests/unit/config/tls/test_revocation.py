"""Revocation covers the whole chain in every context, and gaps in the lists are reported."""

from __future__ import annotations

import os
import ssl
from contextlib import suppress
from unittest import mock

import pytest

from tests.harness.certificates import client_context, handshake, root, settings
from tests.harness.errors import matches, raises
from zkd import config
from zkd.base.errors import OperatorError
from zkd.config.tls import handshakes
from zkd.config.tls.authority import now
from zkd.config.tls.contexts import Set, Stores, new_context, server_context, sets_of
from zkd.config.tls.coverage import Coverage
from zkd.ops.client.java_client import JavaClient
from zkd.ops.client.tls import Tls
from zkd.plugins import support
from zkd.server.admin.certificates import DAY_S, Certificates


class Pki:
    """Root has signed Good and Stolen, and Stolen has signed Sub. Each of the three has a peer."""

    def __init__(self, folder):
        top = root(folder)
        good, stolen = top.below("Good"), top.below("Stolen")
        cas = {"root": top, "good": good, "stolen": stolen, "sub": stolen.below("Sub")}
        self.peers = {name: cas[name].issue(f"of-{name}") for name in ("good", "stolen", "sub")}
        self.file = folder / "store.pem"
        self.parts = {name: ca.trusted.read_bytes() for name, ca in cas.items()}
        self.parts |= {f"{name}.crl": ca.revoke() for name, ca in cas.items()}
        self.parts |= {
            "lists": b"".join(cas[name].revoke() for name in self.peers),
            "revoking": top.revoke(stolen.trusted),
            "revoking.expired": top.revoke(stolen.trusted, age_days=11),
            "foreign": good.revoke(stolen.trusted),
            "good.revoking": good.revoke(self.peers["good"]),
            "good.expired": good.revoke(age_days=11),
            "good.expiring": good.revoke(age_days=8),
            "good.future": good.revoke(age_days=-3),
            "good.other-key": top.below("Good").revoke(),
            "damaged": b"-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n",
        }

    def store(self, parts):
        self.file.write_bytes(b"".join(self.parts[name] for name in parts.split()))
        return self.file

    def settings(self, parts):
        return settings(self.peers["good"], self.store(parts), crl=True)

    def config(self, parts, **more):
        keys = stores("ssl.", self.peers["good"], self.store(parts))
        return config.load(None, {"secureClientPort": "2281", "ssl.crl": "true", **keys, **more})


@pytest.fixture
def pki(tmp_path):
    return Pki(tmp_path)


def stores(prefix, own, trusted):
    return {f"{prefix}keyStore.location": str(own), f"{prefix}trustStore.location": str(trusted)}


def presenting(peer):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(peer)
    return context


def serving(peer):
    return server_context(settings(peer, None, client_auth="none"), "ssl.")


def listening(trusted, peer):
    return server_context(settings(peer, trusted, crl=True), "ssl."), presenting(peer)


def metrics(trusted, peer):
    return support.metrics_tls(stores("metricsProvider.ssl.", peer, trusted)), presenting(peer)


def connecting(trusted, peer):
    return serving(peer), client_context(settings(None, trusted, crl=True), "ssl.quorum.")


def command(trusted, peer):
    return serving(peer), Tls(str(trusted)).context


def command_with_config(trusted, peer):
    loaded = config.load(None, {"ssl.trustStore.location": str(trusted), "ssl.crl": "true"})
    return serving(peer), Tls(config=loaded).context


def zkcli(trusted, peer):
    return serving(peer), JavaClient({"ssl.trustStore.location": str(trusted)}).tls().context


def plugin(trusted, peer):
    context = new_context(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=trusted.read_text())
    support.refuse_revoked(context, trusted.read_bytes())
    return serving(peer), context


def admitted(pki, side, parts):
    names = []
    for name, peer in pki.peers.items():
        with suppress(ssl.SSLCertVerificationError):
            handshake(*side(pki.store(parts), peer))
            names.append(name)
    return " ".join(names)


@pytest.mark.parametrize(
    "side", [listening, metrics, connecting, command, command_with_config, zkcli, plugin]
)
def test_a_revoked_certificate_anywhere_in_the_chain_is_refused(pki, side):
    expected = {
        "root lists root.crl": "good stolen sub",
        "root lists": "good stolen sub",  # enough for release 1.1.0
        "good stolen lists": "good stolen sub",
        "root lists foreign": "good stolen sub",
        "root lists revoking": "good",
        "root lists revoking.expired": "good",
        "root lists root.crl revoking": "good",
        "good stolen lists revoking": "good",
        "root good stolen sub lists revoking": "good",
        "root lists good.revoking": "stolen sub",
    }
    assert {parts: admitted(pki, side, parts) for parts in expected} == expected


def test_only_the_key_crl_requires_a_valid_list(pki):
    parts = "root good.expired stolen.crl"
    for side in (listening, connecting):
        assert admitted(pki, side, parts) == "stolen"
    for side in (metrics, command, command_with_config):
        assert admitted(pki, side, parts) == "good stolen sub"


def test_without_the_key_crl_a_port_ignores_the_lists(pki):
    server = server_context(settings(pki.peers["good"], pki.store("root lists revoking")), "ssl.")
    handshake(server, presenting(pki.peers["stolen"]))


def test_a_damaged_list_is_explained(pki):
    with raises("invalid_store", pki.file):
        server_context(pki.settings("root damaged"), "ssl.")


class Resuming:
    """A client that offers its last session, also after a refusal."""

    def __init__(self, peer, version):
        self.context, self.session = presenting(peer), None
        self.context.maximum_version = version
        self.open = []  # OpenSSL drops the session of a connection that ends without a shutdown

    def visit(self, server):
        to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
        ours = self.context.wrap_bio(to_client, to_server, session=self.session)
        theirs = server.wrap_bio(to_server, to_client, server_side=True)
        self.open += [ours, theirs]
        result = None
        while result is None:
            with suppress(ssl.SSLWantReadError):
                ours.do_handshake()
            try:
                theirs.do_handshake()
                result = "resumed" if theirs.session_reused else "admitted"
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLCertVerificationError:
                result = "refused"
        with suppress(ssl.SSLError):
            ours.read()
        self.session = ours.session
        return result


@pytest.mark.parametrize(
    ("version", "tickets"),
    [
        (ssl.TLSVersion.TLSv1_3, True),
        (ssl.TLSVersion.TLSv1_2, True),
        (ssl.TLSVersion.TLSv1_2, False),
    ],
)
def test_a_revoked_peer_resumes_no_session(pki, version, tickets):
    port = Stores(pki.settings("root lists"), "ssl.", tickets=tickets)
    good, stolen = (Resuming(pki.peers[name], version) for name in ("good", "stolen"))
    for client in (good, stolen):
        assert [client.visit(port.server) for _ in range(2)] == ["admitted", "resumed"]
    pki.store("root lists revoking")
    assert port.look(now=True)
    assert [good.visit(port.server) for _ in range(2)] == ["admitted", "resumed"]
    assert [stolen.visit(port.server) for _ in range(2)] == ["refused", "refused"]


def test_too_many_peers_cost_only_a_full_handshake(pki, monkeypatch):
    monkeypatch.setattr(handshakes, "ADMITTED_MAX", 1)
    port = Stores(pki.settings("root lists"), "ssl.", tickets=True)
    first, second = (Resuming(pki.peers[name], ssl.TLSVersion.TLSv1_3) for name in ("good", "sub"))
    results = [client.visit(port.accepting()) for client in (first, second, first, first)]
    assert results == ["admitted", "admitted", "admitted", "resumed"]


@pytest.mark.parametrize(
    ("parts", "wrong", "text"),
    [
        ("good good.crl", None, ""),
        ("root lists revoking", None, ""),
        ("good good.expired good.crl good.future", None, ""),
        ("good", True, "no_revocation_list CN=Good"),
        ("good good.other-key", True, "no_revocation_list CN=Good"),
        ("root root.crl", True, "no_revocation_list CN=Good"),
        ("root good.crl", False, "no_revocation_list CN=Root"),
        ("good stolen good.crl", False, "no_revocation_list CN=Stolen"),
        ("good good.expiring", False, "expires_soon CN=Good"),
        ("good good.expired", True, "expired CN=Good"),
        ("good good.crl revoking.expired", True, "expired CN=Root"),
        ("good good.future", True, "not_yet_valid CN=Good"),
        ("good stolen good.crl revoking", False, "revoked CN=Stolen"),
        ("good good.revoking", True, "revoked"),
    ],
)
def test_gaps_in_the_lists_are_found(pki, parts, wrong, text):
    members = Set("ssl.quorum.", pki.settings(parts), mutual=True, requires_lists=True)
    found = [(one.wrong, matches(one, *text.split())) for one in Coverage(members).findings(now())]
    assert found == ([(wrong, True)] if text else [])


def test_a_port_that_asks_for_no_certificate_needs_no_list(pki):
    [clients] = sets_of(pki.config("good", **{"ssl.clientAuth": "none"}))
    assert not list(Coverage(clients).findings(now()))


def test_the_log_and_the_metrics_follow_the_lists_in_use(pki):
    log, file = mock.Mock(), str(pki.file)
    watcher = Certificates(log, pki.config("good"))

    def look(at, parts=None):
        log.reset_mock()
        if parts:
            pki.store(parts)
        watcher.look(at)
        events = [call.args[0] for call in log.method_calls if "revocation" in call.args[0]]
        return events, watcher.list_problems()[file], round(watcher.lists_left()[file] / DAY_S)

    assert look(0) == (["revocation.refuses_peers"], 1, 0)
    assert look(100, "good good.expiring") == (["revocation.needs_update"], 1, 2)
    assert look(200, "good good.crl damaged") == ([], 1, 2)
    assert look(200 + DAY_S) == (["revocation.needs_update"], 1, 2)
    assert look(300 + DAY_S, "good good.crl") == ([], 0, 10)


def test_the_metrics_notice_a_new_list_with_the_old_modification_time(pki):
    """All files of a Nix store or of a reproducible image have the same time."""
    watcher = Certificates(mock.Mock(), pki.config("good"))
    for at, parts, problems in ((0, "good good.crl", 0), (100, "good", 1)):
        os.utime(pki.store(parts), (1, 1))
        watcher.look(at)
        assert watcher.list_problems() == {str(pki.file): problems}


def test_a_new_list_applies_once_its_permissions_are_corrected(pki):
    port = Stores(pki.settings("root lists"), "ssl.")
    handshake(port.server, presenting(pki.peers["stolen"]))
    pki.store("root lists revoking").chmod(0)
    denied = OperatorError("Permission denied")  # root could read the file
    with mock.patch("zkd.config.tls.contexts.read_trusted", side_effect=denied):
        assert not port.look(now=True)
    pki.file.chmod(0o640)
    port.look(now=True)
    with pytest.raises(ssl.SSLCertVerificationError, match="revoked"):
        handshake(port.server, presenting(pki.peers["stolen"]))


def test_a_revoked_ca_above_the_anchor_counts_only_with_its_certificate(pki):
    assert admitted(pki, listening, "sub lists revoking") == "sub"
    assert admitted(pki, listening, "stolen sub lists revoking") == ""
