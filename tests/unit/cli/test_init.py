"""`zkd init`: folders and myid, and never a loss of data."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import pytest

from tests.harness.errors import assert_error
from zkd import cli
from zkd.config import load, remembered
from zkd.config.derived import storage_settings
from zkd.config.loader import examine
from zkd.config.servers import parse_membership
from zkd.ops.local.first_directories import _GROWING
from zkd.storage.engine import Engine
from zkd.storage.snapshots.restore import locked
from zkd.storage.txnlog.replay import replayer

ENSEMBLE = """tickTime=2000
initLimit=10
syncLimit=5
clientPort=2181
dataDir={0}/data
dataLogDir={0}/log
server.1=127.0.0.1:2888:3888
server.2=127.0.0.1:2889:3889
server.3=127.0.0.1:2890:3890
"""


@pytest.fixture
def config(tmp_path: Path) -> Path:
    file = tmp_path / "zoo.cfg"
    file.write_text(ENSEMBLE.format(tmp_path))
    return file


def test_folders_and_myid_are_made(config: Path, capsys: pytest.CaptureFixture[str]) -> None:
    folder = config.parent
    assert cli.main(["init", str(config), "--myid", "2"]) == 0
    assert (folder / "data" / "myid").read_text() == "2\n"
    assert (folder / "data" / "initialize").exists()
    assert (folder / "log").is_dir()
    assert capsys.readouterr().out.splitlines() == [
        f"created {folder}/data",
        f"created {folder}/log",
        f"wrote {folder}/data/myid",
    ]


def test_the_client_port_may_be_in_the_server_lines(config: Path) -> None:
    text = config.read_text().replace("clientPort=2181\n", "")
    config.write_text(text.replace(":3889", ":3889;2182"))
    assert cli.main(["init", str(config), "--myid", "1"]) == 2
    assert cli.main(["init", str(config), "--myid", "2"]) == 0


def test_json(config: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["init", str(config), "--myid", "1", "--json"]) == 0
    told = json.loads(capsys.readouterr().out)
    assert told["myid"] == 1
    assert told["made"] == [f"{config.parent}/data", f"{config.parent}/log"]


@pytest.mark.parametrize("name", ["transactions.db", "tree-3.db", "version-2"])
def test_a_folder_with_data_is_refused(
    config: Path, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    data = config.parent / "data"
    data.mkdir()
    (data / name).touch()
    with_observers(config)
    assert cli.main(["init", str(config), "--myid", "2"]) == 2
    assert_error(capsys.readouterr().err, "apache_data" if name == "version-2" else "data_outvoted")
    assert (data / name).exists()
    assert not (data / "myid").exists()


def with_observers(config: Path) -> None:
    text = config.read_text().replace(":3889", ":3889:observer").replace(":3890", ":3890:observer")
    config.write_text(f"{text}standaloneEnabled=false\n")


@pytest.fixture
def data(config: Path) -> Path:
    """The dataDir of a server that has data and no ID."""
    for folder, name in (("data", "tree-1.db"), ("log", "transactions.db")):
        (config.parent / folder).mkdir()
        (config.parent / folder / name).write_text("precious")
    return config.parent / "data"


def test_a_server_with_data_gets_only_its_id(
    config: Path, data: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with_observers(config)
    assert cli.main(["init", str(config), "--myid", "1"]) == 0
    assert re.findall(r"/\S+", capsys.readouterr().out) == [f"{data}/myid"]
    found = {one.name: one.read_text() for one in data.iterdir()}
    assert found == {"tree-1.db": "precious", "myid": "1\n"}


@pytest.mark.parametrize("sid", [1, 3])
def test_data_gets_its_id_beside_new_voters_that_are_a_quorum(config, data, sid):
    for _ in range(2):
        assert cli.main(["init", str(config), "--myid", str(sid)]) == 0
        assert (data / "myid").read_text() == f"{sid}\n"


def test_data_gets_no_id_as_an_observer(config: Path, data: Path) -> None:
    with_observers(config)
    assert cli.main(["init", str(config), "--myid", "2"]) == 2
    assert not (data / "myid").exists()


def test_a_member_gets_its_lost_id_back(config: Path, data: Path) -> None:
    members = parse_membership("\n".join(config.read_text().splitlines()[-3:]))
    remembered.write(data, remembered.Remembered(members, members))
    assert cli.main(["init", str(config), "--myid", "2"]) == 0
    assert (data / "myid").read_text() == "2\n"


def test_the_id_of_a_server_with_data_is_not_replaced(
    config: Path, data: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with_observers(config)
    (data / "myid").write_text("2\n")
    assert cli.main(["init", str(config), "--myid", "1"]) == 2
    assert re.search(rf"start .* {data / 'myid'}", capsys.readouterr().err)
    assert (data / "myid").read_text() == "2\n"


def test_data_gets_no_id_before_the_server_lines_exist(
    config: Path, data: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    config.write_text(config.read_text().partition("server.1")[0])
    assert cli.main(["init", str(config), "--myid", "1"]) == 2
    assert _GROWING in capsys.readouterr().err
    assert not (data / "myid").exists()


def test_a_member_with_data_and_no_id_is_not_advised_to_start(
    config: Path, data: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.main(["init", str(config)]) == 2
    assert "add --myid N" in capsys.readouterr().err


def test_data_of_apache_zookeeper_leads_to_the_migration(
    config: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (config.parent / "data" / "version-2").mkdir(parents=True)
    (config.parent / "data" / "version-2" / "snapshot.0").touch()
    assert cli.main(["init", str(config), "--myid", "1"]) == 2
    said = capsys.readouterr().err
    assert "docs/migration.md" in said
    assert "--empty" not in said


@pytest.mark.parametrize("port", ["", "clientPort=2181\n"], ids=["no port", "port"])
def test_an_emptied_dynamic_file_is_named(tmp_path: Path, port: str) -> None:
    config, dynamic = tmp_path / "zoo.cfg", tmp_path / "zoo.cfg.dynamic"
    dynamic.touch()
    config.write_text(f"dataDir={tmp_path}\ndynamicConfigFile={dynamic}\n{port}")
    examined = examine(config)
    (found,) = (one for one in examined.findings if one.key in ("dynamicConfigFile", "clientPort"))
    assert found.code == "invalid_membership"
    assert (str(dynamic) in found.what, "dynamicConfigFile" in found.mend) == (True, True)
    assert (examined.config is not None) == bool(port)


def test_old_data_are_put_aside_and_can_come_back(
    config: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    places = {"dataDir": f"{config.parent}/data", "dataLogDir": f"{config.parent}/log"}
    server = load(None, places | {"clientPort": "0"})
    for folder in places.values():
        Path(folder).mkdir()
    settings = storage_settings(server)
    Engine(server.data_dir, server.data_log_dir, settings, effects_of=replayer(settings)).close()
    (server.data_dir / "diverged.json").write_text("{}")
    assert cli.main(["init", str(config), "--myid", "2", "--empty"]) == 0
    (log, data) = sorted(config.parent.glob("*/replaced-*"), reverse=True)
    assert {one.name for one in data.iterdir()} == {"tree-1.db", "diverged.json"}
    assert {one.name for one in log.iterdir()} == {"transactions.db", "transactions.mark"}
    named = [line.split()[-1] for line in capsys.readouterr().out.splitlines()]
    assert named == [str(log), str(data), f"{server.data_dir}/myid"]
    assert not list(server.data_dir.glob("tree-*"))
    assert not (server.data_dir / "diverged.json").exists()
    assert cli.main(["init", str(config), "--myid", "2", "--empty"]) == 0, "nothing is there"
    assert cli.main(["restore", "--undo", str(config)]) == 0, capsys.readouterr().err
    assert (server.data_dir / "tree-1.db").exists()
    assert (server.data_dir / "diverged.json").exists()


def test_the_data_of_a_server_that_runs_stay_where_they_are(
    config: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    data, log = config.parent / "data", config.parent / "log"
    for folder in (data, log):
        folder.mkdir()
    (log / "transactions.db").touch()
    with locked(data, log):
        assert cli.main(["init", str(config), "--myid", "2", "--empty"]) == 2
    assert f"pid {os.getpid()}" in capsys.readouterr().err
    assert (log / "transactions.db").exists()


def test_an_id_that_the_configuration_has_not_got_is_refused(
    config: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.main(["init", str(config), "--myid", "9"]) == 2
    assert "server.9" in capsys.readouterr().err
    assert not (config.parent / "data" / "myid").exists()


def test_a_wrong_configuration_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "zoo.cfg"
    file.write_text(f"dataDir={tmp_path}/data\nclientPort=many\n")
    assert cli.main(["init", str(file)]) == 2
    assert "clientPort" in capsys.readouterr().err
    assert not (tmp_path / "data").exists()


def test_a_configuration_that_is_not_there(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["init", "/nowhere/zoo.cfg"]) == 2
    assert "/nowhere/zoo.cfg" in capsys.readouterr().err
