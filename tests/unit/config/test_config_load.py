"""`load`: defaults, derived values, faults told at once, warnings, dynamic files, myid."""

from __future__ import annotations

import dataclasses
from operator import attrgetter
from pathlib import Path

import pytest

from tests.harness.errors import assert_facts, matches, raises
from zkd.config import Config, ConfigError, Finding, Level, examine, load
from zkd.config.derived import storage_settings
from zkd.server.frontend.replica.replica import cache_share

BASE = "dataDir=/var/lib/zkd\nclientPort=2181\n"


def write(folder: Path, text: str, name: str = "zoo.cfg") -> Path:
    path = folder / name
    path.write_text(text)
    return path


def loaded(folder: Path, text: str) -> Config:
    return load(write(folder, BASE + text))


def findings(folder: Path, text: str) -> list[Finding]:
    return list(examine(write(folder, BASE + text)).findings)


def faults(folder: Path, text: str) -> tuple[Finding, ...]:
    with pytest.raises(ConfigError) as caught:
        load(write(folder, text))
    return caught.value.findings


def test_without_a_file_it_is_a_standalone_server_on_loopback(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    config = load(None)
    assert (config.listen_address, config.listen_port) == ("127.0.0.1", 2181)
    assert config.data_dir == config.data_log_dir == tmp_path / "zkd-data"
    assert config.session_key == tmp_path / "zkd-data" / "session.key"
    assert config.name == "standalone"
    assert config.standalone
    assert config.source is None
    assert config.warnings == ()
    assert config.raw["dataDir"] == str(tmp_path / "zkd-data")


def test_overrides_win_over_the_file_and_are_not_called_duplicates(tmp_path: Path) -> None:
    path = write(tmp_path, BASE + "tickTime=2000\n")
    config = load(path, {"tickTime": "500", "zookeeper.maxCnxns": "7", "frontends": "3"})
    assert (config.tick_time, config.max_cnxns, config.frontends) == (500, 7, 3)
    assert config.warnings == ()


def test_overrides_alone_configure_a_throwaway_server(tmp_path: Path) -> None:
    config = load(None, {"dataDir": str(tmp_path), "clientPort": "0"})
    assert (config.listen_address, config.listen_port) == ("127.0.0.1", 0)
    assert config.data_dir == tmp_path
    assert config.warnings == ()


def test_derived_defaults(tmp_path: Path) -> None:
    config = loaded(tmp_path, "tickTime=1000\nflushDelay=30\njute.maxbuffer=2MB\ninitLimit=7\n")
    assert (config.min_session_timeout, config.max_session_timeout) == (2000, 20_000)
    assert config.max_write_queue_poll_time == 10
    assert config.jute_maxbuffer == config.jute_maxbuffer_extrasize == 2 * 1024 * 1024
    assert config.connect_to_learner_master_limit == 7
    assert config.name == "zoo"
    assert config.frontends >= 1
    assert (config.listen_address, config.listen_port) == ("", 2181)
    assert config.secure_listen_port == -1


def test_the_defaults_of_the_reference(tmp_path: Path) -> None:
    """Apache ZooKeeper's defaults."""
    config = loaded(tmp_path, "")
    assert config.tick_time == 3000
    assert config.max_client_cnxns == 60
    assert config.max_cnxns is None
    assert config.global_outstanding_limit == 1000
    assert config.snap_count == 100_000
    assert config.jute_maxbuffer == 0xFFFFF
    assert config.max_batch_size == 1000
    assert config.force_sync
    assert not config.skip_acl
    assert not config.enforce_quota
    assert config.large_request_max_bytes == 100 * 1024 * 1024
    assert config.cnx_timeout == 5000
    assert config.sync_enabled
    assert config.container_max_never_used_interval == 0


def test_units_in_attributes(tmp_path: Path) -> None:
    config = loaded(
        tmp_path,
        "snapSizeLimitInKb=1024\nautopurge.purgeInterval=2\npathStats.slotDuration=15\n"
        "cache.bytes=64MB\nflush.interval=5s\n",
    )
    assert config.snap_size_limit_bytes == 1024 * 1024
    assert config.autopurge_purge_interval == 2 * 3600 * 1000
    assert config.path_stats_slot_duration == 15_000
    assert config.cache_bytes == 64 * 1024 * 1024
    assert config.flush_interval == 5000


def test_all_faults_are_told_at_once_with_their_lines(tmp_path: Path) -> None:
    path = write(tmp_path, "tickTime=abc\nclientPort=70000\nlocalSessionsEnabled=yes\na=\\u12\n")
    with pytest.raises(ConfigError) as caught:
        load(path)
    places = {finding.where for finding in caught.value.findings}
    assert {f"{path}:{line}" for line in (1, 2, 3, 4)} <= places
    assert caught.value.code == "invalid_config"
    assert_facts(str(caught.value), "tickTime", "clientPort", "localSessionsEnabled", "dataDir")


def test_a_single_fault_reads_as_what_where_mend(tmp_path: Path) -> None:
    path = write(tmp_path, BASE + "tickTime=0\n")
    with raises("invalid_value", "tickTime", "'0'", 1) as caught:
        load(path)
    assert caught.value.where == f"{path}:3"
    assert caught.value.mend


def test_a_file_that_cannot_be_read(tmp_path: Path) -> None:
    with raises("not_found", "none.cfg"):
        load(tmp_path / "none.cfg")


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("clientPort=2181\n", "missing_key dataDir"),
        ("dataDir=/d\n", "missing_key clientPort=2181"),
        ("dataDir=/d\nclientPortAddress=::1\n", "missing_key clientPortAddress"),
        ("dataDir=/d\nclientPort=1\nsecureClientPortAddress=::1\n", "missing_key secureClientPort"),
        (BASE + "secureClientPort=2181\n", "conflicting_keys secureClientPort 2181"),
        (BASE + "minSessionTimeout=100000\n", "conflicting_keys minSessionTimeout"),
        (BASE + "electionAlg=2\n", "invalid_value electionAlg '2'"),
        (BASE + "quorum.auth.serverRequireSasl=true\n", "missing_key quorum.auth.enableSasl"),
        (BASE + "enforce.auth.enabled=true\n", "missing_key enforce.auth.schemes"),
        (
            BASE + "quorum.auth.enableSasl=true\nquorum.auth.serverRequireSasl=true\n",
            "missing_key quorum.auth.learnerRequireSasl",
        ),
        (BASE + "peerType=leader\n", "invalid_value peerType 'leader'"),
        (BASE + "authProvider.1=com.example.Auth\n", "unsupported com.example.Auth"),
        (
            BASE + "audit.enable=true\naudit.impl.class=com.example.Audit\n",
            "unsupported com.example.Audit",
        ),
        (BASE + "metricsProvider.className=com.example.M\n", "invalid_value 'com.example.M'"),
        (BASE + "secureClientPort=1\nssl.keyStore.location=/k.bcfks\n", "unsupported /k.bcfks"),
        (
            BASE + "sslQuorum=true\nssl.quorum.context.supplier.class=x\n",
            "unsupported ssl.quorum.context.supplier.class",
        ),
        (BASE + "server.1=a\n", "invalid_value server.1 'a' host:"),
        (BASE + "weight.1=x\n", "invalid_value weight.1 'x'"),
        (BASE + "version=xyz\n", "invalid_value version 'xyz'"),
        (BASE + "server.three=c:1:2\n", "invalid_value server.three 'three'"),
        (BASE + "group.a=1:2\n", "invalid_value group.a 'a'"),
        (BASE + "standaloneEnabled=false\n", "invalid_membership standaloneEnabled=false"),
        (BASE + "admin.serverPort=-5\n", "invalid_value admin.serverPort '-5'"),
        (BASE + "frontends=0\n", "invalid_value frontends '0' 1"),
    ],
)
def test_a_configuration_that_cannot_be_used(tmp_path: Path, text: str, fault: str) -> None:
    found = faults(tmp_path, text)
    assert any(matches(finding, *fault.split()) for finding in found), found


def test_an_unknown_key_warns_with_the_nearest_name_and_strict_refuses(tmp_path: Path) -> None:
    path = write(tmp_path, BASE + "maxClientCnxs=5\nclientport=2\nqqq.zzz=1\n")
    config = load(path)
    typo, case, far = config.warnings
    assert [(w.level, w.key) for w in config.warnings] == [
        (Level.WARNING, key) for key in ("maxClientCnxs", "clientport", "qqq.zzz")
    ]
    assert matches(typo, "unknown_key", "maxClientCnxns")
    assert matches(case, "unknown_key", "clientPort")
    assert matches(far, "unknown_key")
    assert "?" not in far.mend
    with pytest.raises(ConfigError) as caught:
        load(path, strict=True)
    assert len(caught.value.findings) == 3


@pytest.mark.parametrize(
    ("line", "mend"),
    [
        ("server1=a:2888:3888", "server.1"),
        ("server-2=a:2888:3888", "server.2"),
        ("Server.03=a:2888:3888", "server.3"),
        ("weight_1=2", "weight.1"),
        ("requireClientAuthScheme=sasl", "enforce.auth.enabled=true enforce.auth.schemes=sasl"),
    ],
)
def test_a_key_that_is_nearly_right_is_reported_with_what_was_meant(
    tmp_path: Path, line: str, mend: str
) -> None:
    [warning] = findings(tmp_path, line + "\n")
    assert (warning.level, warning.code) == (Level.WARNING, "unknown_key")
    assert_facts(warning.mend, *mend.split())


SERVERS = "initLimit=5\nsyncLimit=2\nserver.1=a:2888:3888\nserver.2=b:2888:3888\n"


def test_a_server_line_that_replaces_another_is_a_danger(tmp_path: Path) -> None:
    """A template that numbers wrongly leaves a server out, and Java's properties say nothing."""
    found = findings(tmp_path, SERVERS + "server.2=c:2888:3888\n")
    [danger] = [one for one in found if one.level is Level.DANGER]
    assert danger.where.endswith("zoo.cfg:7")
    assert matches(danger, "duplicate_key", "server.2=c:2888:3888", "server.2=b:2888:3888")
    assert "zoo.cfg:6" in danger.what


def test_the_same_server_line_twice_is_a_warning(tmp_path: Path) -> None:
    found = findings(tmp_path, SERVERS + "server.02=b:2888:3888\n")
    assert [one.level for one in found if one.code == "duplicate_key"] == [Level.WARNING]


def test_two_servers_at_one_address_are_a_danger(tmp_path: Path) -> None:
    found = findings(tmp_path, SERVERS + "server.3=b:2888:3889\n")
    [danger] = [one for one in found if one.level is Level.DANGER]
    assert matches(danger, "conflicting_keys", "server.2", "server.3", "b:2888")


@pytest.mark.parametrize("line", ["tickTime=2000 # a tick", "server.1=a:2888:3888 #first"])
def test_a_comment_behind_a_value_that_is_none_is_told_as_such(tmp_path: Path, line: str) -> None:
    [error] = [one for one in findings(tmp_path, line + "\n") if one.level is Level.ERROR]
    assert error.code == "comment_in_value"


def test_a_comment_behind_a_text_is_part_of_it_and_warned_of(tmp_path: Path) -> None:
    """As java.util.Properties has it: the folder is called `log # on the fast disk`."""
    lines = "dataLogDir=/srv/log # on the fast disk\nssl.keyStore.password=a #b\n"
    config = loaded(tmp_path, lines)
    assert config.data_log_dir.name == "log # on the fast disk"
    [warning] = config.warnings
    assert (warning.key, warning.code) == ("dataLogDir", "comment_in_value")


def test_the_last_duplicate_wins_whatever_its_spelling(tmp_path: Path) -> None:
    config = loaded(tmp_path, "maxCnxns=1\nzookeeper.maxCnxns=2\n")
    assert config.max_cnxns == 2
    [warning] = config.warnings
    assert warning.code == "duplicate_key"
    assert warning.where.endswith("zoo.cfg:4")
    assert "zoo.cfg:3" in warning.what


@pytest.mark.parametrize(
    ("key", "attribute"),
    [
        ("clientPortAddress", "listen_address"),
        ("secureClientPort=2281\nsecureClientPortAddress", "secure_listen_address"),
        ("admin.serverAddress", "admin_server_address"),
        ("metricsProvider.httpHost", "metrics_http_host"),
    ],
)
def test_an_empty_address_is_loopback_as_in_java(tmp_path: Path, key: str, attribute: str) -> None:
    """A template whose variable is not set must not open a port to the network."""
    config = loaded(tmp_path, f"{key}=\n")
    assert getattr(config, attribute) == "127.0.0.1"
    [warning] = config.warnings
    assert matches(warning, "value_replaced", "127.0.0.1")


@pytest.mark.parametrize(
    "line",
    [
        "skipACL=yes",
        "DigestAuthenticationProvider.superDigest=super:x",
        "X509AuthenticationProvider.superUser=CN=boss",
        "ssl.hostnameVerification=false",
        "forceSync=no",
        "superUser.1=boss",
        "ssl.hostnameVerification=off",
        "portUnification=true",
    ],
)
def test_a_prefixed_line_takes_no_protection_away(tmp_path: Path, line: str) -> None:
    """Apache ZooKeeper makes it the property zookeeper.zookeeper.skipACL, which it never reads."""
    config = loaded(tmp_path, f"zookeeper.{line}\n")
    [warning] = config.warnings
    assert matches(warning, "ignored_key", f"zookeeper.{line.partition('=')[0]}")
    assert dataclasses.replace(config, warnings=()) == dataclasses.replace(
        loaded(tmp_path, ""), warnings=()
    )


def test_on_the_command_line_the_prefix_means_nothing(tmp_path: Path) -> None:
    """There it is what java's -Dzookeeper.skipACL=yes does."""
    assert load(write(tmp_path, BASE), {"zookeeper.skipACL": "yes"}).skip_acl


def test_a_prefixed_line_that_protects_is_obeyed(tmp_path: Path) -> None:
    assert loaded(tmp_path, "zookeeper.ssl.clientAuth=need\n").client_tls.client_auth == "need"


def test_other_spellings_of_a_key(tmp_path: Path) -> None:
    config = loaded(tmp_path, "requestThrottleLimit=9\nobserver.syncEnabled=false\n")
    assert config.request_throttle_max_requests == 9
    assert not config.sync_enabled


@pytest.mark.parametrize(
    "line",
    [
        "nio.numWorkerThreads=8",
        "zookeeper.serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
        "java.net.preferIPv4Stack=true",
        "sun.net.inetaddr.ttl=60",
        "zookeeper.jmx.log4j.disable=true",
        "sasl.client.username=x",
        "metricsProvider.exportJvmInfo=true",
        "hostProvider.dnsSrvRefreshIntervalSeconds=60",
    ],
)
def test_a_key_of_the_java_server_is_told_once_and_ignored(tmp_path: Path, line: str) -> None:
    [finding] = findings(tmp_path, line + "\n")
    assert finding.level is Level.NOTE
    assert finding.code == "ignored_key"


@pytest.mark.parametrize(
    ("line", "level", "words"),
    [
        ("forceSync=no", Level.DANGER, "unsafe_value forceSync=no"),
        ("skipACL=yes", Level.DANGER, "unsafe_value skipACL=yes"),
        ("snapshot.trust.empty=true", Level.DANGER, "unsafe_value snapshot.trust.empty"),
        ("forceSync=false", Level.WARNING, "value_replaced forceSync yes"),
        ("skipACL=true", Level.WARNING, "value_replaced skipACL no"),
        ("enforceQuota=yes", Level.WARNING, "value_replaced enforceQuota false"),
        ("dataLogDir=logs", Level.WARNING, "relative_path dataLogDir"),
        ("autopurge.snapRetainCount=1", Level.WARNING, "value_replaced '1' 3"),
        ("snapCount=1", Level.WARNING, "value_replaced '1' 2"),
        ("maxCnxns=-3", Level.WARNING, "value_replaced '-3' 0"),
        ("autopurge.purgeInterval=-1", Level.WARNING, "value_replaced '-1' 0"),
        ("minSessionTimeout=2\nmaxSessionTimeout=20", Level.WARNING, "doubtful_value maxSession"),
        ("largeRequestThreshold=0", Level.WARNING, "value_replaced '0' -1"),
    ],
)
def test_doubtful_values_are_told(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str, level: Level, words: str
) -> None:
    monkeypatch.setattr("zkd.config.keys.PENDING", ())
    [finding] = findings(tmp_path, line + "\n")
    assert finding.level is level
    code, *facts = words.split()
    assert finding.code == code
    assert_facts(finding.what, *facts)


def test_four_letter_words_by_default(tmp_path: Path) -> None:
    """Everybody srvr, as the reference; the harmless reading ones from loopback."""
    config = loaded(tmp_path, "")
    assert config.four_letter_whitelist == {"srvr", "info"}
    assert config.four_letter_allowed("srvr", "192.0.2.1")
    assert not config.four_letter_allowed("mntr", "192.0.2.1")
    for address in ("127.0.0.1", "127.8.9.1", "::1", "::ffff:127.0.0.1"):
        assert config.four_letter_allowed("mntr", address)
        assert not config.four_letter_allowed("crst", address)
        assert not config.four_letter_allowed("wchc", address)
    assert not config.four_letter_allowed("mntr", "not an address")


def test_four_letter_words_as_told(tmp_path: Path) -> None:
    config = loaded(tmp_path, "4lw.commands.whitelist=ruok, mntr\n")
    assert config.four_letter_whitelist == {"ruok", "mntr", "srvr"}
    assert config.four_letter_loopback_whitelist == frozenset()
    everything = loaded(tmp_path, "4lw.commands.whitelist=*\n")
    assert everything.four_letter_allowed("stmk", "192.0.2.1")
    read_only = loaded(tmp_path, "readonlymode.enabled=true\n")
    assert read_only.four_letter_allowed("isro", "192.0.2.1")
    nearby = loaded(
        tmp_path, "4lw.loopback.whitelist=*\n4lw.loopback.networks=10.0.0.0/8,fd00::/8\n"
    )
    assert nearby.four_letter_allowed("crst", "10.1.2.3")
    assert nearby.four_letter_allowed("crst", "fd00::1%eth0")
    assert not nearby.four_letter_allowed("crst", "127.0.0.1")


def test_tls_sets_are_apart(tmp_path: Path) -> None:
    config = loaded(
        tmp_path,
        "secureClientPort=2281\nssl.keyStore.location=/c.pem\nssl.keyStore.password=s3cret\n"
        "ssl.clientAuth=none\nssl.quorum.keyStore.location=/q.p12\nssl.quorum.protocol=TLSv1.2\n",
    )
    assert config.client_tls.key_store_location == Path("/c.pem")
    assert config.client_tls.client_auth == "none"
    assert config.client_tls.client_hostname_verification is False
    assert config.client_tls.enabled_protocols == ("TLSv1.3", "TLSv1.2")
    assert config.quorum_tls.key_store_location == Path("/q.p12")
    assert config.quorum_tls.client_hostname_verification is True
    assert config.quorum_tls.enabled_protocols == ("TLSv1.2",)
    assert (config.secure_listen_address, config.secure_listen_port) == ("", 2281)
    assert "s3cret" not in repr(config)


def test_patterns_become_mappings(tmp_path: Path) -> None:
    config = loaded(
        tmp_path,
        "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n"
        "zookeeper.authProvider.ldap=plugin:ldap\nsuperUser.a=x\nplugin.audit.log.file=y\n",
    )
    assert dict(config.auth_providers) == {
        "1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        "ldap": "plugin:ldap",
    }
    assert dict(config.super_users) == {"a": "x"}
    assert dict(config.plugin_settings) == {"audit.log.file": "y"}
    assert config.raw["authProvider.ldap"] == "plugin:ldap"


def test_storage_finds_what_it_asks_for(tmp_path: Path) -> None:
    config = loaded(tmp_path, "snapCount=500\nautopurge.purgeInterval=0\n")
    assert config.flush_count == 500
    assert loaded(tmp_path, "").flush_count is None
    assert not config.purge
    small = loaded(tmp_path, "snapSizeLimitInKb=1024\npreAllocSize=1024\ntxnLogSizeLimitInKb=10\n")
    assert (small.flush_bytes, small.log_wal_bytes) == (1 << 20, 1 << 20)
    assert small.log_retain_bytes == 10 * 1024


@pytest.mark.parametrize("frontends", [1, 2, 4, 8, 16, 32])
def test_two_flushes_fit_into_the_cache_of_a_front_end(tmp_path: Path, frontends: int) -> None:
    """Otherwise the front-ends hold writes back while storage waits for its flush interval."""
    config = loaded(tmp_path, f"frontends={frontends}\ncache.bytes=256MB\n")
    assert 2 * storage_settings(config).flush_bytes <= cache_share(config.cache_bytes, frontends)


def test_a_configuration_never_changes(tmp_path: Path) -> None:
    config = loaded(tmp_path, "")
    with pytest.raises(AttributeError):
        config.tick_time = 1  # type: ignore[misc]
    with pytest.raises(TypeError):
        config.raw["a"] = "b"  # type: ignore[index]


# -- ensembles -----------------------------------------------------------------------------------


def ensemble(folder: Path, extra: str = "", *, my_id: str | None = "1", lines: int = 3) -> Path:
    data = folder / "data"
    data.mkdir(exist_ok=True)
    if my_id is not None:
        (data / "myid").write_text(my_id)
    servers = "".join(f"server.{n}=zoo{n}:2888:3888\n" for n in range(1, lines + 1))
    text = f"dataDir={data}\ninitLimit=10\nsyncLimit=5\n{servers}{extra}"
    return write(folder, text if ";" in extra else text + "clientPort=2181\n")


def reports(path: Path, code: str, *facts: object, level: Level = Level.ERROR) -> bool:
    return any(one.level is level and matches(one, code, *facts) for one in examine(path).findings)


def test_a_member_of_an_ensemble(tmp_path: Path) -> None:
    config = load(ensemble(tmp_path))
    assert config.distributed
    assert not config.standalone
    assert config.my_id == 1
    assert list(config.servers) == [1, 2, 3]
    assert config.listen_port == 2181
    assert not any(warning.key.startswith("server") for warning in config.warnings)


@pytest.mark.parametrize(
    ("my_id", "fault"),
    [
        (None, "myid_missing data/myid"),
        ("x\n", "invalid_myid 'x'"),
        ("", "invalid_myid ''"),
        ("9", "invalid_myid server.9"),
    ],
)
def test_myid_must_fit(tmp_path: Path, my_id: str | None, fault: str) -> None:
    assert reports(ensemble(tmp_path, my_id=my_id), *fault.split())


def test_limits_are_required_in_an_ensemble(tmp_path: Path) -> None:
    path = ensemble(tmp_path)
    path.write_text(path.read_text().replace("initLimit=10\nsyncLimit=5\n", ""))
    errors = {one.key for one in examine(path).findings if one.level is Level.ERROR}
    assert errors == {"initLimit", "syncLimit"}


@pytest.mark.parametrize(
    ("lines", "code"), [(1, "single_server"), (2, "even_voters"), (4, "even_voters")]
)
def test_numbers_of_voters_that_warn(tmp_path: Path, lines: int, code: str) -> None:
    config = load(ensemble(tmp_path, lines=lines))
    assert [warning.code for warning in config.warnings if warning.key == "server"] == [code]
    assert config.distributed == (lines > 1)


def test_a_single_line_is_no_mistake_if_standalone_is_asked_for(tmp_path: Path) -> None:
    config = load(ensemble(tmp_path, "standaloneEnabled=true\n", lines=1))
    assert [warning for warning in config.warnings if warning.key == "server"] == []


def test_a_single_line_is_an_ensemble_if_standalone_is_switched_off(tmp_path: Path) -> None:
    assert load(ensemble(tmp_path, "standaloneEnabled=false\n", lines=1)).distributed


def test_the_client_port_of_the_servers_own_line(tmp_path: Path) -> None:
    config = load(ensemble(tmp_path, "server.4=zoo4:1:2:observer;10.0.0.4:2184\n", my_id="4"))
    assert (config.listen_address, config.listen_port) == ("10.0.0.4", 2184)
    assert config.peer_type == "observer"


def test_two_different_client_ports_are_refused(tmp_path: Path) -> None:
    extra = "clientPort=2181\nserver.4=zoo4:1:2;2184\n"
    assert reports(ensemble(tmp_path, extra, my_id="4"), "conflicting_keys", "*:2181", "server.4")


def test_several_addresses(tmp_path: Path) -> None:
    extra = "multiAddress.enabled=true\nserver.4=a:1:2|b:1:2\n"
    config = load(ensemble(tmp_path, extra))
    assert [address.host for address in config.servers[4].addresses] == ["a", "b"]


def test_groups_and_weights(tmp_path: Path) -> None:
    config = load(ensemble(tmp_path, "group.1=1:2\ngroup.2=3\nweight.1=2\nweight.3=0\n"))
    assert dict(config.membership.groups) == {1: (1, 2), 2: (3,)}
    assert dict(config.membership.weights) == {1: 2, 2: 1, 3: 0}


def test_a_dynamic_file_and_its_version(tmp_path: Path) -> None:
    dynamic = write(
        tmp_path,
        "server.1=a:1:2:participant;2181\nserver.2=b:1:2:participant;2181\n"
        "server.3=c:1:2:participant;2181\n",
        "zoo.cfg.dynamic.10000001a",
    )
    path = ensemble(tmp_path, f"dynamicConfigFile={dynamic}\n", lines=0)
    config = load(path)
    assert list(config.servers) == [1, 2, 3]
    assert config.membership.version == 0x10000001A
    assert config.listen_port == 2181


def test_a_dynamic_file_excludes_server_lines_beside_it(tmp_path: Path) -> None:
    dynamic = write(tmp_path, "server.1=a:1:2;2181\ntickTime=5\n", "zoo.cfg.dynamic")
    path = ensemble(tmp_path, f"dynamicConfigFile={dynamic}\n")
    assert reports(path, "misplaced_key", "server.1", "dynamicConfigFile")
    assert reports(path, "misplaced_key", "tickTime")


@pytest.mark.parametrize(
    ("line", "fault"),
    [("dynamicConfigFile=/nowhere", "not_found /nowhere"), ("server.1=a", "invalid_value 'a'")],
)
def test_what_only_follows_from_another_fault_is_not_told(
    tmp_path: Path, line: str, fault: str
) -> None:
    """A member without clientPort has its port in its own line, which could not be read."""
    text = f"dataDir={tmp_path}\ninitLimit=5\nsyncLimit=2\nstandaloneEnabled=false\n{line}\n"
    [found] = faults(tmp_path, text)
    assert matches(found, *fault.split())


def test_ids_end_at_254_with_ttl_nodes(tmp_path: Path) -> None:
    extra = "server.255=d:1:2\n"
    assert load(ensemble(tmp_path, extra, my_id="255")).my_id == 255
    extra += "extendedTypesEnabled=true\n"
    assert reports(ensemble(tmp_path, extra, my_id="255"), "invalid_myid", 255, 254)


def test_relative_paths_in_a_folder_that_was_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As after a reload of a server whose login has gone."""
    monkeypatch.chdir(tmp_path)
    tmp_path.rmdir()
    try:
        assert load(None, {"dataDir": "/data"}).data_dir == Path("/data")
        with raises("not_found") as refused:
            load(None)
        assert refused.value.where == "zkd-data"
    finally:
        tmp_path.mkdir()


@pytest.mark.parametrize(
    ("line", "attribute", "value"),
    [
        ("maxBatchSize=0", "max_batch_size", 0),
        ("flushDelay=-1", "flush_delay", 0),
        ("flushDelay=30\nmaxWriteQueuePollTime=-1", "max_write_queue_poll_time", 0),
        ("globalOutstandingLimit=0", "global_outstanding_limit", 0),
        ("minSessionTimeout=0", "min_session_timeout", 0),
        ("minSessionTimeout=-1", "min_session_timeout", 6000),
        ("admin.idleTimeout=0", "admin_idle_timeout", 0),
        ("clientPortListenBacklog=0", "client_port_listen_backlog", -1),
        ("cnxTimeout=0", "cnx_timeout", 0),
        ("request_throttle_stall_time=0", "request_throttle_stall_time", 0),
        ("electionPortBindRetry=-1", "election_port_bind_retry", 3),
        ("snapshot.compression.method=none", "snapshot_compression_method", ""),
        ("largeRequestMaxBytes=0", "large_request_max_bytes", 100 << 20),
        ("snapshotSizeFactor=2", "snapshot_size_factor", 0.33),
        ("initLimit=0", "init_limit", 0),
        ("admin.enableServer=no", "admin_enable_server", False),
        ("admin.enableServer=", "admin_enable_server", True),
        ("ssl.clientAuth=", "client_tls.client_auth", "need"),
        ("ssl.keyStore.location=", "client_tls.key_store_location", None),
        ("snapCount=", "snap_count", 100_000),
        ("snapCount=5\nsnapCount=", "flush_count", None),
        ("maxCnxns=", "max_cnxns", None),
        ("maxCnxns=many", "max_cnxns", None),
        ("maxCnxns=010", "max_cnxns", 8),
        ("maxCnxns=3000000000", "max_cnxns", None),
        ("admin.serverPort=", "admin_server_port", 8080),
        ("maxBatchSize=0x10", "max_batch_size", 16),
    ],
)
def test_a_value_counts_as_what_apache_zookeeper_takes_it_for(
    tmp_path: Path, line: str, attribute: str, value: object
) -> None:
    assert attrgetter(attribute)(loaded(tmp_path, line + "\n")) == value


def test_a_value_that_is_replaced_warns_and_does_not_reach_plugins(tmp_path: Path) -> None:
    lines = "snapshot.compression.method=none\nflushDelay=-1\nsnapCount=abc\n"
    config = loaded(tmp_path, lines)
    method, delay, count = config.warnings
    assert matches(method, "value_replaced", "snapshot.compression.method", "'none'", "gz, snappy")
    assert matches(delay, "value_replaced", "flushDelay", "'-1'", 0)
    assert matches(count, "value_replaced", "snapCount", "'abc'")
    assert "snapshot.compression.method" not in config.raw
    assert config.raw["flushDelay"] == "0"


@pytest.mark.parametrize(
    ("line", "needed"),
    [
        ("ssl.clientAuth=maybe", "secureClientPort=2281"),
        ("ssl.quorum.protocol=SSL", "sslQuorum=true"),
        ("ssl.keyStore.location=/k.bcfks", "secureClientPort=2281"),
        ("audit.impl.class=com.example.Audit", "audit.enable=true"),
        ("connection_throttle_fill_time=0", "connection_throttle_tokens=5"),
        ("metricsProvider.httpPort=x", "metricsProvider.className=prometheus"),
        ("pathStats.delay=0", "pathStats.enabled=true"),
    ],
)
def test_a_fault_matters_only_if_something_reads_the_key(
    tmp_path: Path, line: str, needed: str
) -> None:
    [warning] = loaded(tmp_path, line + "\n").warnings
    assert warning.code == "ignored_key"
    assert faults(tmp_path, f"{BASE}{line}\n{needed}\n")


def test_the_numbers_of_an_ensemble_matter_in_an_ensemble(tmp_path: Path) -> None:
    lines = "cnxTimeout=-1\nleader.maxConcurrentSnapSyncs=0\n"
    assert loaded(tmp_path, lines).cnx_timeout == 5000
    assert reports(ensemble(tmp_path, lines), "invalid_value", "maxConcurrentSnapSyncs", "'0'", 1)


def test_a_provider_that_apache_zookeeper_lacks_has_no_effect(tmp_path: Path) -> None:
    """It starts without the provider, with a message in its log."""
    config = loaded(tmp_path, "authProvider.1=org.apache.zookeeper.server.auth.Nope\n")
    assert matches(config.warnings[0], "ignored_key", "authProvider.1", "Nope")
    assert "authProvider.1" not in config.raw


def test_a_server_may_have_the_id_0_with_ttl_nodes(tmp_path: Path) -> None:
    extra = "server.0=d:1:2\nserver.4=e:1:2\nextendedTypesEnabled=true\n"
    config = load(ensemble(tmp_path, extra, my_id="0"))
    assert config.my_id == 0
    assert [one.code for one in config.warnings if one.key == "myid"] == ["doubtful_value"]


def test_a_port_for_tls_in_a_server_line_warns_of_older_members(tmp_path: Path) -> None:
    path = ensemble(tmp_path, "server.4=d:1:2;2181;2281\nserver.5=e:1:2;2181\n")
    assert reports(path, "doubtful_value", "server.4", "3.10", level=Level.WARNING)


def test_a_check_of_revocation_that_zkd_does_not_make_is_a_warning(tmp_path: Path) -> None:
    [finding] = findings(tmp_path, "ssl.ocsp=true\n")
    assert finding.level is Level.WARNING
    assert matches(finding, "ignored_key", "ssl.ocsp", "crl")
    [finding] = findings(tmp_path, "ssl.ocsp=false\n")
    assert finding.level is Level.NOTE


def test_a_relative_directory_on_the_command_line_is_no_warning(tmp_path: Path) -> None:
    assert load(write(tmp_path, BASE), {"dataDir": "here"}).warnings == ()
    assert load(write(tmp_path, "dataDir=here\nclientPort=1")).warnings[0].code == "relative_path"


@pytest.mark.parametrize(("given", "used"), [(1023, 1023), (100, 100), (64, 64), (63, 0xFFFFF)])
def test_a_small_maxbuffer_holds_if_a_client_can_connect(
    tmp_path: Path, given: int, used: int
) -> None:
    config = loaded(tmp_path, f"jute.maxbuffer={given}\n")
    assert (config.jute_maxbuffer, config.jute_maxbuffer_extrasize) == (used, max(1024, used))
