"""Every operation under every ACL: zkd, the tables of acl_matrix.py and Apache ZooKeeper agree.

The reference is 3.9.6; with `ACL_REFERENCE=apache` it is Debian's 3.8.0, which has no IPv6 ACLs.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from tempfile import NamedTemporaryFile

import pytest

from tests.compatibility.conformance import servers
from tests.compatibility.conformance.acl_matrix import (
    ANN,
    JAAS,
    SUPER_USER,
    attempts,
    cases,
    code,
    log_in,
    logins,
    preparation,
    sends,
    watched_cases,
)
from tests.compatibility.conformance.differential import SETTINGS
from tests.compatibility.conformance.lockstep import Lockstep, report
from tests.compatibility.conformance.player import Player
from tests.compatibility.conformance.steps import Send
from tests.harness import wire
from zkd.testing.members import Ensemble

REFERENCE = os.environ.get("ACL_REFERENCE", servers.REFERENCE)


@contextmanager
def sasl() -> Iterator[dict[str, str]]:
    """Settings by which Sam can log in."""
    with NamedTemporaryFile("w", suffix=".conf") as jaas:
        jaas.write(JAAS)
        jaas.flush()
        yield {
            "java.security.auth.login.config": jaas.name,
            "authProvider.sasl": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
            "fips-mode": "false",
        }


@contextmanager
def side_by_side(settings: Mapping[str, str]) -> Iterator[Lockstep]:
    """The reference and zkd; all clients are logged in. No difference may be left at the end."""
    with (
        sasl() as logins_by_sasl,
        _side_by_side(SETTINGS | logins_by_sasl | dict(settings)) as lockstep,
    ):
        yield lockstep


@contextmanager
def _side_by_side(told: Mapping[str, str]) -> Iterator[Lockstep]:
    with (
        servers.running(REFERENCE, told) as a,
        servers.running("zkd", told) as b,
        closing(Lockstep(a, b)) as lockstep,
    ):
        for step in logins():
            lockstep.play(step)
        for player in lockstep.players:
            log_in(player)
        yield lockstep
        assert not lockstep.outcome.found, report(lockstep.outcome)


@pytest.mark.needs("apache")
@pytest.mark.parametrize("skip_acl", [False, True], ids=["checked", "skipACL"])
def test_who_may_do_what(skip_acl: bool) -> None:
    """The whole matrix, over 2,500 cases; without ACLs a part of it will do."""
    matrix = cases()[:: 7 if skip_acl else 1]
    wrong = []
    with side_by_side({"skipACL": "yes" if skip_acl else "no"}) as lockstep:
        for step in preparation(matrix):
            lockstep.play(step)
        for told, step in attempts(matrix):
            lockstep.play(step)
            replies = lockstep.other[f"connection {step.slot}"].replies
            for case, reply in zip(told, replies[: len(told)], strict=True):
                if code(reply) != case.expected(skip_acl=skip_acl):
                    wrong.append(f"{case}: {reply}")
    assert wrong == []


def test_an_eager_follower_goes_by_the_same_tables() -> None:
    """With enableEagerACLCheck it refuses writes itself; a part of the matrix will do."""
    matrix = cases()[::5]
    told = {"enableEagerACLCheck": "true", "extendedTypesEnabled": "true"}
    super_digest = {"DigestAuthenticationProvider.superDigest": servers.SUPER_DIGEST}
    with sasl() as by_sasl, Ensemble(3, settings=told | super_digest | by_sasl) as ensemble:
        leader = ensemble.leader()
        follower = next(one for one in ensemble.members.values() if one is not leader)
        with closing(Player(follower.port, "3.9 zkd")) as player:
            for step in logins():
                player.play(step)
            log_in(player)
            for step in preparation(matrix):
                player.play(step)
            for some, step in attempts(matrix):
                replies = player.play(step)[f"connection {step.slot}"].replies
                for case, reply in zip(some, replies[: len(some)], strict=True):
                    assert code(reply) == case.expected(), f"{case}: {reply}"


@pytest.mark.needs("apache")
def test_only_who_may_read_a_node_hears_of_it() -> None:
    """Everybody may watch every path (addWatch); the event goes to those with READ alone."""
    matrix = watched_cases()
    with side_by_side({}) as lockstep:
        for step in preparation(matrix):
            lockstep.play(step)
        for _, step in attempts(sorted(matrix, key=lambda case: case.who)):
            lockstep.play(step)
        heard = set()
        changes = [(wire.SET_DATA, wire.set_data(case.path, b"new", -1)) for case in matrix]
        for step in sends(SUPER_USER, changes):
            lockstep.play(step)
            for name, seen in lockstep.other.items():
                heard |= {(name, event.path) for events in seen.events for event in events}
    may = {(f"connection {case.who}", case.path.encode()) for case in matrix if case.may}
    assert heard == may


@pytest.mark.needs("apache")
def test_another_digest() -> None:
    """getACL shows what the servers have made of the password: the same digest."""
    with side_by_side({"DigestAuthenticationProvider.digestAlg": "SHA3-256"}) as lockstep:
        mine: tuple[wire.Acl, ...] = ((31, "auth", ""),)
        requests = [
            (wire.CREATE, wire.create("/a", b"", mine, 0)),
            (wire.GET_ACL, wire.text("/a")),
        ]
        for step in sends(ANN, requests):
            lockstep.play(step)
        reply = lockstep.other[f"connection {ANN}"].replies[1]
        assert reply.err == 0
        assert reply.body[0][1][2].startswith(b"ann:")


@pytest.mark.needs("apache")
def test_digest_switched_off() -> None:
    """Its packets fail and its ACLs are invalid, as for a scheme that nobody knows."""
    with side_by_side({"DigestAuthenticationProvider.enabled": "false"}) as lockstep:
        acl: tuple[wire.Acl, ...] = ((31, "digest", "a:b"),)
        create = wire.request(1, wire.CREATE, wire.create("/a", b"", acl, 0))
        lockstep.play(Send(3, (create,)))
        assert lockstep.other["connection 3"].replies[0].err == -114


ADDRESSES = (
    # An entry's id, and whether it is valid, means ::1, means 127.0.0.1.
    ("::1", True, True, False),
    ("0:0:0:0:0:0:0:1", True, True, False),
    ("::1/128", True, True, False),
    ("::/0", True, True, False),
    ("::2/127", True, False, False),
    ("::2/126", True, True, False),
    ("2001:db8::/32", True, False, False),
    ("127.0.0.1", True, False, True),
    ("127.0.0.0/8", True, False, True),
    ("0.0.0.0/0", True, False, True),
    ("::ffff:7f00:1", True, False, False),
    ("::ffff:127.0.0.1", False, False, False),
    ("::1/129", False, False, False),
    ("::1%lo", False, False, False),
)


@pytest.mark.parametrize(
    "kind",
    ["zkd", *[pytest.param(REFERENCE, marks=pytest.mark.needs("java"))] * (REFERENCE != "apache")],
)
def test_addresses_on_a_port_for_both_families(kind: str) -> None:
    """A client by IPv4 is its IPv4 address, also on a port for both families."""
    with (
        servers.running(kind, SETTINGS | {"clientPortAddress": "::"}) as server,
        closing(wire.Client(server.port, host="::1")) as by_v6,
        closing(wire.Client(server.port, host="127.0.0.1")) as by_v4,
    ):
        for number, (id_, valid, *means) in enumerate(ADDRESSES):
            path = f"/{number}"
            acl: tuple[wire.Acl, ...] = ((31, "ip", id_),)
            created = by_v6.call(wire.CREATE, wire.create(path, b"", acl, 0))
            assert created[0] == (0 if valid else -114), id_
            if valid:
                read = [by.call(wire.GET_DATA, wire.watched(path))[0] for by in (by_v6, by_v4)]
                assert read == [0 if meant else -102 for meant in means], id_
