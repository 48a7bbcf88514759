"""Fixtures of the tests of `zkd shell`: a server of each kind, one-shot use, a node for a test."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from tests.harness.apache import apache_zookeeper as apache_zookeeper
from zkd import cli
from zkd.ops.client.session import Client, WatchedEvent
from zkd.testing import server as zkd_server

WITHIN_S = 20.0


@dataclass
class Target:
    """A server that the shell is tested against."""

    hosts: str
    is_zkd: bool


@pytest.fixture(
    scope="module", params=[pytest.param("apache", marks=pytest.mark.needs("apache")), "zkd"]
)
def target(request: pytest.FixtureRequest) -> Iterator[Target]:
    if request.param == "apache":
        server = request.getfixturevalue("apache_zookeeper")
        yield Target(server.hosts, is_zkd=False)
    else:
        with zkd_server({"extendedTypesEnabled": True}) as running:
            yield Target(running.hosts, is_zkd=True)


@pytest.fixture
def run(
    target: Target, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Callable[..., tuple[int, str, str]]:
    """One-shot use: the exit status, standard output and standard error of a command."""
    monkeypatch.setattr(
        "zkd.ops.client.server_status.PATIENCE_S", WITHIN_S
    )  # tests know what is printed

    def one_shot(*words: str, options: tuple[str, ...] = ()) -> tuple[int, str, str]:
        status = cli.main(["shell", "-s", target.hosts, *options, *words])
        captured = capsys.readouterr()
        return status, captured.out, captured.err

    return one_shot


Run = Callable[..., tuple[int, str, str]]


@pytest.fixture
def root(run: Run, request: pytest.FixtureRequest) -> Iterator[str]:
    """A node of this test's own."""
    path = "/" + re.sub(r"\W", "-", request.node.name)
    assert run("create", path, "root")[0] == 0
    yield path
    assert run("deleteall", path)[0] == 0


@contextmanager
def connected(hosts: str, **options: object) -> Iterator[tuple[Client, list[WatchedEvent]]]:
    events: list[WatchedEvent] = []
    client = Client(hosts, listener=events.append, **options)  # type: ignore[arg-type]
    client.start()
    try:
        assert client.wait_connected(WITHIN_S)
        yield client, events
    finally:
        client.close()
