"""The routes of the console's tree tools on a follower: the suite `console`."""

from __future__ import annotations

import pytest

from tests.harness.admin import MONITORED, Api, port_of
from tests.harness.waiting import until
from zkd.testing import ensemble


@pytest.mark.suite("console")
def test_a_follower_serves_the_tools_after_an_election() -> None:
    with ensemble(3, settings=MONITORED | {"console.write": "true", "frontends": 1}) as three:
        former = three.leader()
        client = former.client()
        client.create("/app/config", b"1", makepath=True)
        client.stop()
        former.stop()
        leader = three.leader()
        follower = next(one for one in three.members.values() if one not in (former, leader))
        api = Api(port_of(follower)).user("digest alice:a")
        until(lambda: api.code("GET", "/subtree/export", path="/app") == "ok")
        assert api.code("POST", "/subtree/copy", {"to": "/copy"}, path="/app") == "ok"
        own = {"acl": [{"scheme": "auth", "id": "", "perms": "cdrwa"}], "aversion": 0}
        assert api.code("PUT", "/acl", own, path="/copy") == "ok"
        plan = api.get("/subtree/deletion", path="/copy")
        answer = api.send("DELETE", "/subtree", path="/copy", zxid=plan["zxid"])
        assert answer.json == {"path": "/copy", "deleted": 2, "complete": True}
