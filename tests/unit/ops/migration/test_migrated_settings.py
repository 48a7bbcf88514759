"""What `zkd migrate` makes of Apache ZooKeeper's command line and files."""

from __future__ import annotations

import codecs
from pathlib import Path

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from tests.harness.errors import matches
from zkd.base.errors import OperatorError
from zkd.base.sasl import jaas
from zkd.config import properties
from zkd.ops.migration import jvm
from zkd.ops.migration.installing import rollback_settings
from zkd.ops.migration.settings import Fate, Translation, lines_of

JAAS = "-Djava.security.auth.login.config=jaas.conf"


def translated(config=b"", *options, files=None, overrides=None) -> Translation:
    """Translate a server whose working directory /old has `files`."""
    contents = {Path("/old", name): content for name, content in (files or {}).items()}

    def read(path, origin):
        if path not in contents:
            raise OperatorError("cannot be read", str(path), code="not_found")
        return contents[path]

    java = jvm.parse([*options, jvm.QUORUM_MAIN, "zoo.cfg"], {}, str)
    translation = Translation(Path("/new"), Path("/old").joinpath, read)
    translation.take(java.properties, lines_of(config, Path("/old/zoo.cfg")))
    translation.override(overrides or {})
    translation.detach({option.name: option.text for option in java.properties})
    return translation


def test_java_takes_its_options_from_five_places_in_order() -> None:
    environ = {"JAVA_TOOL_OPTIONS": "-Da=1", "JDK_JAVA_OPTIONS": "-Da='2 2'"}
    files = {"more": '# -Da=no\r\n-Da="4 #\\\\" -cp\r\na.jar:lib/*  # the jars\r\n'}
    words = ["-Da=3", "-Xmx1g", "@more", jvm.STANDALONE_MAIN, "2181", "data"]
    java = jvm.parse(words, environ | {"_JAVA_OPTIONS": "-Da=5"}, files.__getitem__)
    assert [option.text for option in java.properties] == ["1", "2 2", "3", "4 #\\", "5"]
    assert ([flag.name for flag in java.flags], java.class_path) == (["-Xmx1g"], ["a.jar", "lib/*"])
    keys = {key.name: key.text for key in java.argument_keys()}
    assert keys == {"clientPort": "2181", "dataDir": "data"}
    assert jvm.parse(["org.apache.zookeeper.ZooKeeperMain", "ls"], {}, str) is None


@pytest.mark.parametrize(
    ("config", "option", "texts"),
    [
        (b"", "-Djute.maxbuffer=8388608", {"jute.maxbuffer": "8388608"}),
        (b"jute.maxbuffer=8388608", "-DskipACL=yes", {}),
        (b"zookeeper.skipACL=yes\nfrontends=2", "-Dzookeeper.maxSessionTimeout=5", {}),
        (b"forceSync=yes \r\n", "-Dzookeeper.forceSync=no", {"forceSync": "yes"}),
        (codecs.BOM_UTF8 + b"tickTime=5\nTickTime=6", "-Dzookeeper.log.dir=/old", {}),
        ("superUser=é".encode(), "-Dother=1", {"superUser": "Ã©"}),
    ],
)
def test_only_settings_in_effect_are_carried_over(config, option, texts) -> None:
    translation = translated(config, option)
    assert translation.texts() == texts
    dropped = [setting for setting in translation.dropped if setting.fate is Fate.NO_EFFECT]
    listed = len(dropped) + len(texts) + len(translation.foreign)
    assert listed == len(config.splitlines()) + 1, "the plan lists each one"


def test_an_unknown_key_is_a_warning() -> None:
    findings = translated(b"vendor.acl=on\nhunter2", "-Dzookeeper.vendor.tls=on").findings
    assert [finding.key for finding in findings] == ["zookeeper.vendor.tls", "vendor.acl"]


def test_the_virtual_machine_reads_options_from_two_more_files() -> None:
    files = {"options": "-Da='1 1'\n-javaagent:a.jar", "flags": "+UseZGC # -Other\n"}
    environ = {"JAVA_TOOL_OPTIONS": "-XX:VMOptionsFile=options"}
    java = jvm.parse(["-XX:Flags=flags", "-Da=2", jvm.QUORUM_MAIN, "z"], environ, files.__getitem__)
    assert [(one.text, one.where) for one in java.properties] == [
        ("1 1", "options"),
        ("2", jvm.COMMAND),
    ]
    flags = ["-XX:VMOptionsFile", "-javaagent:a.jar", "-XX:Flags", "-XX:+UseZGC"]
    assert [flag.name for flag in java.flags] == flags


@pytest.mark.parametrize("named", ["/own", "=/own", "file:///own", "=file:/own"])
def test_the_file_that_overrides_java_security_is_found(named) -> None:
    java = jvm.parse([f"-Djava.security.properties={named}", jvm.QUORUM_MAIN, "z"], {}, str)
    assert jvm.security_override(java) == "/own"


def test_the_dynamic_file_moves_into_zoo_cfg_with_its_version() -> None:
    files = {"zoo.cfg.dynamic.1a": b"server.1=a:1:2;3\r\n"}
    texts = translated(b"dynamicConfigFile=zoo.cfg.dynamic.1a", files=files).texts()
    assert texts == {"server.1": "a:1:2;3", "version": "1a"}


def test_stores_of_one_name_get_separate_copies() -> None:
    config = b"ssl.keyStore.location=a/s\nssl.quorum.keyStore.location=b/s"
    translation = translated(config, files={"a/s": b"A", "b/s": b"B"})
    assert [translation.files[Path(text)] for text in translation.texts().values()] == [b"A", b"B"]


def test_the_jaas_file_needs_no_old_property_or_keytab() -> None:
    text = rf"""Own {{ {jaas.DIGEST} required user_a="${{word}}\"\\"; }};
        QuorumServer {{ {jaas.KERBEROS} required keyTab="FILE:k" principal="p/h"; }};
        Client {{ {jaas.KERBEROS} required keyTab="missing"; }};"""
    files = {"jaas.conf": text.encode(), "k": b"key"}
    translation = translated(b"sasl.serverconfig=Own", JAAS, "-Dword=é1", files=files)
    copies = translation.files
    assert translation.foreign == []
    assert jaas.parse(copies.pop(Path("/new/jaas.conf")).decode(), "") == {
        "Own": (jaas.Module(jaas.DIGEST, {"user_a": 'é1"\\'}),),
        "QuorumServer": (jaas.Module(jaas.KERBEROS, {"keyTab": "/new/k", "principal": "p/h"}),),
    }
    assert copies == {Path("/new/k"): b"key"}


@pytest.mark.parametrize(
    ("key", "value", "code"),
    [
        ("zookeeper.ssl.ocsp", "true", "unsupported"),
        ("zookeeper.ssl.keyStore.location", "gone", "not_found"),
        ("java.security.krb5.conf", "realms", "unsupported"),
    ],
)
def test_a_setting_that_cannot_move_is_an_obstacle_until_it_is_removed(key, value, code) -> None:
    option, files = f"-D{key}={value}", {"realms": b"A", "/etc/krb5.conf": b"B"}
    [finding] = translated(b"", option, files=files).findings
    assert matches(finding, code, f"--set {key.removeprefix('zookeeper.')}=")
    assert translated(b"", option, files=files, overrides={key: ""}).findings == []


def test_a_plan_shows_no_secret() -> None:
    translation = translated(b"ssl.keyStore.password=hunter2\nhunter2", "-Dmine=hunter2")
    listed = [*translation.settings.values(), *translation.dropped]
    assert "hunter2" not in repr([setting.without_secret() for setting in listed])


@given(st.text(), st.text(min_size=1).filter(lambda text: text == text.strip()))
@settings(max_examples=50)
def test_any_setting_is_read_back(suffix, value) -> None:
    assume(not suffix.endswith(("Store.location", "Store.passwordPath")))  # such a file is copied
    text = translated(overrides={f"plugin.x{suffix}": value}).config_text()
    assert properties.parse(text) == ([properties.Property(f"plugin.x{suffix}", value, 1)], [])


def test_a_rollback_compares_members_and_limits() -> None:
    old = {"server.1": "a:1:2", "server.2": "b:1:2", "jute.maxbuffer": "0x400000"}
    same = old | {"server.1": "a:1:2:participant", "tickTime": "2", "jute.maxbuffer": "4194304"}
    assert rollback_settings(old) == rollback_settings(same)
    for change in ({"server.3": "c:1:2"}, {"extendedTypesEnabled": "true"}):
        assert rollback_settings(old) != rollback_settings(old | change)
