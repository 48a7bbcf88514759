"""The fate of the Java options and the unit's directives in `zkd migrate`."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.errors import matches
from zkd.base.installation import shipped
from zkd.config import Level
from zkd.config.reader import GivenKey
from zkd.ops.migration import unit_files
from zkd.ops.migration.settings import Fate
from zkd.ops.migration.surroundings import _UNIT_RULES, OldSurroundings

STOCK = "SSLv3, TLSv1, TLSv1.1, RC4, DES, MD5withRSA, DH keySize < 1024, 3DES_EDE_CBC, anon, NULL"


def judged(java="", unit="", *, given_up=(), has_unit=True, has_tls=True) -> OldSurroundings:
    found = OldSurroundings(given_up, has_unit, has_tls)
    pairs = (line.partition("=") for line in java.splitlines())
    found.take_java(GivenKey(name, text, "java") for name, _, text in pairs)
    found.take_unit(unit_files.directives("zk@a.service", {"unit": f"\ufeff[Service]\n{unit}"}))
    return found


def carried(found: OldSurroundings) -> list[str]:
    assert found.findings == []
    return unit_files.drop_in(found.carried).splitlines()[1:]


@pytest.mark.parametrize(
    ("java", "unit"),
    [
        ("never.heard.of=hunter2", ""),
        ("-javaagent:/opt/guard.jar=hunter2", ""),
        ("-Xbootclasspath/a:own.jar", ""),
        ("java.security.manager", ""),
        ("jdk.tls.namedGroups=secp384r1", ""),
        (f"jdk.tls.disabledAlgorithms={STOCK}, TLSv1.2", ""),
        ("jdk.certpath.disabledAlgorithms=MD5, RSA keySize < 3072", ""),
        ("", "NeverHeardOf=hunter2"),
        ("", "ExecStartPre=/sbin/iptables hunter2"),
        ("", "IPIngressFilterPath=%t/filter"),
    ],
)
def test_what_is_unknown_is_an_obstacle_until_it_is_given_up(java, unit) -> None:
    name = (java or unit).partition("=")[0]
    [finding] = judged(java, unit).findings
    assert (finding.level, matches(finding, "unsupported", f"--set {name}=")) == (Level.ERROR, True)
    accepted = judged(java, unit, given_up={name})
    assert (accepted.findings, [one.fate for one in accepted.settings]) == ([], [Fate.CHANGED])
    assert "hunter2" not in repr((finding, accepted.settings))


def test_the_usual_options_and_directives_are_listed_and_no_obstacle() -> None:
    java = "-Xmx1g\n-XX:+UseG1GC\n-server\nkafka.logs.dir=/l\ncom.sun.management.jmxremote"
    unit = "Type=forking\nExecStart=/bin/zk\nEnvironment=A=hunter2\nLimitNOFILE=9\nPrivateTmp=yes"
    found = judged(f"{java}\njdk.tls.disabledAlgorithms={STOCK}", unit)
    assert (found.findings, found.carried) == ([], [])
    assert [one.fate for one in found.settings] == [Fate.NO_EFFECT] * 10
    assert "hunter2" not in repr(found.settings)


def test_a_directive_is_left_to_zkds_sandbox_only_if_zkds_unit_has_it() -> None:
    own = (shipped("systemd") / "zkd.service").read_text().splitlines()
    rules = [rule for rule in _UNIT_RULES if rule.note.startswith("zkd's unit has its own")]
    left = {name for rule in rules for name in rule.patterns.split()}
    assert {"ProtectHome", "OOMScoreAdjust"} <= left <= {line.partition("=")[0] for line in own}
    assert len(judged(unit="InaccessiblePaths=/srv\nAppArmorProfile=zk").findings) == 2


def test_the_remedy_says_that_it_gives_up_all_lines_of_a_name() -> None:
    findings = judged(unit="ExecStartPre=/bin/a\nExecStartPre=/bin/b").findings
    assert ["all 2 lines" in finding.mend for finding in findings] == [True, True]


def test_tuning_is_no_obstacle() -> None:
    java = "-Xdebug -Xnoclassgc visualvm.display.name jdk.nio.a java.locale.providers sun.io.b"
    unit = "DefaultDependencies=no\nRestartSteps=3\nFailureAction=reboot\nLimitCORE=0"
    findings = judged(java.replace(" ", "\n"), unit).findings
    assert [(one.key, one.level) for one in findings] == [
        ("FailureAction", Level.WARNING), ("LimitCORE", Level.WARNING),
    ]  # fmt: skip


def test_options_of_tls_are_harmless_without_tls() -> None:
    java = "jdk.tls.namedGroups=secp384r1\njdk.tls.disabledAlgorithms=TLSv1.2"
    assert judged(java, has_tls=False).findings == []


def test_protections_and_limits_go_into_zkds_unit() -> None:
    unit = (
        "[Unit]\r\nAfter=a.service\r\nMemoryMax=1\r\n[Service]\r\nIPAddressDeny=10.0.0.1\r\n"
        "IPAddressDeny=\r\n IPAddressDeny = any\r\n#MemoryHigh=1\r\nIPAddressAllow=localhost\\\r\n"
        "; a comment\r\n10.0.0.0/8\r\nMemoryMax=50%\r\nNetworkNamespacePath=/run/netns/%i"
    )
    assert carried(judged(unit=unit)) == [
        "[Unit]",
        "[Service]", "IPAddressDeny=any", "IPAddressAllow=localhost 10.0.0.0/8", "MemoryMax=50%",
        "NetworkNamespacePath=/run/netns/a",
    ]  # fmt: skip


def test_dependencies_are_systemds_without_those_that_it_derives() -> None:
    shown = {
        "Id": "zk.service",
        "Slice": "system.slice",
        "TriggeredBy": "zk.timer",
        "WantedBy": "multi-user.target kafka.service",
        "Requires": r"sysinit.target system.slice wall.service opt-old\x2dzk.mount data.mount",
        "After": r"basic.target systemd-journald.socket zk.timer opt-old\x2dzk.mount wall.service",
        "Before": "shutdown.target multi-user.target kafka.service",
        "Conflicts": "shutdown.target",
    }
    lists = {kind: text.split() for kind, text in shown.items()}
    found = unit_files.dependencies(lists | {"RequiresMountsFor": ["/var/tmp", "/opt/old-zk/a b"]})
    assert [f"{given.name}={given.text}" for given in found] == [
        "After=wall.service", "Before=kafka.service", "Requires=data.mount",
        "Requires=wall.service", "RequiresMountsFor='/opt/old-zk/a b'",
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("java", "lists", "denied"),
    [
        ("java.net.preferIPv4Stack=True", [], ["~AF_INET6"]),
        ("java.net.preferIPv4Stack=true\njava.net.preferIPv4Stack=false", [], []),
        ("", ["AF_INET"], ["~AF_INET6"]),
        ("", ["AF_INET", "AF_INET6"], []),
        ("", ["~AF_PACKET"], []),
        ("", ["AF_INET AF_INET6", "~AF_INET"], ["~AF_INET"]),
    ],
)
def test_zkd_gets_only_the_old_servers_versions_of_ip(java, lists, denied) -> None:
    found = judged(java, "\n".join(f"RestrictAddressFamilies={text}" for text in lists))
    assert carried(found)[2:] == [f"RestrictAddressFamilies={text}" for text in denied]


def test_without_a_unit_a_protection_is_an_obstacle_and_a_limit_is_a_warning() -> None:
    unit = "IPAddressDeny=any\nMemoryMax=1G"
    found = judged("java.net.preferIPv4Stack=true", unit, has_unit=False)
    assert [finding.level for finding in found.findings] == [Level.ERROR] * 2 + [Level.WARNING]
    assert matches(found.findings[0], "unsupported", "IPv6")


def test_a_mount_refuses_a_link_in_any_part_of_its_path() -> None:
    lines = unit_files.bind_mount(Path("/v/100%"), Path("/var/lib/z"), "w.service").splitlines()
    assert {"AssertPathIsSymbolicLink=!/v", "AssertPathIsSymbolicLink=!/v/100%%"} <= set(lines)
