"""Decides the fate of everything that configures the old server and is no key of ZooKeeper. Pure.

That is the JVM's options and security properties, and the directives of the systemd unit. Any of
them may be the reason why a client is refused. So each one is carried over into zkd's unit, or is
known to be harmless, or is named in a warning. Everything else is an obstacle, until the operator
gives it up with `--set NAME=`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from zkd.config import Finding, Level
from zkd.config.reader import GivenKey
from zkd.ops.migration import algorithms
from zkd.ops.migration.settings import SET, Fate, MigratedSetting
from zkd.ops.migration.unit_files import DEPENDENCIES, section_of


class _Kind(Enum):
    HARMLESS = auto()
    LOST = auto()
    """zkd lacks it, but it refuses no client."""
    CARRIED = auto()
    """It goes into zkd's unit. Without a unit, it is LOST."""
    PROTECTS = auto()
    """It goes into zkd's unit. Without a unit, it is UNKNOWN."""
    UNKNOWN = auto()


_FOR_ZKDS_UNIT: Final = (_Kind.CARRIED, _Kind.PROTECTS)


class _Rule(NamedTuple):
    """`patterns` are separated by spaces. `note` is the reason, or the remedy for a finding."""

    kind: _Kind
    note: str
    patterns: str = ""


_NO_JVM: Final = _Rule(
    _Kind.HARMLESS, "zkd needs no JVM",
    "-XX:* -Xm[xsn]* -Xss* -Xlog* -Xshare* -Xint -Xrs -Xverify* -verbose* -server -client -d64 "
    "-ea* -da* -enableassertions* --add-opens --add-exports --add-modules --illegal-access "
    "--enable-native-access -agentlib:jdwp *.encoding user.* java.awt.* java.io.tmpdir "
    "java.library.path java.security.egd securerandom.* sun.net.inetaddr.* networkaddress.* "
    "java.net.preferIPv6Addresses io.netty.* javax.security.auth.useSubjectCredsOnly "
    "-Xdebug -Xnoclassgc visualvm.display.name jdk.nio.* java.locale.providers sun.io.*",
)  # fmt: skip
_JAVA_RULES: Final = (
    _NO_JVM,
    _Rule(_Kind.HARMLESS, "there is no JMX", "com.sun.management.* java.rmi.* sun.rmi.*"),
    _Rule(
        _Kind.HARMLESS, "zkd has its own logging settings",
        "log4j* org.slf4j.* java.util.logging.* *.log.dir *.logs.dir java*.debug sun.*.debug",
    ),
    _Rule(
        _Kind.HARMLESS, "zkd has neither renegotiation nor DHE",
        "jdk.tls.rejectClientInitiatedRenegotiation jdk.tls.ephemeralDHKeySize",
    ),
    _Rule(
        _Kind.HARMLESS, "the plan has each of the file's properties",
        "java.security.properties *security.*SystemPropertiesFile",
    ),
    _Rule(
        _Kind.LOST, "scrape zkd's own metrics instead (docs/monitoring.md)",
        "-javaagent:*jmx_prometheus* -javaagent:*jolokia*",
    ),
)  # fmt: skip
_OF_TLS: Final = _Rule(
    _Kind.HARMLESS, "the server does not use TLS",
    "jdk.tls.* jdk.certpath.* javax.net.ssl.* com.sun.net.ssl.* ocsp.* https.* include",
)  # fmt: skip
_UNIT_RULES: Final = (
    _Rule(
        _Kind.PROTECTS, "",
        "IPAddressAllow IPAddressDeny IPIngressFilterPath IPEgressFilterPath NFTSet Slice "
        "RestrictAddressFamilies RestrictNetworkInterfaces SocketBindAllow SocketBindDeny "
        "PrivateNetwork NetworkNamespacePath JoinsNamespaceOf",
    ),
    _Rule(
        _Kind.HARMLESS, "zkd's unit has its own sandbox",
        "AmbientCapabilities CapabilityBoundingSet DevicePolicy LockPersonality NoNewPrivileges "
        "MemoryDenyWriteExecute PrivateDevices PrivateMounts PrivateTmp PrivateUsers ProcSubset "
        "ProtectClock ProtectControlGroups ProtectHome ProtectHostname ProtectKernelLogs "
        "ProtectKernelModules ProtectKernelTunables ProtectProc ProtectSystem ReadWritePaths "
        "RemoveIPC RestrictNamespaces RestrictRealtime RestrictSUIDSGID SystemCallArchitectures "
        "SystemCallErrorNumber SystemCallFilter UMask",
    ),
    _Rule(
        _Kind.HARMLESS, "zkd's unit has its own value",
        "LimitNOFILE OOMPolicy OOMScoreAdjust TasksMax",
    ),
    _Rule(
        _Kind.CARRIED, "",
        f"{' '.join(DEPENDENCIES)} Memory* CPU* IO* BlockIO* AllowedCPUs AllowedMemoryNodes NUMA* "
        "Nice *Accounting",
    ),
    _Rule(
        _Kind.HARMLESS, "zkd is started and stopped in its own way",
        "Description Documentation SourcePath X-* Type ExecStart ExecStop ExecReload User Group "
        "SupplementaryGroups Environment EnvironmentFile WorkingDirectory PIDFile GuessMainPID "
        "RemainAfterExit PermissionsStartOnly Restart RestartSec Restart*ExitStatus StartLimit* "
        "SuccessExitStatus Timeout* Kill* SendSIG* IgnoreSIGPIPE NotifyAccess WatchdogSec "
        "Standard* Syslog* RuntimeDirectory* StateDirectory* LogsDirectory* "
        "CacheDirectory* ConfigurationDirectory* WantedBy RequiredBy Alias Also DefaultInstance "
        "DefaultDependencies RestartSteps RestartMaxDelaySec ReadWriteDirectories",
    ),
    _Rule(
        _Kind.LOST, "if zkd needs it, add it to zkd's unit",
        "Condition* Assert* Limit* FailureAction",
    ),
)  # fmt: skip
_UNKNOWN: Final = _Rule(_Kind.UNKNOWN, "if it protects the server, protect zkd in another way")
_IPV4_ONLY: Final = "java.net.preferIPv4Stack"
_FAMILIES: Final = "RestrictAddressFamilies"


@dataclass(slots=True)
class OldSurroundings:
    """The fates of the options and directives. `carried` are the directives for zkd's unit.

    `given_up` has the names after `--set`. `has_unit` means that zkd will be a systemd service.
    `disabled_suites` are the JDK's disabled algorithms that the key ciphersuites must enforce.
    """

    given_up: Collection[str]
    has_unit: bool
    has_tls: bool
    settings: list[MigratedSetting] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)
    carried: list[GivenKey] = field(default_factory=list)
    disabled_suites: list[str] = field(default_factory=list)

    def take_java(self, options: Iterable[GivenKey]) -> None:
        """Take the JVM's options and properties. The last one of a name is in effect."""
        rules = _JAVA_RULES if self.has_tls else (*_JAVA_RULES, _OF_TLS)
        for option in {option.name: option for option in options}.values():
            if option.name == _IPV4_ONLY:
                self._take_ipv4_only(option)
            elif option.name in algorithms.ALGORITHM_LISTS:
                self._take_algorithms(option)
            else:
                self._take(option, _rule_of(option.name, rules))

    def _take_ipv4_only(self, option: GivenKey) -> None:
        if option.text.lower() != "true":
            self._take(option, _NO_JVM)
            return
        mend = f"keep zkd off IPv6 with a firewall, or with {SET} clientPortAddress=ADDRESS"
        self._take(option, _Rule(_Kind.PROTECTS, mend), _without(["AF_INET6"], option))

    def _take_algorithms(self, option: GivenKey) -> None:
        """Every JDK has these lists, so only the entries that zkd would accept are of interest."""
        accepted, rare = [], []
        for entry in (" ".join(text.split()) for text in option.text.split(",") if self.has_tls):
            if option.name == algorithms.TLS_LIST and algorithms.name_suites(entry):
                self.disabled_suites.append(entry)
            elif algorithms.RARE.fullmatch(entry):
                rare.append(entry)
            elif entry and not algorithms.REFUSED_BY_ZKD.fullmatch(entry):
                accepted.append(entry)
        if accepted:
            mend = (
                f"zkd may accept {', '.join(accepted + rare)}; the plan cannot check a substitute, "
                "so first narrow TLS with the key enabledProtocols or in OpenSSL's configuration"
            )
            self._take(option, _Rule(_Kind.UNKNOWN, mend))
        elif rare:
            mend = (
                "only its rare entries are lost: zkd may accept certificates with "
                f"{', '.join(rare)}, if your CAs have issued any"
            )
            self._take(option, _Rule(_Kind.LOST, mend))

    def take_unit(self, sections: Mapping[str, Sequence[GivenKey]]) -> None:
        """Take the directives of the old unit, by their sections."""
        directives = []
        for section, lines_there in sections.items():
            for given in lines_there:
                can_be_carried = _rule_of(given.name, _UNIT_RULES).kind in _FOR_ZKDS_UNIT
                if can_be_carried and section != section_of(given.name):
                    self._take(given, _Rule(_Kind.HARMLESS, "systemd ignores it in its section"))
                else:
                    directives.append(given)
        families = [given for given in directives if given.name == _FAMILIES]
        for given in directives:
            rule = _rule_of(given.name, _UNIT_RULES)
            lines = sum(other.name == given.name for other in directives)
            if given.name == _FAMILIES:  # zkd's unit has a list already, and zkd needs AF_UNIX
                if given is families[-1] and (denied := _denied_families(families)):
                    self._take(given, rule, _without(denied, given))
                elif given is families[-1]:
                    self._take(given, _Rule(_Kind.HARMLESS, "zkd's unit has its own sandbox"))
            elif rule.kind in _FOR_ZKDS_UNIT and re.search(r"%\w", given.text):
                self._take(given, _UNKNOWN, lines=lines)  # the specifier would change its meaning
            else:
                self._take(given, rule, given, lines)

    def _take(
        self, given: GivenKey, rule: _Rule, directive: GivenKey | None = None, lines: int = 1
    ) -> None:
        """Record the fate of `given`. Only a carried value is shown: the others may be secrets.
        `lines` is the number of directives with the same name."""
        name = given.name
        setting = MigratedSetting(name, "", given.where, Fate.NO_EFFECT, rule.note)
        if rule.kind is _Kind.HARMLESS:
            self.settings.append(setting)
        elif name in self.given_up:
            self.settings.append(replace(setting, fate=Fate.CHANGED, note=f"removed by {SET}"))
        elif directive and self.has_unit and rule.kind in _FOR_ZKDS_UNIT:
            self.carried.append(directive)
            note = "in zkd's unit"
            note += f", as {directive.name}={directive.text}" * (directive is not given)
            self.settings.append(replace(setting, value=given.text, fate=Fate.CARRIED, note=note))
        else:
            is_obstacle = rule.kind in (_Kind.PROTECTS, _Kind.UNKNOWN)
            what = f"zkd cannot keep {name}" + ", which may protect the server" * is_obstacle
            mend = rule.note or "run zkd as a systemd service, with its configuration in /etc/zkd"
            which = "it" if lines == 1 else f"all {lines} lines of this name"
            mend += f"; to do without {which}, add {SET} {name}=" * is_obstacle
            level = Level.ERROR if is_obstacle else Level.WARNING
            self.findings.append(Finding(level, name, what, given.where, mend, "unsupported"))


def _rule_of(name: str, rules: Iterable[_Rule]) -> _Rule:
    for rule in rules:
        if any(fnmatchcase(name, pattern) for pattern in rule.patterns.split()):
            return rule
    return _UNKNOWN


def _without(families: Iterable[str], origin: GivenKey) -> GivenKey:
    return GivenKey(_FAMILIES, f"~{' '.join(families)}", origin.where)


def _denied_families(lines: Sequence[GivenKey]) -> list[str]:
    """Return the versions of IP that these lines forbid. The first line decides the fate of a
    family that no line names, and otherwise the last line that names the family does."""

    def is_allowed(family: str) -> bool:
        naming = [line for line in lines if family in line.text.lstrip("~").split()]
        return not naming[-1].text.startswith("~") if naming else lines[0].text.startswith("~")

    return [family for family in ("AF_INET", "AF_INET6") if not is_allowed(family)]
