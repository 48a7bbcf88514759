"""The address at which a member's console is linked."""

from __future__ import annotations

from pathlib import Path

import pytest

from zkd.config import load
from zkd.server.admin.member_reports import console_url


@pytest.mark.parametrize(
    ("host", "settings", "url"),
    [
        ("zk1", {}, None),
        ("127.0.0.1", {}, "http://127.0.0.1:8080/console/"),
        ("zk1", {"admin.serverAddress": "0.0.0.0"}, "http://zk1:8080/console/"),
        ("[2001:db8::1]", {"admin.serverAddress": "::"}, "http://[2001:db8::1]:8080/console/"),
        ("zk1", {"admin.serverAddress": "10.0.0.1"}, "http://10.0.0.1:8080/console/"),
        ("127.0.0.1", {"console.enabled": "false"}, None),
        ("127.0.0.1", {"admin.enableServer": "false"}, None),
    ],
)
def test_only_a_reachable_console_is_linked(
    tmp_path: Path, host: str, settings: dict[str, str], url: str | None
) -> None:
    (tmp_path / "myid").write_text("1\n")
    lines = {"server.1": f"{host}:2888:3888", "server.2": "zk2:2888:3888"}
    common = {"dataDir": str(tmp_path), "initLimit": "5", "syncLimit": "5", "clientPort": "2181"}
    config = load(None, common | lines | {"admin.enableServer": "true"} | settings)
    assert console_url(config, 8080) == url
