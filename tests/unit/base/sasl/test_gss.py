"""GSSAPI: both sides with each other, in a realm of their own, and with rubbish."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.harness import kerberos
from tests.harness.errors import raises
from tests.harness.kerberos import REALM, Realm, environment
from zkd.base.sasl.gss import GssClient, GssServer, KerberosLogin, default_realm
from zkd.base.sasl.mechanism import SaslFailed

pytestmark = [pytest.mark.system, pytest.mark.needs("kerberos")]

SERVICE = "zkquorum/localhost"


@pytest.fixture(scope="module")
def realm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Realm]:
    with kerberos.realm(tmp_path_factory.mktemp("realm")) as running, environment(running.environ):
        yield running


@pytest.fixture(scope="module")
def service(realm: Realm) -> KerberosLogin:
    return KerberosLogin(realm.keytab(SERVICE))


@pytest.fixture(scope="module")
def ann(realm: Realm) -> KerberosLogin:
    return KerberosLogin(realm.keytab("ann"), "ann")


def talk(one: GssClient, other: GssServer) -> None:
    """A login from its first token to its last."""
    token = one.step(b"")
    while not other.done:
        answer = other.step(token or b"")
        if answer is not None:
            token = one.step(answer)
    assert one.done


def test_the_server_finds_out_who_it_is(service: KerberosLogin, ann: KerberosLogin) -> None:
    other = GssServer(service)
    talk(GssClient(ann, SERVICE), other)
    assert (other.who, other.wanted) == (f"ann@{REALM}", f"ann@{REALM}")
    assert default_realm() == REALM


def test_a_ticket_for_another_service_is_refused(realm: Realm, ann: KerberosLogin) -> None:
    realm.keytab("HTTP/localhost")
    token = GssClient(ann, "HTTP/localhost").step(b"")
    assert token
    with pytest.raises(SaslFailed):
        GssServer(KerberosLogin(realm.folder / "zkquorum-localhost.keytab")).step(token)


def test_a_service_that_the_realm_does_not_know(ann: KerberosLogin) -> None:
    with pytest.raises(SaslFailed, match="not found"):
        GssClient(ann, "nobody/localhost").step(b"")


def test_a_key_table_without_the_key_is_told(realm: Realm, ann: KerberosLogin) -> None:
    with raises("no_credentials", " eve"):
        GssServer(KerberosLogin(ann.keytab, "eve"))
    with raises("no_credentials", realm.folder / "missing"):
        GssServer(KerberosLogin(Path(realm.folder / "missing")))


@settings(max_examples=200)
@given(st.lists(st.binary(max_size=200), min_size=1, max_size=3), st.integers(0, 2))
def test_a_server_takes_no_harm_from_rubbish(
    service: KerberosLogin, ann: KerberosLogin, tokens: list[bytes], right: int
) -> None:
    """Also behind so many right tokens."""
    one, other = GssClient(ann, SERVICE), GssServer(service)
    token = one.step(b"") or b""
    for _ in range(right):
        token = one.step(other.step(token) or b"") or b""
    for rubbish in tokens:
        with suppress(SaslFailed):
            other.step(rubbish)
    assert not other.done
