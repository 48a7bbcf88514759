"""docs/backup.md: every command gives a snapshot format the settings that the server gives it."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.errors import assert_error, assert_facts
from tests.harness.plugins import PluginFolder
from zkd import testing
from zkd.cli import main

KEY = "plugin.snapshot.sealed.key"
SEALED = """
import base64, pickle
from zkd.plugins import api

zkd_settings = [api.Setting("key", "The key.", required=True, secret=True)]

class Source(api.SnapshotSource):
    def __init__(self, zxid, sessions, nodes):
        self.zxid, self._sessions, self._nodes = zxid, sessions, nodes
    def sessions(self):
        return self._sessions
    def nodes(self):
        return (api.SnapshotNode(*node) for node in self._nodes)

class Sealed(api.SnapshotFormat):
    name, suffix = "sealed", ".sealed"
    def __init__(self, key):
        self.key = key
    def write(self, source, path):
        nodes = [(node.path, node.data, node.stat, node.acl) for node in source.nodes()]
        content = self.key, source.zxid, dict(source.sessions()), nodes
        path.write_bytes(base64.b64encode(pickle.dumps(content)))
    def read(self, path):
        key, *content = pickle.loads(base64.b64decode(path.read_bytes()))
        if key != self.key:
            raise ValueError(f"{self.key} does not fit")
        return Source(*content)
    def verify(self, path):
        return self.read(path).zxid

@api.hookimpl
def zkd_snapshot_formats(config):
    return [Sealed(api.read_settings(config, "snapshot.sealed", zkd_settings)["key"])]
"""
READERS = {
    "snapshot dump FILE": "/precious",
    "snapshot compare FILE FILE": "0 different",
    "du / FILE": "/precious",
    "subtree export / FILE": "precious",
    "export apache --snapshot FILE": "znodes",
    "restore FILE --data new": "restored",
}


def config(file: Path, *lines: str) -> Path:
    file.write_text("\n".join([f"dataDir={file.parent / 'none'}", "clientPort=2181", *lines]))
    return file


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the plugin, the file tree.sealed, and the zoo.cfg that can read it."""
    folder = tmp_path_factory.mktemp("sealed")
    PluginFolder(folder).add("snapshot.sealed", SEALED)
    config(folder / "zoo.cfg", f"{KEY}=the right key")
    with testing.server() as server, pytest.MonkeyPatch.context() as patch:
        server.client().create("/precious")
        patch.syspath_prepend(folder)
        patch.setattr("zkd.cli.snapshot.lower_priority", lambda: None)
        options = ["--format", "sealed", "--output", str(folder / "tree.sealed")]
        assert main(["snapshot", server.hosts, *options, "--set", f"{KEY}=the right key"]) == 0
    return folder


@pytest.fixture
def read(run_zkd, site: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.syspath_prepend(site)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("zkd.ops.client.target.SERVICE_CONFIG", tmp_path / "service.cfg")

    def read(command: str, *options: object) -> tuple[int, str]:
        words = (site / "tree.sealed" if word == "FILE" else word for word in command.split())
        return run_zkd(*words, *options)

    return read


@pytest.mark.parametrize("command", READERS)
def test_a_reader_names_the_missing_setting_and_takes_it_from_a_file(read, site, command) -> None:
    status, said = read(command)
    assert status == 2
    assert_error(said, "no_snapshot", "snapshot.sealed", KEY, "--config")
    status, said = read(command, "--config", site / "zoo.cfg")
    assert status == 0, said
    assert READERS[command] in said


def test_the_settings_come_from_the_server_the_profile_or_the_service(read, site, tmp_path) -> None:
    right = f"{KEY}=the right key"
    own = config(tmp_path / "own.cfg", right)
    assert read("restore FILE", own)[0] == 0
    assert read("snapshot compare FILE", own)[0] == 0
    config(tmp_path / "service.cfg", f"{KEY}=the wrong key")
    status, said = read("snapshot dump FILE")
    assert status == 2
    assert_facts(said, "sealed", "does not fit", "service.cfg")
    assert "the wrong key" not in said
    profile = tmp_path / "profile"
    profile.write_text(f"config={own}\n")
    profile.chmod(0o600)
    assert read("snapshot dump FILE --profile", profile)[0] == 0
    config(tmp_path / "service.cfg", right)
    assert read("snapshot dump FILE")[0] == 0


def test_a_snapshot_without_the_settings_names_them(read, site) -> None:
    assert read("restore FILE --data new --config", site / "zoo.cfg")[0] == 0
    status, said = read("snapshot --data new --format sealed")
    assert status == 2
    assert_error(said, "plugin_missing", KEY)
