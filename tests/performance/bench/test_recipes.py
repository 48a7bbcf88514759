"""The workloads of registries, locks, logins and reconnects pass on a real server, and notice
wrong answers. A second client causes those, between the set-up and the load."""

from __future__ import annotations

from argparse import Namespace
from contextlib import ExitStack, contextmanager

import pytest

from tests.performance.bench import generator, releases, servers
from tests.performance.bench.fake import fake_server
from tests.performance.bench.generator import BenchError, Case, Timing, parse_case
from zkd import testing

pytestmark = pytest.mark.suite("scale")

SECONDS = (0.1, 1.0, 5.0)
"""The first is enough, unless the machine stands still just then."""
PARENT = "/zkbench/members"


@pytest.fixture(scope="module")
def server():
    generator.build()
    with servers.sasl_settings() as sasl, testing.server(sasl, frontends=1) as running:
        yield running


def run(hosts, text, around=lambda: None):
    for seconds in SECONDS:
        case = parse_case(text, keys=30)
        result = generator.run(hosts, case, Timing(seconds, 0.0), around=around())
        if result.bad or result.ops > 3:
            break
    return result


@pytest.mark.parametrize(
    "case",
    [
        "list@2x2", "relist@3", "get-ephemerals@1", "lock@3", "close@2", "connect-digest@2",
        pytest.param("connect-sasl@2", marks=pytest.mark.needs("openssl-headers")),
        "sync@1", "set-beside-syncs@3", "reconnect@2",
    ],
)  # fmt: skip
def test_a_server_gives_the_expected_replies_and_no_member_is_left(server, case):
    result = run(server.hosts, case)
    assert (result.bad, result.complaints) == (0, "")
    assert result.load_ops >= result.ops > 3
    assert server.client().exists(PARENT) is None


@pytest.mark.parametrize("case", ["list@1", "relist@2", "get-ephemerals@1"])
def test_a_listing_with_another_member_is_wrong(server, case):
    @contextmanager
    def replaced():
        client = server.client()
        client.delete(f"{PARENT}/member-0000000007")
        client.create(f"{PARENT}/member-0000000070")
        yield
        client.delete(f"{PARENT}/member-0000000070")

    assert run(server.hosts, case, replaced).bad_kinds.keys() == {"data"}


def test_a_member_that_outlasts_the_sessions_is_wrong(server):
    @contextmanager
    def added():
        server.client().create(f"{PARENT}/other")
        yield

    assert run(server.hosts, "close@1", added).bad_kinds == {"data": 1}


def test_a_lock_that_skips_a_turn_is_wrong(server):
    @contextmanager
    def skipped():
        client = server.client()
        client.delete(client.create(f"{PARENT}/member-", sequence=True))
        yield

    assert run(server.hosts, "lock@2", skipped).bad_kinds == {"conflict": 1}


def test_only_the_writes_count_beside_syncs(server):
    def versions():
        client, group = server.client(), "/zkbench/keys/00000"
        return sum(client.exists(f"{group}/{name}").version for name in client.get_children(group))

    run(server.hosts, "sync@1")  # creates the znodes
    before = versions()
    result = generator.run(server.hosts, Case("set-beside-syncs", 3, keys=30), Timing(0.1, 0.0))
    assert result.load_ops == versions() - before > 0


def test_a_reconnect_that_gets_another_session_is_wrong(server):
    """The fake server answers each client with the same new session."""
    run(server.hosts, "sync@1")  # creates the znodes
    with fake_server() as fake:
        hosts = f"{server.hosts},127.0.0.1:{fake.port},{server.hosts}"
        case, timing = Case("reconnect", 1, keys=30), Timing(1.0, 0.0)
        assert (
            "no session" in generator.run(hosts, case, timing, options=("--no-setup",)).complaints
        )


@pytest.mark.needs("openssl-headers")
def test_a_refused_login_is_no_result():
    with (
        servers.sasl_settings("another password") as sasl,
        testing.server(sasl, frontends=1) as other,
        pytest.raises(BenchError, match="the login failed"),
    ):
        run(other.hosts, "connect-sasl@1")


def test_two_idle_installations_are_compared(capsys):
    generator.build()
    sides = {"python": None, "tested": None, "env": [], "tested_env": []}
    plan = {"members": 1, "rounds": 1, "seconds": 1.0, "timing": Timing(1.0, 0.0)}
    assert releases.compare(Namespace(cases=[Case("idle")], **sides, **plan), ExitStack())
    assert "| an idle second |" in capsys.readouterr().out
