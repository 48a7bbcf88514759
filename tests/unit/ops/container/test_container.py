"""From the variables of ZooKeeper's images to zoo.cfg and myid."""

from __future__ import annotations

import re
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.harness.errors import assert_fails, raises
from tests.project.installs.kubelet import objects
from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.cli import main
from zkd.config import Config, dynamic_files, keys
from zkd.config.servers import parse_membership
from zkd.ops.container import files, health, variables

ROOT = Path(__file__).parents[4]
THREE = " ".join(f"server.{n}=zk{n}:2888:3888;2181" for n in (1, 2, 3))


@pytest.fixture(name="start")
def _start(tmp_path: Path):
    """Prepares the files as a start does; the configuration that the server would have."""
    (tmp_path / "conf").mkdir()
    folders = {"CONF": "conf", "DATA": "data", "DATA_LOG": "datalog"}
    places = {f"ZOO_{name}_DIR": str(tmp_path / folder) for name, folder in folders.items()}

    def start(hostname: str | None = None, **environ: str) -> Config:
        source = files.prepare(places | environ, hostname)
        return configuration.load(source.file, source.overrides)

    return start


def test_without_variables_a_server_is_alone_with_a_local_admin_server(start, tmp_path) -> None:
    config = start(ZOO_TICK_TIME="", ZOO_SERVERS=" ")
    assert (config.distributed, config.listen_address, config.listen_port) == (False, "", 2181)
    assert (config.tick_time, config.init_limit, config.sync_limit) == (2000, 5, 2)
    assert config.admin_server_address == "127.0.0.1"
    assert config.warnings == ()
    assert [path.name for path in (tmp_path / "data").iterdir()] == ["zoo.cfg"]
    assert config.source.stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("more", ["", "secureClientPort=2281 ssl.clientAuth=none"])
def test_a_single_server_line_opens_its_client_port(start, more: str) -> None:
    config = start(ZOO_MY_ID="4", ZOO_SERVERS="server.4=zk:2888:3888;2182", ZOO_CFG_EXTRA=more)
    assert config.listen_port == 2182


def test_a_class_name_without_a_key_is_skipped_with_a_warning() -> None:
    name, warnings = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider", []
    given = variables.settings({"ZOO_CFG_EXTRA": f"{name} tickTime=500"}, warn=warnings.append)
    assert variables.merged(given)["tickTime"].text == "500"
    assert [name in text for text in warnings] == [True]


def test_the_variables_of_the_official_image(start) -> None:
    config = start(
        ZOO_MY_ID="2",
        ZOO_SERVERS=f'"{THREE}"\r\n',
        ZOO_TICK_TIME="500",
        ZOO_INIT_LIMIT="11",
        ZOO_SYNC_LIMIT="7",
        ZOO_MAX_CLIENT_CNXNS="0",
        ZOO_ADMINSERVER_ENABLED="False",
        ZOO_AUTOPURGE_PURGEINTERVAL="2",
        ZOO_AUTOPURGE_SNAPRETAINCOUNT="5",
        ZOO_4LW_COMMANDS_WHITELIST="srvr, mntr,\nruok",
        ZOO_CFG_EXTRA="snapCount=500\n  ssl.keyStore.password=a\\b=c\\ maxCnxns:9",
    )
    assert (config.my_id, sorted(config.membership.servers)) == (2, [1, 2, 3])
    assert (config.tick_time, config.init_limit, config.sync_limit) == (500, 11, 7)
    assert (config.listen_port, config.admin_enable_server) == (2181, False)
    assert config.raw.items() >= {
        ("maxClientCnxns", "0"),
        ("autopurge.purgeInterval", "2"),
        ("autopurge.snapRetainCount", "5"),
        ("4lw.commands.whitelist", "srvr, mntr, ruok"),
        ("snapCount", "500"),
        ("ssl.keyStore.password", "a\\b=c\\"),
        ("maxCnxns", "9"),
    }


def test_the_variables_of_bitnami(start) -> None:
    config = start(
        ZOO_SERVER_ID="7",
        ZOO_SERVERS="a:2888:3888, [::1]:2888:3888;c:2888:3888::7 d:2888:3888:observer::9",
        ZOO_PORT_NUMBER="2182",
        ZOO_LISTEN_ALLIPS_ENABLED="yes",
        ZOO_ENABLE_PROMETHEUS_METRICS="yes",
        ZOO_ENABLE_AUTH="no",
    )
    assert (config.my_id, sorted(config.membership.servers)) == (7, [1, 2, 7, 9])
    assert config.membership.servers[9].role == "observer"
    assert (config.listen_port, config.metrics_http_port) == (2182, 7000)
    assert config.quorum_listen_on_all_ips


def test_an_ensemble_of_one_needs_no_server_line(start) -> None:
    config = start(ZOO_STANDALONE_ENABLED="false", ZOO_MY_ID="4")
    assert (config.distributed, config.my_id, config.listen_port) == (True, 4, 2181)


def test_members_with_only_a_secure_port_get_no_other() -> None:
    environ = {"ZOO_SERVERS": THREE.replace(";2181", ""), "ZOO_CFG_EXTRA": "secureClientPort=2281"}
    assert "clientPort" not in variables.merged(variables.settings(environ))


def test_extra_wins_over_a_variable_and_that_over_a_flag(start) -> None:
    config = start(
        JVMFLAGS="-Xmx1g -Dzookeeper.maxCnxns=1 -Dzookeeper.snapCount=100 -Dzookeeper.skipACL=yes",
        SERVER_JVMFLAGS="-Djute.maxbuffer=2000000 -Dother=1",
        ZOO_MAX_CNXNS="2",
        ZOO_SNAPCOUNT="200",
        ZOO_CFG_EXTRA="snapCount=300",
    )
    assert (config.raw["maxCnxns"], config.raw["snapCount"]) == ("2", "300")
    assert (config.raw["skipACL"], config.jute_maxbuffer) == ("yes", 2000000)
    assert not [one for one in config.warnings if "twice" in one.what or "unknown" in one.what]


def test_a_mounted_file_wins_and_is_not_changed(start, tmp_path) -> None:
    lines = [f"dataDir={tmp_path}/own", "initLimit=3", "syncLimit=3", "maxCnxns=5", "frontends=3"]
    text = "\r\n".join([*lines, *THREE.split()])
    (tmp_path / "conf/zoo.cfg").write_bytes(text.encode())
    flags = "-Dzookeeper.maxCnxns=1 -Dzookeeper.snapCount=100"
    config = start(ZOO_MY_ID="3", ZOO_INIT_LIMIT="9", JVMFLAGS=flags)
    assert (config.my_id, config.init_limit, config.frontends) == (3, 3, 3)
    assert (config.raw["maxCnxns"], config.raw["snapCount"]) == ("5", "100")
    assert (tmp_path / "conf/zoo.cfg").read_bytes() == text.encode()


def test_variables_without_effect_are_named() -> None:
    environ = {"ZOO_MY_ID": "1", "ZOO_TICK_TIME": "1", "ZOO_HEAP_SIZE": "1", "ZOO_X": "", "A": "1"}
    assert files.ineffective_variables(environ, mounted=False) == ["ZOO_HEAP_SIZE"]
    assert files.ineffective_variables(environ, mounted=True) == ["ZOO_HEAP_SIZE", "ZOO_TICK_TIME"]


@pytest.mark.parametrize(
    ("environ", "where", "code", "facts"),
    [
        ({"ZOO_TICK_TIME": "soon"}, "ZOO_TICK_TIME", "invalid_value", ["soon"]),
        ({"ZOO_MY_ID": "one"}, "ZOO_MY_ID", "invalid_myid", ["'one'"]),
        ({"ZOO_MY_ID": "4", "ZOO_SERVERS": THREE}, "ZOO_MY_ID", "invalid_myid", [4]),
        ({"ZOO_SERVERS": "zk1,zk2"}, "ZOO_SERVERS", "invalid_address", ["'zk1'"]),
        ({"ZOO_SERVERS": "server.1=zk1:2888"}, "ZOO_SERVERS", "invalid_value", ["zk1"]),
        ({"ZOO_SERVERS": f"{THREE} server.1=a:1:2"}, "ZOO_SERVERS", "duplicate_key", ["server.1"]),
        ({"ZOO_CFG_EXTRA": "a=b hunter2"}, "ZOO_CFG_EXTRA", "invalid_syntax", [2, "KEY=VALUE"]),
        ({"ZOO_ADMINSERVER_ENABLED": "maybe"}, "ZOO_ADMINSERVER_ENABLED", "invalid_value", []),
        ({"ZOO_ENABLE_AUTH": "yes"}, "ZOO_ENABLE_AUTH", "unsupported", []),
        ({"ZOO_TLS_QUORUM_ENABLE": "true"}, "ZOO_TLS_QUORUM_ENABLE", "unsupported", []),
        ({"hostname": "zkd"}, "zkd", "invalid_myid", ["--id-from-hostname"]),
        ({"hostname": "zkd-0", "ZOO_MY_ID": "1"}, "ZOO_MY_ID", "conflicting_keys", []),
    ],
)
def test_a_fault_names_its_variable_and_leaves_no_file(
    start, tmp_path, environ, where, code, facts
):
    with raises(code, *facts) as raised:
        start(**environ)
    assert raised.value.where == where
    assert "hunter2" not in str(raised.value)
    assert list(tmp_path.glob("data/*")) == []


def test_the_volume_of_another_server_is_refused(start) -> None:
    assert start("my-zk-1.zk.shop.svc", ZOO_SERVERS=THREE).my_id == 2
    assert start(ZOO_SERVERS=THREE).my_id == 2
    with raises("wrong_server_id", " 2", "ZOO_MY_ID", " 3"):
        start(ZOO_SERVERS=THREE, ZOO_MY_ID="3")


def test_files_that_are_in_the_way_are_refused(start, tmp_path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data/zoo.cfg").write_text("mine")
    with raises("file_exists", "/conf/zoo.cfg"):
        start()
    (tmp_path / "conf/zoo.cfg").mkdir()
    with raises("not_a_file"):
        start()


def test_a_reconfiguration_lasts_until_the_variable_is_changed(start) -> None:
    config = start(ZOO_SERVERS=THREE.replace(";2181", ""))
    four = [*THREE.split(), "server.4=zk4:2888:3888;2181", "version=100000005"]
    dynamic_files.write(config.source, parse_membership("\n".join(four)), 1)
    for tick in (500, 600):
        config = start(ZOO_SERVERS=THREE.replace(";2181", ""), ZOO_TICK_TIME=str(tick))
        assert (sorted(config.membership.servers), config.tick_time) == ([1, 2, 3, 4], tick)
    assert sorted(start(ZOO_SERVERS=THREE.replace(".3=", ".5=")).membership.servers) == [1, 2, 5]


def test_the_manual_has_every_variable_and_each_is_a_key() -> None:
    page = (ROOT / "docs/install.md").read_text()
    assert set(re.findall(r"`(ZOO_\w+)", page)) >= variables.KNOWN
    assert all(map(keys.find, variables.KEYS.values()))


def test_the_manifest_has_a_valid_configuration_that_fits_its_memory(start, tmp_path) -> None:
    stateful_set = objects("StatefulSet")["zkd"]["spec"]
    [container] = stateful_set["template"]["spec"]["containers"]
    given = {one["name"]: one.get("value", "") for one in container["env"]}
    given = {name: text.replace("$(NAMESPACE)", "shop") for name, text in given.items()}
    config = start("zkd-2", **given | {"ZOO_DATA_LOG_DIR": str(tmp_path / "data")})
    assert (config.my_id, len(config.membership.servers)) == (3, stateful_set["replicas"])
    assert (config.warnings, config.admin_server_address) == ((), "127.0.0.1")
    limit = int(container["resources"]["limits"]["memory"].removesuffix("Gi")) * 2**30
    assert limit >= 4 * config.cache_bytes


def test_with_bitnamis_variables_a_member_waits_for_its_own_name(start) -> None:
    assert start(ZOO_SERVERS=THREE, ZOO_MY_ID="1").election_port_bind_retry == 3
    assert start(ZOO_SERVERS=THREE, ZOO_SERVER_ID="1").election_port_bind_retry == 0
    flag = "-Dzookeeper.electionPortBindRetry=7"
    assert start(ZOO_SERVERS=THREE, ZOO_SERVER_ID="1", JVMFLAGS=flag).election_port_bind_retry == 7


def test_a_new_log_is_in_the_data_volume_and_an_existing_one_stays(
    start, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    volume = tmp_path / "volume"
    volume.mkdir()
    monkeypatch.setattr(variables, "LOG_VOLUME", volume)
    assert start(ZOO_DATA_LOG_DIR="").data_log_dir == tmp_path / "data"
    (volume / "transactions.db").touch()
    assert start(ZOO_DATA_LOG_DIR="").data_log_dir == volume
    assert start().data_log_dir == tmp_path / "datalog"


@pytest.mark.parametrize("servers", ["", THREE])
def test_an_empty_server_does_not_start_beside_the_data_of_another_image(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys, servers: str
) -> None:
    old, serve = tmp_path / "bitnami/version-2", Mock()
    old.mkdir(parents=True)
    monkeypatch.setattr(files, "OTHER_DATA_DIRS", (tmp_path / "absent", old.parent), raising=False)
    monkeypatch.setattr("os.execv", serve)
    for name, text in {
        "CONF_DIR": tmp_path,
        "DATA_DIR": tmp_path / "data",
        "SERVERS": servers,
    }.items():
        monkeypatch.setenv(f"ZOO_{name}", str(text))
    assert main(["container", "run"]) == 0
    (old / "snapshot.0").touch()
    assert_fails((main(["container", "run"]), capsys.readouterr().err), "apache_data", str(old))
    assert serve.call_count == 1
    assert main(["container", "prepare"]) == 0  # an import needs it
    (tmp_path / "data/transactions.db").touch()
    assert main(["container", "run"]) == 0
    assert serve.call_count == 2


def test_one_server_line_with_the_client_port_is_enough(start) -> None:
    config = start(ZOO_MY_ID="1", ZOO_SERVERS="server.1=zookeeper:2888:3888;2182")
    assert (config.distributed, config.my_id, config.listen_port) == (False, 1, 2182)


@pytest.mark.parametrize(("myid", "code"), [(None, "myid_missing"), ("2", "invalid_myid")])
def test_a_port_that_depends_on_myid_is_not_reported_as_missing(tmp_path, myid, code) -> None:
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\nserver.1=zk1:2888:3888;2181\n")
    if myid is not None:
        (tmp_path / "myid").write_text(myid)
    (fault,) = configuration.examine(tmp_path / "zoo.cfg").errors
    assert (fault.key, fault.code) == ("myid", code)


def test_bitnami_gives_any_key_a_variable(start) -> None:
    environ = {"ZOO_CFG_sessionRequireClientSASLAuth": "true", "ZOO_CFG_admin_serverPort": "81"}
    config = start(ZOO_ADMIN_SERVER_PORT_NUMBER="82", **environ)
    assert (config.session_require_client_sasl_auth, config.admin_server_port) == (True, 81)
    assert files.ineffective_variables(environ, mounted=False) == []


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("ZOO_ENABLE_AUTH_FILE", "/run/secrets/hunter2"),
        ("ZOO_TLS_CLIENT_ENABLE_FILE", "/run/secrets/tls"),
        ("ZOO_SERVERS_FILE", "/run/servers"),
        ("ZOO_SERVER_ID_FILE", "/run/id"),
        ("ZOO_CFG_SESSIONREQUIRECLIENTSASLAUTH", "true"),
        ("ZOO_A_FUTURE_SWITCH_FOR_KERBEROS", "on"),
        ("ALLOW_ANONYMOUS_LOGIN", "no"),
        ("ZOOKEEPER_SERVERS", "a:2888:3888;b:2888:3888;c:2888:3888"),
        ("ZOOKEEPER_SERVER_2", "b:2888:3888"),
        ("ZOOKEEPER_SECURE_CLIENT_PORT", "2281"),
        ("ZOOKEEPER_SSL_KEYSTORE_PASSWORD", "hunter2"),
        ("ZOOKEEPER_AUTH_PROVIDER_SASL", "org.apache.zookeeper.server.auth.SASL"),
        ("KAFKA_OPTS", "-Xmx1g -Djava.security.auth.login.config=/hunter2"),
        ("JAVA_TOOL_OPTIONS", "-Dzookeeper.sessionRequireClientSASLAuth=true"),
    ],
)
def test_a_request_for_a_login_tls_or_members_is_never_dropped(start, tmp_path, name, value):
    with pytest.raises(OperatorError) as raised:
        start(**{name: value})
    assert raised.value.where == name
    assert "hunter2" not in str(raised.value)
    assert not (tmp_path / "data").exists()


def test_a_request_that_the_configuration_fulfils_is_not_refused(start) -> None:
    """Kubernetes puts a secret into ZOO_CFG_EXTRA by way of a variable."""
    secret = {"ZOO_KEYSTORE_PASSWORD": "hunter2"}
    assert start(ZOO_CFG_EXTRA="ssl.keyStore.password=hunter2", **secret)
    assert start(ZOOKEEPER_SERVERS="zookeeper:2888:3888")
    assert start(ZOO_SERVERS=THREE, ZOO_ENSEMBLE_SIZE="3").distributed
    with pytest.raises(OperatorError):
        start(ZOO_CFG_EXTRA="ssl.hostnameVerification=true", ZOOKEEPER_SSL_QUORUM="true")


def test_variables_that_ask_for_nothing_are_only_named(start) -> None:
    named = {
        "ZOOKEEPER_SERVER_ID": "1",
        "ZOOKEEPER_TICK_TIME": "2000",
        "ZOOKEEPER_SSL_QUORUM": "false",
        "ZOO_TLS_CLIENT_AUTH": "need",  # Bitnami reads these only with their switch
        "ZOO_SERVER_PASSWORDS": "a,b",
        "KAFKA_OPTS": "-Dzookeeper.snapCount=9 -Dcom.sun.management.jmxremote.ssl=true",
    }
    of_kubernetes = {
        "ZOOKEEPER_TLS_SERVICE_HOST": "10.0.0.1",
        "ZOOKEEPER_SERVICE_PORT_TLS": "2281",
        "ZOOKEEPER_TLS_PORT": "tcp://10.0.0.1:2281",
        "ZOOKEEPER_TLS_PORT_2281_TCP_ADDR": "10.0.0.1",
    }
    environ = named | of_kubernetes | {"ALLOW_ANONYMOUS_LOGIN": "yes", "ZOO_ENABLE_AUTH": "no"}
    assert start(**environ).listen_port == 2181
    assert files.ineffective_variables(environ, mounted=False) == sorted(named)


def test_prepare_prints_the_path_of_the_configuration(tmp_path, monkeypatch, capsys) -> None:
    for name in ("ZOO_CONF_DIR", "ZOO_DATA_DIR", "ZOO_DATA_LOG_DIR"):
        monkeypatch.setenv(name, str(tmp_path / name))
        (tmp_path / name).mkdir()
    assert main(["container", "prepare"]) == 0
    assert capsys.readouterr().out == f"{tmp_path / 'ZOO_DATA_DIR' / 'zoo.cfg'}\n"


@pytest.mark.parametrize(
    ("status", "is_alive", "is_ready"), [(200, True, True), (500, True, False), (503, False, False)]
)
def test_a_busy_admin_server_counts_as_alive(
    start, monkeypatch: pytest.MonkeyPatch, status: int, is_alive: bool, is_ready: bool
) -> None:
    connection = Mock()
    connection.getresponse.return_value = Mock(status=status, read=lambda: b"{}")
    monkeypatch.setattr(health, "HTTPConnection", lambda *_, **__: connection)
    monkeypatch.setattr(health, "is_abandoned", lambda _: False)
    passes = [not health.fault(start(), live=live) for live in (True, False)]
    assert passes == [is_alive, is_ready]
