"""Every certificate of a trust store is an anchor, in the contexts of servers and of commands."""

from __future__ import annotations

import socket
import ssl
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import NoEncryption, load_pem_private_key, pkcs12

from tests.harness.certificates import (
    Authority,
    by_openssl,
    client_context,
    handshake,
    root,
    settings,
)
from zkd import config
from zkd.config.tls import issuers
from zkd.config.tls.authority import now
from zkd.config.tls.contexts import Set, Stores, server_context
from zkd.config.tls.examine import examine, share_a_ca
from zkd.config.tls.names import DialedNames
from zkd.ops.client.tls import Tls

Side = Callable[[Path, Path], object]
"""Does a handshake in which one side trusts the first file, and the other presents the second."""


def listening(trusted: Path, peer: Path) -> object:
    client = client_context(settings(peer, None), "ssl.")
    client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    return handshake(server_context(settings(peer, trusted), "ssl."), client)


def serving(peer: Path) -> ssl.SSLContext:
    return server_context(settings(peer, None, client_auth="none"), "ssl.")


def connecting(trusted: Path, peer: Path) -> object:
    return handshake(serving(peer), client_context(settings(None, trusted), "ssl.quorum."))


def command(trusted: Path, peer: Path) -> object:
    return handshake(serving(peer), Tls(str(trusted)).context)


def command_with_config(trusted: Path, peer: Path) -> object:
    loaded = config.load(None, {"ssl.trustStore.location": str(trusted)})
    return handshake(serving(peer), Tls(config=loaded).context)


@pytest.mark.parametrize("side", [listening, connecting, command, command_with_config])
def test_a_store_admits_what_it_holds_and_nothing_beside_it(tmp_path: Path, side: Side) -> None:
    top = root(tmp_path)
    issuing, sibling = top.below("Issuing"), top.below("Sibling")
    peers = [issuing.issue("app"), issuing.issue("neighbor"), sibling.issue("stranger")]
    single = tmp_path / "single.pem"
    single.write_bytes(peers[0].read_bytes().removesuffix(issuing.chain))

    def admits(trusted: Path, peer: Path) -> bool:
        try:
            side(trusted, peer)
        except ssl.SSLCertVerificationError:
            return False
        return True

    assert [admits(top.trusted, peer) for peer in peers] == [True, True, True]
    assert [admits(issuing.trusted, peer) for peer in peers] == [True, True, False]
    assert [admits(single, peer) for peer in peers] == [True, False, False]


def namesakes(folder: Path) -> tuple[Path, list[Path]]:
    """A trust store with the first two of three CAs of one name, and a peer of each CA."""
    cas = []
    for number in range(3):
        (folder / str(number)).mkdir()
        cas.append(Authority(folder / str(number)))
    trusted = folder / "both.pem"
    trusted.write_bytes(cas[0].trusted.read_bytes() + cas[1].trusted.read_bytes())
    return trusted, [ca.issue_plainly("peer") for ca in cas]


@pytest.mark.parametrize("side", [listening, connecting, command, command_with_config])
def test_each_trusted_ca_of_one_name_admits_its_peers(tmp_path: Path, side: Side) -> None:
    trusted, (old, new, stranger) = namesakes(tmp_path)
    side(trusted, old)
    side(trusted, new)
    with pytest.raises(ssl.SSLCertVerificationError):
        side(trusted, stranger)


@pytest.mark.parametrize(
    ("name", "value"),
    [("abiflags", "t"), ("version_info", SimpleNamespace(major=3, minor=99)),
     ("implementation", SimpleNamespace(name="pypy"))],
)  # fmt: skip
def test_an_untested_python_does_not_distinguish_cas_of_one_name_and_the_check_warns(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, value: object
) -> None:
    trusted, (own, *_) = namesakes(tmp_path)

    def warnings() -> list[str]:
        found = examine(Set("ssl.", settings(own, trusted)), now())
        return [one.what for one in found if one.code == "untrusted"]

    assert warnings() == []
    monkeypatch.setattr(issuers, "sys", SimpleNamespace(**vars(sys) | {name: value}))
    monkeypatch.setattr(issuers, "_library", issuers._library.__wrapped__)
    (what,) = warnings()
    assert "CN=Test CA" in what


def test_a_key_store_as_trust_store_admits_only_its_own_certificate(tmp_path: Path) -> None:
    issuing = root(tmp_path).below("Issuing")
    own, neighbor, store = issuing.issue("app"), issuing.issue("neighbor"), tmp_path / "store.p12"
    key = load_pem_private_key(own.read_bytes(), None)
    leaf = x509.load_pem_x509_certificates(own.read_bytes())[0]
    chain = [issuing.identity.certificate]
    store.write_bytes(pkcs12.serialize_key_and_certificates(b"a", key, leaf, chain, NoEncryption()))
    listening(store, own)
    with pytest.raises(ssl.SSLCertVerificationError):
        listening(store, neighbor)


def test_an_issuing_ca_can_revoke(tmp_path: Path) -> None:
    issuing = root(tmp_path).below("Issuing")
    good, revoked = issuing.issue("good"), issuing.issue("revoked")
    issuing.trusted.write_bytes(issuing.chain + issuing.revoke(revoked))
    server = server_context(settings(good, issuing.trusted, crl=True), "ssl.")
    assert handshake(server, client_context(settings(good, issuing.trusted), "ssl.")).getpeercert()
    with pytest.raises(ssl.SSLError, match="revoked"):
        handshake(server, client_context(settings(revoked, issuing.trusted), "ssl."))


def test_members_with_an_issuing_ca_pass_the_check(tmp_path: Path) -> None:
    issuing = root(tmp_path).below("Issuing")
    stores = settings(issuing.issue("server"), issuing.trusted)
    found = examine(Set("ssl.quorum.", stores, ("localhost",), mutual=True), now())
    assert [one.what for one in found if one.wrong] == []


def test_the_check_compares_the_names_also_if_its_handshake_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ca, failure = Authority(tmp_path), ssl.SSLError("no shared cipher")
    monkeypatch.setattr("zkd.config.tls.examine._handshake_error", lambda *_: failure)
    stores = settings(ca.issue("zk1", ["zk1.example"]), ca.trusted)
    found = examine(Set("ssl.quorum.", stores, ("zk1.example", "zk2.example"), mutual=True), now())
    (wrong,) = [one.what for one in found if one.code == "wrong_host"]
    assert "not valid for zk2.example" in wrong


def test_a_member_gives_up_the_final_dot_after_any_failure() -> None:
    """A Java member refuses that form with an error that is no mismatch."""
    names, host, mismatch = DialedNames(), "zk1.example.", ssl.SSLCertVerificationError()
    mismatch.verify_code = 62
    dialed = []
    for error in (ConnectionResetError(), mismatch, ConnectionResetError(), mismatch):
        dialed.append(names.of(host))
        names.note_failure(host, dialed[-1], error)
    assert dialed == ["zk1.example", "zk1.example", host, "zk1.example"]


def test_members_that_trust_the_root_also_trust_the_clients_of_an_issuing_ca(
    tmp_path: Path,
) -> None:
    top = root(tmp_path)
    clients, members = (settings(None, top.below(name).trusted) for name in ("Clients", "Members"))
    assert share_a_ca(settings(None, top.trusted), clients)
    assert not share_a_ca(members, clients)


@pytest.mark.system
@pytest.mark.parametrize(
    ("options", "code"),
    [(("rsa:1024",), "weak_key"), (("rsa:2048", "-sha1"), "weak_signature")],
)
def test_a_weak_certificate_is_explained(
    tmp_path: Path, options: tuple[str, ...], code: str
) -> None:
    ca = by_openssl(tmp_path / "ca.pem", "-newkey", "rsa:2048")
    weak = by_openssl(tmp_path / "weak.pem", "-CA", str(ca), "-newkey", *options)
    found = examine(Set("ssl.", settings(weak, None, client_auth="none")), now())
    (finding,) = [one for one in found if one.code == code]
    assert (finding.wrong, finding.where) == (True, str(weak))
    assert "SHA-256" in finding.mend
    assert "2048" in finding.mend


@pytest.mark.system
def test_a_client_that_is_signed_with_sha_1_is_refused(tmp_path: Path) -> None:
    ca = by_openssl(tmp_path / "ca.pem", "-newkey", "rsa:2048")
    own = by_openssl(tmp_path / "own.pem", "-CA", str(ca), "-newkey", "rsa:2048")
    weak = by_openssl(tmp_path / "weak.pem", "-CA", str(ca), "-newkey", "rsa:2048", "-sha1")
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    client.set_ciphers("DEFAULT:@SECLEVEL=0")
    client.load_cert_chain(weak)
    with pytest.raises(ssl.SSLError, match="too weak"):
        handshake(server_context(settings(own, ca), "ssl."), client)


@pytest.mark.system
def test_a_command_sends_an_absolute_name_without_its_dot(tmp_path: Path) -> None:
    """Java's servers refuse a handshake whose server name ends with a dot."""
    ca, sent = Authority(tmp_path), []
    context = Stores(settings(ca.issue("zk1", ["zk1.example."]), None, client_auth="none"), "")
    context.accepting().sni_callback = lambda _, name, __: sent.append(name)
    ours, theirs = socket.socketpair()
    with ThreadPoolExecutor(1) as thread:
        accepted = thread.submit(context.accepting().wrap_socket, theirs, server_side=True)
        with Tls(str(ca.trusted)).wrap(ours, "zk1.example.", 2281) as secured, accepted.result():
            assert secured.getpeercert()["subjectAltName"] == (("DNS", "zk1.example"),)
    assert sent == ["zk1.example"]


def test_a_revoked_peer_of_either_ca_of_one_name_is_refused(tmp_path: Path) -> None:
    cas = [Authority(Path(tempfile.mkdtemp(dir=tmp_path))) for _ in range(2)]
    peers, trusted = [ca.issue_plainly("peer") for ca in cas], tmp_path / "both.pem"
    for ca, revoked, other in zip(cas, peers, reversed(peers), strict=True):
        trusted.write_bytes(b"".join(one.trusted.read_bytes() for one in cas) + ca.revoke(revoked))
        command(trusted, other)
        with pytest.raises(ssl.SSLCertVerificationError, match="revoked"):
            command(trusted, revoked)
