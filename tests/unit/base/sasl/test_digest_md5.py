"""DIGEST-MD5: both sides with each other, with what Java says, and with rubbish."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkd.base.sasl import digest
from zkd.base.sasl.digest import (
    CLIENTS,
    SERVERS,
    DigestClient,
    DigestServer,
    DigestService,
    Keys,
    keys,
    parse,
)
from zkd.base.sasl.mechanism import SaslFailed

VECTORS = Path(__file__).parents[3] / "vectors" / "quorum-packets.json"
ALICE = keys("alice", CLIENTS.realm, "secret")


def server(service: DigestService = CLIENTS, **users: Keys) -> DigestServer:
    return DigestServer(service, ({"alice": ALICE} | users).get)


def client(password: str = "secret", user: str = "alice") -> DigestClient:
    return DigestClient(CLIENTS, user, keys(user, CLIENTS.realm, password))


def talk(one: DigestClient, other: DigestServer) -> None:
    """A login from its first token to its last."""
    token = one.step(b"")
    while token is not None:
        answer = other.step(token)
        assert answer is not None
        token = one.step(answer)
    assert one.done
    assert other.done


def test_the_example_of_the_rfc() -> None:
    """RFC 2831, section 4: chris logs in at elwood.innosoft.com."""
    said = {
        "nonce": b"OA6MG9tEQGm2hh",
        "cnonce": b"OA6MHXh6VqTrRk",
        "nc": b"00000001",
        "digest-uri": b"imap/elwood.innosoft.com",
    }
    key = keys("chris", "elwood.innosoft.com", "secret")[0]
    assert digest._proof(key, said, b"AUTHENTICATE") == b"d388dad90d4bbd760a152321f2143af7"
    assert digest._proof(key, said, b"") == b"ea40f60335c427b5527b84dbabcdfffd"


def test_the_server_finds_out_who_it_is() -> None:
    other = server()
    talk(client(), other)
    assert (other.who, other.wanted) == ("alice", "alice")


def test_a_wrong_password_and_an_unknown_user_look_the_same() -> None:
    reasons = []
    for wrong in (client("guess"), client(user="eve")):
        other = server()
        challenge = other.step(b"")
        assert challenge is not None
        answer = wrong.step(challenge)
        assert answer is not None
        with pytest.raises(SaslFailed) as refused:
            other.step(answer)
        assert not other.done
        reasons.append(str(refused.value).partition(":")[0])
    assert reasons[0] == reasons[1]


def test_a_client_finds_out_that_the_server_does_not_know_the_password() -> None:
    one = client()
    challenge = server().step(b"")
    assert challenge is not None
    one.step(challenge)
    with pytest.raises(SaslFailed, match="password"):
        one.step(b"rspauth=" + b"0" * 32)


def test_an_answer_is_good_for_one_challenge_only() -> None:
    first, second = server(), server()
    challenge = first.step(b"")
    assert challenge is not None
    answer = client().step(challenge)
    assert answer is not None
    second.step(b"")
    with pytest.raises(SaslFailed, match="nonce"):
        second.step(answer)


@pytest.mark.parametrize("encoding", [0, 1], ids=["as Java", "as others"])
def test_a_password_beyond_ascii_in_either_encoding(encoding: int) -> None:
    both = keys("jörg", CLIENTS.realm, "größer")
    assert both[0] != both[1]
    other = server(jörg=both)
    talk(DigestClient(CLIENTS, "jörg", (both[encoding],) * 2), other)
    assert other.who == "jörg"


def test_what_java_says_between_servers() -> None:
    """A recorded login of Apache ZooKeeper 3.9.5: our server takes its client's answer, our client
    its server's."""
    challenge, answer, proof = (
        packet["decoded"]["token"].encode()
        for packet in json.loads(VECTORS.read_text())
        if packet["name"].startswith("QuorumAuthPacket") and packet["decoded"]["token"]
    )
    told, said = parse(challenge), parse(answer)
    key = keys("test", SERVERS.realm, "test")
    other = DigestServer(SERVERS, {"test": key}.get)
    other._nonce = told["nonce"]
    assert other.step(answer) == proof
    one = DigestClient(SERVERS, "test", key)
    one._respond(told)
    assert one._said.keys() <= said.keys()
    one._said = said
    assert one.step(proof) is None


@given(st.binary(max_size=300))
def test_a_server_takes_no_harm_from_rubbish(token: bytes) -> None:
    other = server()
    other.step(b"")
    with pytest.raises(SaslFailed):
        other.step(token)


@given(st.dictionaries(st.sampled_from(["username", "nonce", "realm", "qop"]), st.binary()))
def test_what_is_quoted_can_be_read(said: dict[str, bytes]) -> None:
    token = b", ".join(name.encode() + b"=" + digest._quoted(value) for name, value in said.items())
    if len(token) <= digest.TOKEN_MAX:
        assert parse(token) == said
