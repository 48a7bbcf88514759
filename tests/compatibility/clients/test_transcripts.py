"""Four releases of Java's client and go-zookeeper print the same on zkd and on Apache ZooKeeper."""

from __future__ import annotations

from difflib import unified_diff

import pytest

from tests.compatibility.clients.transcripts import CLIENTS, transcripts
from tests.harness.ensemble import APACHE, ZKD

pytestmark = pytest.mark.needs("apache")


@pytest.fixture(scope="module")
def printed(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> dict[str, dict[str, list[str]]]:
    """The transcripts of the clients whose tests are selected."""
    tests = (item for item in request.session.items if item.path == request.path)
    names = [item.callspec.params["client"] for item in tests]
    return {kind: transcripts(kind, tmp_path_factory.mktemp(kind), names) for kind in (ZKD, APACHE)}


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.suite("compatibility")
def test_a_client_prints_the_same(printed: dict[str, dict[str, list[str]]], client: str) -> None:
    """`pytest -rP` shows the transcript."""
    ours, theirs = printed[ZKD][client], printed[APACHE][client]
    print(*ours, sep="\n")
    assert theirs[-1] == "end", theirs[-1]
    assert ours[-1] == "end", ours[-1]
    assert ours == theirs, "\n".join(unified_diff(theirs, ours, "Apache", "zkd", lineterm=""))
