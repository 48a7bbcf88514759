"""The scripts that the Helm chart runs in its pods. These tests need neither Helm nor a cluster."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import closing
from types import ModuleType

import pytest
import yaml

import zkd
import zkd.testing
from tests.harness.commands import zkd_process
from tests.harness.ensemble import Ensemble
from tests.harness.process_tree import still
from tests.harness.secured import between_members
from tests.harness.waiting import until
from tests.project.installs.chart import CHART
from tests.project.installs.kubelet import objects
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute.election import FOLLOWING, LOOKING, WireNotification
from zkd.base.sasl import users
from zkd.ops.container import variables
from zkd.storage.txnlog.log import LogWriter
from zkd.zab import identities

ANSWERS = {"e": "is empty", "d": "has data", "s": "has not answered"}
RESTORE = "restore --from-backup --replace"
JOINS = "frontends=1 ensemble.join=true"


def script(name):
    module = ModuleType(name)
    exec((CHART / f"files/{name}.py").read_text(), vars(module))
    return module


def members(count):
    return " ".join(f"server.{n + 1}=zk-{n}.zk:2888:3888;2181" for n in range(count))


def write_log(folder, *, epochs=(1, 1), rows=()):
    (folder / "tree-1.db").touch()
    with closing(LogWriter(folder / "transactions.db", cache_bytes=1 << 16)) as log:
        log.set_epochs(*epochs)
        for row in rows:
            log.append([row])


class Waits(Exception):
    """The script has begun to wait."""


@pytest.fixture(name="pod")
def _pod(tmp_path, monkeypatch):
    """Calls a function of a script as a pod does, and returns its result and zkd's commands. `pods`
    has a letter of ANSWERS for each other pod, and a star for this one."""

    def sleep(_):
        raise Waits

    def pod(name, function, pods, me=None, **environ):
        def answers(_):
            yield {n: ANSWERS[letter] for n, letter in enumerate(pods) if letter != "*"}
            raise Waits

        volume, asking, commands = script("volume"), script("members"), []
        volume.DATA, asking.answers = tmp_path, answers
        environ = {"ZOO_SERVERS": members(len(pods)), "ZOO_CFG_EXTRA": JOINS} | environ
        with monkeypatch.context() as patch:
            patch.setitem(sys.modules, "members", asking)
            patch.setitem(sys.modules, "volume", volume)
            patch.setattr("time.sleep", sleep)
            patch.setattr("subprocess.call", commands.append)
            module = volume if name == "volume" else script(name)
            return getattr(module, function)(f"zk-{me or pods.index('*')}", environ), commands

    return pod


@pytest.fixture(name="start")
def _start(pod, tmp_path):
    """Runs volume.py, and returns its commands that change data."""

    def start(pods, me=None, **environ):
        _, commands = pod("volume", "prepare", pods, me, **environ)
        prepare = ["zkd", "container", "prepare", "--id-from-hostname"]
        assert commands[:1] in ([], [prepare])
        changes = [command for command in commands if command != prepare]
        assert all(command[-1] == f"--server={tmp_path}/zoo.cfg" for command in changes)
        return [" ".join(command[1:-1]) for command in changes]

    return start


@pytest.fixture(name="founds")
def _founds(pod):
    """Runs start.py, and returns whether its server may found an ensemble."""

    def founds(pods, **environ):
        given, _ = pod("start", "server_environment", pods, **environ)
        return variables.merged(variables.settings(given))["ensemble.join"].text == "false"

    return founds


def test_the_chart_and_the_manifest_belong_to_this_release():
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == zkd.__version__
    scripts = objects("ConfigMap")["zkd-files"]["data"]
    names = "members.py", "probe.sh", "start.py", "volume.py"
    assert scripts == {name: (CHART / "files" / name).read_text() for name in names}


@pytest.mark.parametrize("pods", ["*ee", "*eeee"])
def test_pod_0_restores_a_new_ensemble_once(start, tmp_path, pods):
    assert start(pods) == []
    assert start(pods, RESTORE_AT="0x5") == [f"{RESTORE} --at 0x5"]
    assert start(pods, RESTORE_AT="") == [RESTORE]
    write_log(tmp_path)
    assert start(pods, RESTORE_AT="") == []


@pytest.mark.parametrize("pods", ["*dd", "*sd", "*ed", "d*e", "e*e", "ss*", "ees*e"])
def test_an_empty_pod_is_told_to_join_and_restores_nothing(start, founds, pods):
    assert start(pods, RESTORE_AT="") == []
    assert not founds(pods, RESTORE_FROM="bucket")


@pytest.mark.parametrize("pods", ["*ss", "*es", "*eees"])
def test_pod_0_neither_restores_nor_founds_until_all_have_answered(start, founds, pods):
    assert start(pods) == []  # the init container needs no network
    with pytest.raises(Waits):
        start(pods, RESTORE_AT="")
    with pytest.raises(Waits):
        founds(pods)


def test_the_permission_to_found_lasts_for_one_start(founds):
    assert founds("*ee")
    assert not founds("*ed")
    assert founds("*")


def test_no_ensemble_is_founded_without_the_backup_that_was_asked_for(founds):
    with pytest.raises(SystemExit, match="bucket/old"):
        founds("*ee", RESTORE_FROM="bucket/old")


@pytest.mark.parametrize("history", [{"epochs": (1, 1)}, {"epochs": (0, 0), "rows": [(1, b"a")]}])
def test_a_volume_is_empty_until_its_server_has_synchronized_or_written(founds, tmp_path, history):
    write_log(tmp_path, epochs=(1, 0))
    assert founds("*ee")
    write_log(tmp_path, **history)
    assert not founds("*ee")


@pytest.mark.parametrize(
    ("state", "zxid", "epoch", "identity", "answer"),
    [
        (LOOKING, 0, 0, EnsembleIdentity(), "e"),
        (LOOKING, 0, 0, EnsembleIdentity("a" * 16, epoch=1), "e"),  # its founder has failed
        (LOOKING, 0, 0, EnsembleIdentity("a" * 16, settled=True), "d"),
        (LOOKING, 5, 0, None, "d"),
        (LOOKING, -1, 0, None, "d"),
        (FOLLOWING, 0, 1, None, "d"),
        (FOLLOWING, 0, 0, None, "s"),
    ],
)
def test_a_vote_shows_whether_a_member_has_data(state, zxid, epoch, identity, answer):
    vote = WireNotification(state, 3, zxid, 1, epoch, config=identities.before("", identity))
    assert script("members").answer_in(vote.encode()) == ANSWERS[answer]


@pytest.mark.system
@pytest.mark.suite("ensembles")
def test_members_with_tls_and_logins_answer_unless_they_are_frozen(tmp_path):
    settings = between_members(tmp_path) | {"ensemble.join": "true"}

    def hears(letters):
        expected = {pod: ANSWERS[letter] for pod, letter in enumerate(letters, 1)}
        with closing(script("members").answers(ensemble.servers[1].config)) as rounds:
            until(lambda: next(rounds) == expected, why=lambda: next(rounds))

    with Ensemble("ZZZ", started=False, **settings) as ensemble:
        ensemble.start(2, 3)
        hears("ee")
        with still(ensemble.servers[3]):
            hears("es")
        ensemble.put(1, "Z", **{"ensemble.join": "false"})
        ensemble.start(1)
        ensemble.all_serve()
        hears("dd")


@pytest.mark.parametrize("name", ["transactions.db", "tree-1.db"])
def test_damaged_data_is_left_to_the_server(start, tmp_path, name):
    (tmp_path / name).write_text("damaged")
    assert start("*ee", RESTORE_AT="") == []


def test_a_single_member_restores_only_when_confirmed(start, tmp_path):
    assert start("*") == []
    (tmp_path / "restoring").touch()
    assert start("*", RESTORE_AT="") == [RESTORE]
    with pytest.raises(Waits):
        start("*", RESTORE_AT="")


@pytest.mark.needs("rclone")
def test_a_restore_is_not_repeated_over_the_later_backups_of_its_release(
    start, tmp_path, tmp_path_factory, monkeypatch, capsys
):
    store = tmp_path_factory.mktemp("store")
    monkeypatch.setenv("RCLONE_CONFIG", os.devnull)
    monkeypatch.setenv("RCLONE_CONFIG_STORE_TYPE", "local")
    first, second = store / "first", store / "second"
    elsewhere = {"RESTORE_FROM": str(first), "RESTORE_AT": "", "BACKUP_TO": str(second)}
    latest = elsewhere | {"BACKUP_TO": f"{first}/"}
    earlier = latest | {"RESTORE_AT": "0x2"}

    def back_up(server, to):
        to.mkdir(exist_ok=True)
        server.client().create("/n", sequence=True)
        zkd_process("backup", "--data", server.data_dir, "--to", to, status=0)

    with zkd.testing.server(frontends=1) as server:
        back_up(server, first)
        assert start("*ee", **elsewhere) == start("*ee", **latest) == [RESTORE]
        assert start("*ee", **earlier) == [f"{RESTORE} --at 0x2"]
        server.stop()
        zkd_process("restore", first, "--data", server.data_dir, "--replace", status=0)
        server.start()
        back_up(server, second)
        back_up(server, first)
    assert start("*ee", **latest) == [RESTORE]
    for environ in (elsewhere, earlier):
        with pytest.raises(Waits):
            start("*ee", **environ)
        assert f"restore.from={environ['BACKUP_TO']}" in capsys.readouterr().out
    (tmp_path / "restoring").touch()
    assert start("*ee", **elsewhere) == [RESTORE]
    monkeypatch.setenv("RCLONE_CONFIG_STORE_TYPE", "unknown")
    with pytest.raises(SystemExit, match=r"backup\.to"):
        start("*ee", **elsewhere)


def test_an_interrupted_restore_is_repeated(start, tmp_path):
    for name in ("restoring", "tree-1.db"):
        (tmp_path / name).touch()
    for pods, environ in (("*ee", {}), ("*dd", {"RESTORE_AT": ""})):
        with pytest.raises(SystemExit, match=r"restore\.from"):
            start(pods, **environ)
    assert start("*ee", RESTORE_AT="") == [RESTORE]


def test_the_remaining_members_must_be_a_majority_of_the_earlier_ones(start, tmp_path):
    write_log(tmp_path)
    (tmp_path / "zoo.cfg").write_text(f"# {members(5)}\n" + members(5).replace(" ", "\n"))
    assert start("*ss") == []
    with pytest.raises(SystemExit, match="replicaCount=5"):
        start("*")


def test_a_pod_from_kubectl_scale_does_not_start(start):
    with pytest.raises(SystemExit, match="zk-3"):
        start("ddd", me=3)


def test_bitnamis_data_is_refused_or_imported_once(start, tmp_path):
    old = tmp_path / "data/version-2"
    old.mkdir(parents=True)
    (old / "log.1").touch()
    with pytest.raises(SystemExit, match="importBitnami"):
        start("*")
    assert start("*", IMPORT_BITNAMI="true") == [f"import {old} --replace"]
    assert old.is_file()
    assert len(list(tmp_path.glob("data/*/log.1"))) == 1
    assert start("*", IMPORT_BITNAMI="true") == []


def test_a_member_of_bitnamis_ensemble_is_not_imported_as_a_single_one(start, tmp_path):
    old = tmp_path / "data/version-2"
    old.mkdir(parents=True)
    (old / "currentEpoch").write_text("1")
    with pytest.raises(SystemExit, match="replicaCount"):
        start("*", IMPORT_BITNAMI="true")
    assert start("*dd", IMPORT_BITNAMI="true") == [f"import {old} --replace"]


@pytest.mark.parametrize(
    ("name", "right"),
    [
        (".", os.W_OK),
        ("data", os.W_OK),
        ("data", os.X_OK),
        ("data/version-2", os.R_OK),
        ("data/version-2/log.1", os.R_OK),
    ],
)
def test_a_volume_of_another_user_is_refused_before_any_write(
    start, tmp_path, monkeypatch, name, right
):
    old = tmp_path / "data/version-2"
    old.mkdir(parents=True)
    (old / "log.1").touch()
    monkeypatch.setattr("os.access", lambda path, mode: path != tmp_path / name or not mode & right)
    with pytest.raises(SystemExit, match="volumePermissions") as refusal:
        start("*", IMPORT_BITNAMI="true")
    assert f"{tmp_path / name}," in str(refusal.value)
    assert (old / "log.1").exists()


@pytest.mark.parametrize("kind", ["startup", "liveness", "readiness"])
@pytest.mark.parametrize("status", [200, 500, 503, None])
def test_only_the_liveness_probe_accepts_a_busy_admin_process(tmp_path, kind, status):
    [container] = objects("StatefulSet")["zkd"]["spec"]["template"]["spec"]["containers"]
    bash, *arguments = container[f"{kind}Probe"]["exec"]["command"]
    text = (CHART / "files/probe.sh").read_text().replace("/data", str(tmp_path))
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(30)
        text = text.replace("8080", str(server.getsockname()[1]))
        with subprocess.Popen([bash, "-c", text, *arguments]) as probe, server.accept()[0] as link:
            link.sendall(f"HTTP/1.1 {status} X\r\n\r\n".encode() if status else b"")
            link.shutdown(socket.SHUT_WR)
            assert (probe.wait(30) == 0) == (status != 503 if kind == "liveness" else status == 200)


def test_the_backup_container_ends_after_the_last_transfer(tmp_path):
    sender = (
        "trap 'sleep 0.2; touch sent; exit' TERM; echo $* > began; while sleep 0.05; do :; done"
    )
    for name, text in {"zkd": sender, "bash": "exit 0  # the probe"}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o700)
    command = [shutil.which("bash"), CHART / "files/backup.sh", "7"]
    environ = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    with subprocess.Popen(command, cwd=tmp_path, env=environ, start_new_session=True) as container:
        try:
            until((tmp_path / "began").exists)
            container.terminate()
            assert container.wait(30) == 0
        finally:
            os.killpg(container.pid, signal.SIGKILL)  # as at the end of a container
    assert (tmp_path / "began").read_text() == "backup --follow /data/zoo.cfg\n"
    assert (tmp_path / "sent").exists()


def test_secrets_become_private_files_that_a_wrong_secret_leaves_intact(tmp_path, capsys):
    credentials = script("credentials")
    credentials.SECRETS = credentials.TARGET = tmp_path
    for name, text in {
        "tls-client/tls.key": "key",
        "tls-client/tls.crt": "certificate",
        "auth-client/server-password": '123, a"#:b\n',
        "auth-quorum/quorum-server-password": "one,two",
    }.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    environ = {"CLIENT_USERS": "ann,bob", "QUORUM_USERS": "old,new", "QUORUM_LOGIN": "new"}
    assert credentials.update(environ)
    (tmp_path / "tls-client/tls.crt").write_text("renewed")
    (tmp_path / "auth-client/server-password").write_text("hunter2")
    assert not credentials.update(environ)
    assert "hunter2" not in str(capsys.readouterr())
    assert (tmp_path / "tls-client.pem").read_text() == "key\nrenewed"
    file = tmp_path / "users.yaml"
    assert file.stat().st_mode & 0o077 == 0
    assert users.read(file).login == "new"
    clients = users.document(file)["clients"]
    assert clients == {"ann": {"password": "123"}, "bob": {"password": 'a"#:b'}}
