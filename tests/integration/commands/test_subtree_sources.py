"""`zkd subtree` and `zkd du` with a server's files and with keys of Consul; `zkd purge`."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kazoo.security import make_acl

from tests.harness.errors import assert_fails
from tests.harness.servers import Server, connected
from tests.harness.trees import furnish
from tests.integration.conftest import RunZkd
from zkd.testing import server as zkd_server

LOGIN = ("-a", "digest:reader:secret")


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with Server({"extendedTypesEnabled": "true", "frontends": "1"}) as one:
        furnish(one.address, "/app")
        yield one


def test_containers_and_ttls_are_carried_from_files(
    server: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    file = tmp_path / "app.jsonl"
    assert run_zkd("subtree", "export", "/app", server.data_dir, "--output", file)[0] == 0
    lines = file.read_text().splitlines()[1:]
    kinds = {one["path"]: (one["kind"], one.get("ttl_ms")) for one in map(json.loads, lines[:-1])}
    assert (kinds["container"], kinds["ttl"]) == (("container", None), ("ttl", 3_600_000))
    assert run_zkd("subtree", "import", file, server.hosts, "--into", "/copy", *LOGIN)[0] == 0
    again = run_zkd("subtree", "export", "/copy", server.data_dir)[1]
    assert again.splitlines()[1:] == lines
    status, printed = run_zkd("subtree", "export", "/none", server.data_dir)
    assert_fails((status, printed), "no_node", "/none")
    with zkd_server() as without_ttls:
        status, printed = run_zkd("subtree", "import", file, without_ttls.hosts, *LOGIN)
    assert (status, "extendedTypesEnabled=true" in printed) == (2, True)


@pytest.mark.parametrize("top", ["/", "/app"])
def test_usage_from_files_is_that_of_the_server(
    server: Server, run_zkd: RunZkd, tmp_path: Path, top: str
) -> None:
    file = tmp_path / "snapshot"
    assert run_zkd("snapshot", server.config, "--format", "apache", "--output", file)[0] == 0
    served = run_zkd("du", top, server.hosts, "--depth", "2", "--json", *LOGIN)
    assert served[0] == 0
    for files in ([file], [server.data_dir]):
        assert run_zkd("du", top, *files, "--depth", "2", "--json") == served


def test_keys_of_consul_replace_only_their_own_data(
    server: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    file = tmp_path / "kv.json"
    file.write_text(json.dumps([{"key": key, "value": "dg=="} for key in ("a", "b/c")], indent=1))
    with connected(server.hosts) as client:
        acl = [make_acl("ip", "127.0.0.1", all=True)]
        client.create("/kv", b"mine", acl=acl)
        client.create("/kv/a", b"old", acl=acl)
        command = ("subtree", "import", file, server.hosts, "--into", "/kv", "--overwrite")
        assert "--input-format consul" in run_zkd(*command)[1]
        assert run_zkd(*command, "--input-format", "consul", "--acl", "ip:127.0.0.1:cdrwa") == (
            0,
            "2 created, 1 changed, 0 deleted, 1 unchanged\n",
        )
        assert [client.get(path)[0] for path in ("/kv", "/kv/a", "/kv/b/c")] == [
            b"mine",
            b"v",
            b"v",
        ]
        assert client.get_acls("/kv/a")[0] == client.get_acls("/kv/b/c")[0] == acl


@pytest.mark.parametrize("closed", ["", "/top", "/top/b"])
def test_keys_do_not_become_open_znodes_below_a_closed_one(
    server: Server, run_zkd: RunZkd, tmp_path: Path, closed: str
) -> None:
    file, base = tmp_path / "kv.json", f"/closed{len(closed)}"
    file.write_text(json.dumps([{"key": key, "value": "dg=="} for key in ("a", "b/c")]))
    command = (
        "subtree",
        "import",
        file,
        server.hosts,
        "--into",
        f"{base}/top",
        "--input-format=consul",
    )
    with connected(server.hosts) as client:
        client.create(base + closed, makepath=True)
        client.set_acls(base + closed, [make_acl("ip", "127.0.0.1", all=True)])
        assert_fails(run_zkd(*command), "acl_required", base + closed, "--acl")
        assert not client.exists(f"{base}/top/a")
        assert_fails(run_zkd(*command, "--acl", "world:anyone:rq"), "usage", "--acl")
        assert run_zkd(*command, "--acl", "world:anyone:cdrwa")[0] == 0
        assert client.get(f"{base}/top/b/c")[0] == b"v"
        assert run_zkd(*command, "--overwrite")[0] == 0  # it creates nothing


def test_purge(server: Server, run_zkd: RunZkd) -> None:
    taken = []
    for number in range(5):
        assert run_zkd("shell", "-s", server.hosts, "create", f"/purge-{number}")[0] == 0
        taken.append(Path(json.loads(run_zkd("snapshot", server.config, "--json")[1])["path"]))

    def purge(*options: str) -> dict[str, Any]:
        return dict(json.loads(run_zkd("purge", server.config, "--json", *options)[1]))

    names = list(map(str, taken))
    report = purge("--retain", "1")
    assert (report["removed"], report["kept_manual"]) == ([], names)
    for path in taken[1:3]:
        path.with_name(f".{path.name}.by-hand").unlink()
    assert purge()["removed"] == [names[1]]
    assert "1 snapshot would" in run_zkd("purge", server.config, "--retain=2", "--plan")[1]
    assert purge("--retain", "2")["removed"] == [names[2]]

    named = "--remove", taken[0].name, "--remove", names[4]
    assert_fails(run_zkd("purge", server.config, *named, "--remove", "../myid"), "not_found")
    assert names[0] in run_zkd("purge", server.config, *named, "--plan")[1]
    assert purge(*named)["removed"] == [names[0], names[4]]
    assert {path.name for path in taken[0].parent.iterdir()} == {
        taken[3].name,
        f".{taken[3].name}.by-hand",
    }
