"""The options that Apache ZooKeeper reads, and what zkd does with the others."""

from __future__ import annotations

import pytest

from zkd.config.java_options import read_by_apache, read_in_zoo_cfg
from zkd.ops.container import variables


@pytest.mark.parametrize(
    ("name", "read_as"),
    [
        ("skipACL", "line prefixed"),
        ("authProvider.1", "line prefixed"),
        ("ssl.quorum.keyStore.location", "line prefixed"),
        ("multiAddress.enabled", "line prefixed"),
        ("observer.syncEnabled", "line prefixed"),
        ("jute.maxbuffer.extrasize", "line prefixed"),
        ("fsync.warningthresholdms", "line prefixed bare"),
        ("jute.maxbuffer", "bare"),
        ("readonlymode.enabled", "bare"),
        ("znode.container.maxPerMinute", "bare"),
        ("java.security.auth.login.config", "bare"),
        ("maxSessionTimeout", "line"),
        ("syncEnabled", "line"),
        ("quorum.auth.enableSasl", "line"),
        ("metricsProvider.httpPort", "line"),
        ("server.1", "line"),
        ("requestThrottleLimit", ""),
        ("frontends", ""),
        ("JVMFLAGS", ""),
        ("autopurge.misspelled", ""),
    ],
)
def test_apache_reads_a_key_in_some_spellings_only(name: str, read_as: str) -> None:
    assert read_in_zoo_cfg(name) == ("line" in read_as)
    assert read_by_apache(f"zookeeper.{name}") == ("prefixed" in read_as)
    assert read_by_apache(name) == ("bare" in read_as)
    assert not read_in_zoo_cfg(f"zookeeper.{name}")


def applied(options: str, *written: str) -> tuple[dict[str, str], list[str]]:
    warnings: list[str] = []
    flags = variables.flags({"JVMFLAGS": options}, written=written, warn=warnings.append)
    return {name: flag.text for name, flag in variables.merged(flags).items()}, warnings


@pytest.mark.parametrize(
    "option",
    [
        "-DskipACL=yes",
        "-Dzookeeper.zookeeper.skipACL=yes",
        "-DforceSync=no",
        "-DDigestAuthenticationProvider.superDigest=super:hunter2",
        "-Dssl.hostnameVerification=off",
        "-Dssl.clientAuth=WANT",
        "-Dzookeeper.portUnification=true",
        "-Dzookeeper.clientPort=2181",
        "-D4lw.commands.whitelist=*",
        "-Dkerberos.removeRealmFromPrincipal=true",
    ],
)
def test_a_dormant_option_weakens_nothing(option: str) -> None:
    settings, warnings = applied(option, "secureClientPort")
    assert settings == {}
    [warning] = warnings
    assert option.partition("=")[0] in warning
    assert "JVMFLAGS" in warning
    assert "hunter2" not in warning


def test_a_dormant_option_overrides_no_option_that_apache_reads() -> None:
    read = "-Djute.maxbuffer=8000000 -Dzookeeper.enforce.auth.schemes=sasl"
    settings, warnings = applied(f"{read} -Dzookeeper.jute.maxbuffer=9 -Denforce.auth.schemes=ip")
    assert settings == {"jute.maxbuffer": "8000000", "enforce.auth.schemes": "sasl"}
    assert len(warnings) == 2


@pytest.mark.parametrize(
    "option",
    [
        "zookeeper.skipACL=yes",
        "zookeeper.maxSessionTimeout=7000",
        "zookeeper.jute.maxbuffer=2000000",
        "zookeeper.clientPort=2181",
        "zookeeper.frontends=2",
        "ssl.clientAuth=need",
        "4lw.commands.whitelist=ruok,mntr",
    ],
)
def test_a_real_or_harmless_option_takes_effect(option: str) -> None:
    name, _, text = option.removeprefix("zookeeper.").partition("=")
    assert applied(f"-D{option}") == ({name: text}, [])
