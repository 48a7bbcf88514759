"""Contexts from every form of store, and what happens when the files change."""

from __future__ import annotations

import re
import shutil
import ssl
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.harness.certificates import (
    PASSWORD,
    Authority,
    client_context,
    handshake,
    settings,
    to_jks,
    to_pkcs12,
    trust_as,
)
from tests.harness.errors import raises
from zkd.config.tls import contexts
from zkd.config.tls.contexts import Stores, server_context


class Told:
    """Keeps what is logged."""

    def __init__(self) -> None:
        self.events: list[tuple[str, dict[str, Any]]] = []

    def info(self, event: str, /, **fields: Any) -> None:
        self.events.append((event, fields))

    warning = info


@pytest.fixture
def ca(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


def common_name(connection: ssl.SSLObject) -> str:
    peer = connection.getpeercert()
    assert peer is not None
    return dict(part[0] for part in peer["subject"])["commonName"]  # type: ignore[arg-type,index,misc]


def test_pem_is_enough_for_both_sides(ca: Authority) -> None:
    server = server_context(settings(ca.issue("server"), ca.trusted), "ssl.")
    client = client_context(settings(ca.issue("client"), ca.trusted), "ssl.")
    done = handshake(server, client)
    assert common_name(done) == "client"
    assert done.version() == "TLSv1.3"


@pytest.mark.needs("java")
@pytest.mark.parametrize("form", ["JKS", "PKCS12"])
@pytest.mark.system
def test_stores_of_java_are_read(ca: Authority, form: str, tmp_path: Path) -> None:
    convert = to_jks if form == "JKS" else to_pkcs12
    secret = tmp_path / "password"
    secret.write_text(PASSWORD + "\n")
    stores = settings(
        convert(ca.issue("server")),
        trust_as(ca.trusted, form),
        key_store_password_path=secret,
        trust_store_password=PASSWORD,
    )
    client = client_context(settings(ca.issue("client"), ca.trusted), "ssl.")
    assert common_name(handshake(server_context(stores, "ssl."), client)) == "client"


@pytest.mark.system
def test_a_jks_store_that_is_pkcs12_is_read(ca: Authority) -> None:
    store = to_pkcs12(ca.issue("server")).rename(ca.folder / "server.jks")
    server_context(settings(store, ca.trusted, key_store_password=PASSWORD), "ssl.")


@pytest.mark.parametrize(
    ("client_auth", "shows", "accepted"),
    [
        ("need", True, True),
        ("need", False, False),
        ("want", False, True),
        ("none", True, True),
    ],
)
def test_client_auth(ca: Authority, client_auth: str, shows: bool, accepted: bool) -> None:
    server = server_context(
        settings(ca.issue("server"), ca.trusted, client_auth=client_auth), "ssl."
    )
    client = client_context(settings(ca.issue("client") if shows else None, ca.trusted), "ssl.")
    if accepted:
        assert bool(handshake(server, client).getpeercert()) == (shows and client_auth != "none")
    else:
        with pytest.raises(ssl.SSLError, match="PEER_DID_NOT_RETURN_A_CERTIFICATE"):
            handshake(server, client)


def test_certificates_of_others_and_old_ones_are_refused(ca: Authority, tmp_path: Path) -> None:
    server = server_context(settings(ca.issue("server"), ca.trusted), "ssl.")
    (tmp_path / "other").mkdir()
    stranger = Authority(tmp_path / "other").issue("client")
    with pytest.raises(ssl.SSLError, match="certificate verify failed"):
        handshake(server, client_context(settings(stranger, ca.trusted), "ssl."))
    old = client_context(settings(ca.issue("client", days=-3), ca.trusted), "ssl.")
    with pytest.raises(ssl.SSLError, match="certificate has expired"):
        handshake(server, old)


def test_a_name_that_is_not_in_the_certificate_is_refused(ca: Authority) -> None:
    server = server_context(settings(ca.issue("server", ["a.example"]), ca.trusted), "ssl.")
    own = ca.issue("client")
    with pytest.raises(ssl.SSLError, match="Hostname mismatch"):
        handshake(server, client_context(settings(own, ca.trusted), "ssl."), "b.example")
    careless = settings(own, ca.trusted, hostname_verification=False)
    handshake(server, client_context(careless, "ssl."), "b.example")


def test_revoked_certificates_are_refused(ca: Authority) -> None:
    good, bad = ca.issue("good"), ca.issue("bad")
    store = ca.folder / "trust.pem"
    store.write_bytes(ca.trusted.read_bytes() + ca.revoke(bad))
    server = server_context(settings(ca.issue("server"), store, crl=True), "ssl.")
    handshake(server, client_context(settings(good, ca.trusted), "ssl."))
    with pytest.raises(ssl.SSLError, match="certificate revoked"):
        handshake(server, client_context(settings(bad, ca.trusted), "ssl."))


def test_changed_files_hold_for_new_connections(ca: Authority, tmp_path: Path) -> None:
    """Also a CA that is no longer there: its clients are refused at once."""
    told = Told()
    key_store, trust_store = ca.issue("server"), tmp_path / "trust.pem"
    shutil.copy(ca.trusted, trust_store)
    stores = Stores(settings(key_store, trust_store), "ssl.", told)
    context = stores.server
    client = client_context(settings(ca.issue("client"), ca.trusted), "ssl.")
    first = handshake(context, client)

    (tmp_path / "next").mkdir()
    following = Authority(tmp_path / "next")
    shutil.copy(following.issue("server"), key_store)
    shutil.copy(following.trusted, trust_store)
    assert stores.look(now=True)
    assert stores.server is context
    with pytest.raises(ssl.SSLError, match="certificate verify failed"):
        handshake(context, client)
    new = client_context(settings(following.issue("client"), following.trusted), "ssl.")
    assert common_name(handshake(context, new)) == "client"
    assert common_name(first) == "client"
    assert [event for event, _ in told.events] == ["tls.reloaded"]


def test_sessions_end_with_the_files_they_began_under(ca: Authority) -> None:
    """TLS 1.2 resumes sessions without looking at the certificate."""
    old = ("TLSv1.2",)
    stores = Stores(settings(ca.issue("server"), ca.trusted, enabled_protocols=old), "ssl.")
    client = client_context(settings(ca.issue("client"), ca.trusted), "ssl.")
    first = handshake(stores.accepting(), client)
    assert stores.accepting().session_stats()["number"] == 1
    ca.issue("server")
    assert stores.look(now=True)
    assert stores.accepting().session_stats()["number"] == 0
    assert first.version() == "TLSv1.2"


def test_a_handshake_looks_at_the_files(ca: Authority, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(contexts, "LOOK_EVERY_S", 0.0)
    key_store = ca.issue("server", ["a.example"])
    context = server_context(settings(key_store, ca.trusted), "ssl.")
    client = client_context(settings(ca.issue("client"), ca.trusted), "ssl.")
    handshake(context, client, "a.example")
    ca.issue("server", ["b.example"])
    handshake(context, client, "b.example")


def test_files_that_cannot_be_used_change_nothing(ca: Authority) -> None:
    told = Told()
    key_store = ca.issue("server")
    stores = Stores(settings(key_store, ca.trusted), "ssl.", told)
    client = client_context(settings(ca.issue("client"), ca.trusted), "ssl.")
    handshake(stores.server, client)
    key_store.write_bytes(key_store.read_bytes()[:300])
    assert not stores.look(now=True)
    assert not stores.look(now=True)
    handshake(stores.server, client)
    assert [event for event, _ in told.events] == ["tls.not_reloaded"]
    ca.issue("server")
    assert stores.look(now=True)


@pytest.mark.system
def test_a_password_that_comes_after_its_store_is_taken(ca: Authority, tmp_path: Path) -> None:
    password = tmp_path / "password"
    password.write_text(PASSWORD)
    store = to_pkcs12(ca.issue("server"))
    stores = Stores(settings(store, ca.trusted, key_store_password_path=password), "ssl.")
    assert stores.server
    password.write_text("that of the next store")
    to_pkcs12(ca.issue("server"))
    assert not stores.look(now=True)
    password.write_text(PASSWORD)
    assert stores.look(now=True)


def test_only_what_is_configured_is_spoken(ca: Authority) -> None:
    suite = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"
    told = Told()
    stores = settings(ca.issue("server"), ca.trusted, ciphersuites=(suite, "TLS_NO_SUCH"))
    server = Stores(stores, "ssl.", told).server
    done = handshake(server, client_context(settings(ca.issue("client"), ca.trusted), "ssl."))
    assert done.version() == "TLSv1.2"
    assert done.cipher() == ("ECDHE-ECDSA-AES256-GCM-SHA384", "TLSv1.2", 256)
    assert told.events == [("tls.unknown_ciphers", {"key": "ssl.*", "names": ["TLS_NO_SUCH"]})]


DHE = {
    "TLS_DHE_DSS_WITH_AES_128_CBC_SHA": "DHE-DSS-AES128-SHA",
    "TLS_DHE_DSS_WITH_AES_128_CBC_SHA256": "DHE-DSS-AES128-SHA256",
    "TLS_DHE_DSS_WITH_AES_128_GCM_SHA256": "DHE-DSS-AES128-GCM-SHA256",
    "TLS_DHE_DSS_WITH_AES_256_CBC_SHA": "DHE-DSS-AES256-SHA",
    "TLS_DHE_DSS_WITH_AES_256_CBC_SHA256": "DHE-DSS-AES256-SHA256",
    "TLS_DHE_DSS_WITH_AES_256_GCM_SHA384": "DHE-DSS-AES256-GCM-SHA384",
    "TLS_DHE_DSS_WITH_CAMELLIA_128_CBC_SHA": "DHE-DSS-CAMELLIA128-SHA",
    "TLS_DHE_DSS_WITH_CAMELLIA_128_CBC_SHA256": "DHE-DSS-CAMELLIA128-SHA256",
    "TLS_DHE_DSS_WITH_CAMELLIA_256_CBC_SHA": "DHE-DSS-CAMELLIA256-SHA",
    "TLS_DHE_DSS_WITH_CAMELLIA_256_CBC_SHA256": "DHE-DSS-CAMELLIA256-SHA256",
    "TLS_DHE_RSA_WITH_AES_128_CBC_SHA": "DHE-RSA-AES128-SHA",
    "TLS_DHE_RSA_WITH_AES_128_CBC_SHA256": "DHE-RSA-AES128-SHA256",
    "TLS_DHE_RSA_WITH_AES_128_CCM": "DHE-RSA-AES128-CCM",
    "TLS_DHE_RSA_WITH_AES_128_CCM_8": "DHE-RSA-AES128-CCM8",
    "TLS_DHE_RSA_WITH_AES_128_GCM_SHA256": "DHE-RSA-AES128-GCM-SHA256",
    "TLS_DHE_RSA_WITH_AES_256_CBC_SHA": "DHE-RSA-AES256-SHA",
    "TLS_DHE_RSA_WITH_AES_256_CBC_SHA256": "DHE-RSA-AES256-SHA256",
    "TLS_DHE_RSA_WITH_AES_256_CCM": "DHE-RSA-AES256-CCM",
    "TLS_DHE_RSA_WITH_AES_256_CCM_8": "DHE-RSA-AES256-CCM8",
    "TLS_DHE_RSA_WITH_AES_256_GCM_SHA384": "DHE-RSA-AES256-GCM-SHA384",
    "TLS_DHE_RSA_WITH_CAMELLIA_128_CBC_SHA": "DHE-RSA-CAMELLIA128-SHA",
    "TLS_DHE_RSA_WITH_CAMELLIA_128_CBC_SHA256": "DHE-RSA-CAMELLIA128-SHA256",
    "TLS_DHE_RSA_WITH_CAMELLIA_256_CBC_SHA": "DHE-RSA-CAMELLIA256-SHA",
    "TLS_DHE_RSA_WITH_CAMELLIA_256_CBC_SHA256": "DHE-RSA-CAMELLIA256-SHA256",
    "TLS_DHE_RSA_WITH_CHACHA20_POLY1305_SHA256": "DHE-RSA-CHACHA20-POLY1305",
}
"""OpenSSL does not list these where the machine's policy forbids DHE."""


@pytest.mark.system
def test_names_of_cipher_suites() -> None:
    """Against OpenSSL's own list, as far as certificates are used."""
    command = ["openssl", "ciphers", "-stdname", "ALL:COMPLEMENTOFALL"]
    listed = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    known = DHE | {line.split()[0]: line.split()[2] for line in listed.splitlines()}
    pairs = [pair for pair in known.items() if not re.search("anon|PSK|SRP|ARIA", pair[0])]
    assert len(pairs) > 60
    wrong = [(a, b, contexts.openssl_name(a)) for a, b in pairs if contexts.openssl_name(a) != b]
    assert not wrong


def broken(ca: Authority, how: str) -> Any:
    """Settings that cannot work."""
    good, other = ca.issue("server"), ca.issue("other")
    bad = ca.folder / "bad.pem"
    parts = good.read_bytes().partition(b"-----BEGIN CERT")
    texts = {
        "nothing": b"hello",
        "no key": ca.trusted.read_bytes(),
        "no certificate": parts[0],
        "mixed up": parts[0] + ca.trusted.read_bytes() + other.read_bytes(),
    }
    if how in texts:
        bad.write_bytes(texts[how])
        return settings(bad, ca.trusted)
    return {
        "missing": lambda: settings(ca.folder / "missing.pem", ca.trusted),
        "none": lambda: settings(None, ca.trusted),
        "no trust": lambda: settings(good, None),
        "password": lambda: settings(to_pkcs12(good), ca.trusted, key_store_password="wrong"),
        "jks": lambda: settings(to_jks(good), ca.trusted, key_store_password="wrong"),
        "old": lambda: settings(good, ca.trusted, enabled_protocols=("TLSv1.1",)),
        "ciphers": lambda: settings(good, ca.trusted, ciphersuites=("TLS_NO_SUCH",)),
    }[how]()


@pytest.mark.parametrize(
    ("how", "what"),
    [
        ("nothing", "unknown_format PEM PKCS12 JKS"),
        ("no key", "invalid_store ssl.keyStore private"),
        ("no certificate", "invalid_store certificate"),
        ("mixed up", "key_mismatch"),
        ("missing", "not_found"),
        ("none", "missing_key ssl.keyStore.location"),
        ("no trust", "missing_key ssl.trustStore.location"),
        pytest.param(
            "password", "store_unreadable ssl.keyStore.password", marks=pytest.mark.system
        ),
        pytest.param(
            "jks", "store_unreadable ssl.keyStore.password", marks=pytest.mark.needs("java")
        ),
        ("old", "unsupported TLSv1.1"),
        ("ciphers", "unsupported ssl.ciphersuites"),
    ],
)
def test_faults_are_explained(ca: Authority, how: str, what: str) -> None:
    with raises(*what.split()) as told:
        server_context(broken(ca, how), "ssl.")
    assert told.value.where
    assert told.value.mend
