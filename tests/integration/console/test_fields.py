"""The fields that /openapi.json documents, compared with the answers of a running server."""

from __future__ import annotations

import gzip
from collections.abc import Iterator
from typing import Any

import pytest
from kazoo.security import make_acl, make_digest_acl

from tests.harness.admin import OPERATED, Api, ask, port_of
from tests.harness.waiting import until
from zkd.server.admin.console.routes import PREFIX, REDIRECT, RETURN, ROUTES
from zkd.server.admin.web.openapi import JSON, description
from zkd.testing import server

SETTINGS = OPERATED | {
    "console.write": "true",
    "flush.interval": "50ms",
    "slow.request.ms": 0,
    "tenant.shop.paths": "/shop",
}
TYPES = {"string": (str,), "integer": (int,), "number": (int, float), "boolean": (bool,),
         "object": (dict,), "array": (list,)}  # fmt: skip
ANYONE = {"scheme": "world", "id": "anyone", "perms": "cdrwa"}


class Comparison:
    """Checks answers against the document, and remembers the routes and fields that it has met."""

    def __init__(self, api: Api, document: Any) -> None:
        self.api = api
        self.paths, self.schemas = document["paths"], document["components"]["schemas"]
        self.routes: set[tuple[str, str]] = set()
        self.fields: dict[str, set[str]] = {}

    def __call__(self, request: str, body: Any = None, /, **query: object) -> Any:
        method, route = request.split()
        answer = self.api.send(method, route.format(**query), body, **query)
        responses = self.paths[PREFIX + route][method.lower()]["responses"]
        assert str(answer.status) in responses, answer.body
        self.check(answer.json, responses[str(answer.status)]["content"][JSON]["schema"], request)
        self.routes.add((method, route))
        return answer.json

    def check(self, value: Any, schema: Any, place: str) -> None:
        if "$ref" not in schema:
            assert type(value) in TYPES[schema["type"]], place
            for item in value if "items" in schema else ():
                self.check(item, schema["items"], place)
            return
        name = schema["$ref"].rpartition("/")[2]
        documented = self.schemas[name]["properties"]
        assert value.keys() - documented.keys() == set(), f"{place}: not in {name}"
        self.fields.setdefault(name, set()).update(value)
        for field, inner in value.items():
            if inner is not None:
                self.check(inner, documented[field]["anyOf"][0], f"{name}.{field}")

    def never_answered(self) -> Iterator[str]:
        """The documented fields that no answer had, in the objects that some answer had."""
        for name, met in self.fields.items():
            yield from (f"{name}.{one}" for one in self.schemas[name]["properties"].keys() - met)


def use_the_tree(call: Comparison) -> None:
    call("POST /znode", {"data": "aGk="}, path="/shop/new")
    call("PUT /znode", {"data": "aGk=", "version": 0}, path="/shop/new")
    call("GET /acl", path="/shop/new")
    call("PUT /acl", {"acl": [ANYONE], "aversion": 0}, path="/shop/new")
    call("POST /subtree/copy", {"to": "/copy"}, path="/shop/new")
    edit = {"mode": "replace", "acl": [ANYONE | {"perms": "cdra"}]}
    plan = call("POST /subtree/acl/plan", edit, path="/copy")["plan"]
    call("POST /subtree/acl", edit | {"plan": plan}, path="/copy")
    call("DELETE /subtree", path="/copy", zxid=call("GET /subtree/deletion", path="/copy")["zxid"])
    until(lambda: call("GET /search/values", q="hi")["matches"])
    call("GET /search", q="new")
    for route in ("children", "subtree", "subtree/export", "why"):
        call(f"GET /{route}", path="/shop")
    call("GET /znode", path="/shop/packed")
    call("DELETE /znode", path="/shop/new", version=1)


def use_the_history(call: Comparison) -> None:
    zxid = until(lambda: call("GET /history", path="/shop/price")["changes"])[-1]["zxid"]
    call("GET /history/znode", path="/shop/price", zxid=zxid)
    call("GET /history/acl", path="/shop/price", zxid=zxid)
    entries = call("GET /history/subtree", path="/shop/price")["changes"]
    action = next(one["action"] for one in entries if one["user"] == "digest:script")
    undo = {"path": "/shop/price", "action": action}
    call("GET /restore", **undo)
    plan = call("GET /restore", **undo, conflicts="older")["plan"]
    call("POST /restore", {"plan": plan}, **undo, conflicts="older")
    call("GET /history/subtree", path="/shop/price")


def test_the_answers_have_the_documented_fields() -> None:
    with server(SETTINGS, frontends=1) as one:
        owner, script = (one.client(auth_data=[("digest", f"{n}:s")]) for n in ("owner", "script"))
        owner.create("/shop/packed", gzip.compress(b"x"), makepath=True)
        owner.create("/zookeeper/quota/shop/zookeeper_limits", b"count=50,bytes=-1", makepath=True)
        owner.create("/zookeeper/quota/shop/zookeeper_stats", b"count=0,bytes=0")
        acl = [make_acl("world", "anyone", all=True), make_digest_acl("owner", "s", all=True)]
        owner.create("/shop/price", b"1", acl)
        script.set("/shop/price", b"2")
        owner.set("/shop/price", b"3")
        owner.Lock("/lock").acquire()
        api = Api(port_of(one)).user("digest owner:s")
        call = Comparison(api, ask(api.port, "/openapi.json").json)
        use_the_tree(call)
        use_the_history(call)
        owner.get("/shop/price", watch=lambda event: None)
        for route in ("me", "overview", "runbooks", "timeline", "tenants", "backups", "homes"):
            call(f"GET /{route}")
        call("GET /runbooks/{name}", name="disk-full")
        for route, rows in (("series", "samples"), ("slow", "requests"), ("locks", "locks"),
                            ("callers", "callers"), ("sessions", "sessions")):  # fmt: skip
            until(lambda route=route, rows=rows: call(f"GET /{route}")[rows])
        until(lambda: owner.exists("/shop") and call("GET /top")["clients"])
        call("GET /sessions/{id}", id=hex(owner.client_id[0]))
        call("DELETE /sessions/{id}", id=hex(script.client_id[0]))
        call("POST /login", {"scheme": "ip"})
        call("POST /logout", {})
    by_redirect = (REDIRECT, RETURN)  # they need an identity provider
    assert call.routes == {(one.method, one.path) for one in ROUTES if one not in by_redirect}
    assert sorted(call.never_answered()) == []


@pytest.mark.parametrize("answer", [{"path": "/", "new": 1}, {"path": 1}])
def test_an_unknown_field_and_a_wrong_type_are_noticed(answer: Any) -> None:
    comparison = Comparison(Api(0), description("/commands", with_console=True))
    with pytest.raises(AssertionError):
        comparison.check(answer, {"$ref": "#/components/schemas/Deleted"}, "")
