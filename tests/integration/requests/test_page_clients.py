"""The examples of docs/clients.md, run in order against a server."""

from __future__ import annotations

import re
from typing import Any

from tests.harness.servers import ROOT
from tests.harness.waiting import until
from zkd.testing import server

SERVERS = "zk1:2181,zk2:2181,zk3:2181"


def test_the_examples_work() -> None:
    page = (ROOT / "docs" / "clients.md").read_text().partition("## Test your application")[0]
    assert SERVERS in page
    names: dict[str, Any] = {}
    with server() as one:
        one.client().create("/shop")
        try:
            for block in re.findall(r"^```python\n(.*?)^```", page, re.MULTILINE | re.DOTALL):
                exec(block.replace(SERVERS, one.hosts), names)
            check(names)
        finally:
            names["client"].stop()
            names["client"].close()


def check(names: dict[str, Any]) -> None:
    """What the examples have done."""
    client = names["client"]
    assert client.chroot == "/shop"
    assert names["may_work"]
    assert names["store"].data == b"report"
    assert len(names["results"]) == 2
    assert client.get("/report")[0] == b"done"
    client.set("/prices", b"newer")
    until(lambda: names["seen"] == [b"new", b"newer"])
    for number in range(25):
        client.create(f"/locks/{number:02}")
    found = list(names["children"](client, "/locks", limit=10))
    assert found == [f"{number:02}" for number in range(25)] + ["report"]
