"""`zkd snapshot dump` and `compare` beside a running server."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from zkd.cli import main
from zkd.testing import server as zkd_server


@pytest.mark.parametrize("interval", ["1h", "10ms"])
def test_the_present_tree_beside_a_snapshot(
    interval: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The last write counts, whether the tree on disk has it already or not."""
    with zkd_server({"flush.interval": interval}) as server:
        data, before = str(server.data_dir), str(tmp_path / "before.zkd")
        client = server.client()
        for path in ("/a", "/a/b", "/a/b/c", "/m", "/m/x", "/z"):
            client.create(path, b"1")
        assert main(["snapshot", "--data", data, "--output", before]) == 0
        capsys.readouterr()
        assert main(["snapshot", "compare", before, data]) == 0
        capsys.readouterr()
        client.create("/a/b/a")
        client.create("/m/n")
        client.delete("/a/b/c")
        client.set("/z", b"22")
        client.create("/zz")
        assert main(["snapshot", "compare", before, data, "--json"]) == 1
        found = json.loads(capsys.readouterr().out)
        assert {one["path"]: one["only_in"] for one in found["differences"]} == {
            "/": None,
            "/a/b": None,
            "/m": None,
            "/z": None,
            "/zz": "b",
            "/a/b/a": "b",
            "/a/b/c": "a",
            "/m/n": "b",
        }
        assert main(["snapshot", "dump", data, "--json", "--with-data", "--path", "/z"]) == 0
        (shown,) = map(json.loads, capsys.readouterr().out.splitlines())
        assert (shown["data"], shown["stat"]["version"]) == ("22", 1)
        assert main(["check", "--data", data]) == 0
