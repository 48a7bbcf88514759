"""Every member knows who made each change. tests/integration/ensembles/test_authors.py has the long
cases."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

from tests.harness import wire
from tests.harness.admin import MONITORED, Api, port_of
from tests.harness.authors import (
    create,
    log_in,
    moved,
    shown,
    wait_until_shown,
    wait_until_stored,
)
from tests.harness.ensemble import Ensemble
from tests.harness.waiting import until


def test_every_member_knows_the_authors_also_of_a_member_that_is_gone(
    tmp_path: Path, run_zkd
) -> None:
    with Ensemble(3, **MONITORED) as ensemble:
        leader, servers = ensemble.leader(), ensemble.servers
        gone, absent = [sid for sid in servers if sid != leader]
        with wire.Client(servers[absent].port) as client:
            create(client, "/first")  # an empty member would catch up from a snapshot
        servers[absent].stop()
        with wire.Client(servers[gone].port, source="127.0.0.7") as client:
            create(client, "/anonymous")
            log_in(client, "ops")
            create(client, "/named")
            authors = {
                "/anonymous": ("127.0.0.7", "", gone),
                "/named": ("127.0.0.7", "digest:ops", gone),
            }
            wait_until_stored(servers[leader].data_dir, authors)
            ensemble.kill(gone)
        shutil.rmtree(servers[gone].data_dir)

        ensemble.start(absent)
        ensemble.all_serve()
        wait_until_stored(servers[absent].data_dir, authors)  # from the third member
        with moved(client, servers[absent].port, "127.0.0.8") as client:
            create(client, "/moved")
        authors["/moved"] = ("127.0.0.8", "", absent)
        for server in (servers[leader], servers[absent]):
            wait_until_shown(server.data_dir, authors)
            wait_until_stored(server.data_dir, authors)
            (change,) = Api(port_of(server)).get("/history", path="/named")["changes"]
            assert (change["user"], change["server"]) == ("digest:ops", gone)
            assert change["author_unknown"] is None

        data_dir = servers[absent].data_dir
        query = "SELECT identity FROM history WHERE path = '/named'"
        assert json.loads(run_zkd("sql", data_dir, query, "--json")[1])["identity"] == "digest:ops"
        assert run_zkd("backup", data_dir, "--to", tmp_path / "backup")[0] == 0
        with wire.Client(servers[leader].port, source="127.0.0.9") as client:
            create(client, "/last")
        until(lambda: "/last" in shown(data_dir))
        wait_until_stored(data_dir, last := {"/last": ("127.0.0.9", "", leader)})
        assert run_zkd("backup", data_dir, "--to", tmp_path / "backup")[0] == 0
        assert last.items() <= shown(tmp_path / "backup").items()


def test_the_shell_command_reaches_a_stopped_member(tmp_path: Path, run_zkd) -> None:
    with Ensemble(3) as ensemble:
        leader, servers = ensemble.leader(), ensemble.servers
        taker, asked = [sid for sid in servers if sid != leader]
        for sid, server in servers.items():
            lines = [f"server.{other}={line}" for other, line in ensemble.lines.items()]
            text = [f"dataDir={server.data_dir}", "clientPort=2181", "initLimit=5", "syncLimit=2"]
            (tmp_path / f"{sid}.cfg").write_text("\n".join(text + lines))
        client = ensemble.client(taker, auth_data=[("digest", "ops:secret")])
        client.create("/shop/a", b"1", makepath=True)
        client.delete("/shop", recursive=True)
        client.create("/deleted")
        config = tmp_path / f"{asked}.cfg"
        until(lambda: "/deleted" in shown(config))  # a member's log can be behind its clients' tree
        deletion = run_zkd("history", "/shop/a", config, "--json", "--op", "delete")[1]
        zxid = json.loads(deletion.splitlines()[0])["zxid"]
        status, printed = run_zkd("restore", config, "--before", zxid, "--path", "/shop")
        assert status == 0, printed
        client.sync("/")
        assert client.get("/shop/a")[0] == b"1"
        wait_until_stored(servers[taker].data_dir, {"/shop": ("", "zkd restore", asked)})

        client.create("/last")
        until(lambda: "/last" in shown(config))
        wait_until_stored(servers[taker].data_dir, {"/last": ("127.0.0.1", "digest:ops", taker)})
        for sid in (asked, taker, leader):
            servers[sid].stop()
        shutil.rmtree(servers[asked].data_dir / "history")
        assert (
            '"author_unknown_code": "not_running"'
            in run_zkd("history", "/last", config, "--json")[1]
        )
