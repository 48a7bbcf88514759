"""Configurations read by zkd and by Apache ZooKeeper: whether both start, and with which values.

    python -m tests.compatibility.conformance.configurations zoo.cfg other/zoo.cfg

Apache ZooKeeper's side is its own `QuorumPeerConfig` and the classes that read system properties,
asked by ParsedConfigurations.java with the jars of 3.9.6, or the jars of APACHE_ZK_CLASSPATH. The
files are copied: `dataDir` becomes an empty folder with the id of the first server line, and host
names mean 127.0.0.1, so nothing outside the machine is asked.

Each difference is printed with the reason that `REASONS` has for it. The exit status is 1 if one
has none.
"""

from __future__ import annotations

import re
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from operator import attrgetter
from pathlib import Path
from typing import Any

from tests.harness import apache
from tests.runner import CommandLine, run_program
from zkd.config import Config, Examination, Finding, examine, keys, properties
from zkd.config.needs import NO_EFFECT
from zkd.config.servers import Membership, PeerAddress, parse_membership

PROGRAM = Path(__file__).with_name("ParsedConfigurations.java")
LOOPBACK = "127.0.0.1"
_HOST = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]*")

Change = Callable[[Any], Any]


def _off(number: int) -> int:
    """Below 1 a number switches something off, or stands for the default."""
    return max(number, 0)


def _least(least: int) -> Change:
    return lambda number: max(number, least)


def _plain(address: PeerAddress) -> tuple[str, int, int]:
    """With an IPv6 address in its short form."""
    host = str(ip_address(address.host)) if ":" in address.host else address.host
    return host, address.quorum_port, address.election_port


def _comparable(membership: Membership) -> Any:
    """Ids, addresses, roles, groups and weights; client ports are compared for this server."""
    servers = {
        sid: ({_plain(address) for address in one.addresses}, one.role)
        for sid, one in membership.servers.items()
    }
    return servers, dict(membership.groups), dict(membership.weights)


def _address(text: str) -> tuple[str, int]:
    """Of an InetSocketAddress; an empty host is all addresses."""
    if text == "null":
        return "", -1
    host, port = text.split()
    return ("" if host in ("0.0.0.0", "0:0:0:0:0:0:0:0") else host), int(port)


def _listening(prefix: str) -> Callable[[Config], tuple[str, int]]:
    def get(config: Config) -> tuple[str, int]:
        host, port = getattr(config, f"{prefix}_address"), getattr(config, f"{prefix}_port")
        if port < 0 or host in ("0.0.0.0", "::"):
            return "", port
        return (LOOPBACK if re.search("[g-z]", host) else host), port

    return get


@dataclass(frozen=True, slots=True)
class Value:
    """A value that both have. `member`: where Apache ZooKeeper keeps it.

    `zkd`: gives zkd's value, by default that of the key's attribute. `read`: makes the same of the
    member's text, by default a value of the same type. `same`: applied to both before they are
    compared.
    """

    key: str
    member: str
    zkd: Callable[[Config], Any] | None = None
    read: Callable[[str], Any] | None = None
    same: Change = lambda value: value

    def ours(self, config: Config) -> Any:
        if self.zkd is not None:
            return self.zkd(config)
        key = keys.find(self.key)
        assert key is not None, self.key
        return attrgetter(key.attribute)(config)

    def theirs(self, text: str, ours: Any) -> Any:
        if self.read is not None:
            return self.read(text)
        return text == "true" if isinstance(ours, bool) else type(ours)(text)


_PARSED = "quorum.QuorumPeerConfig#"
VALUES: tuple[Value, ...] = (
    Value("clientPort", _PARSED + "getClientPortAddress", _listening("listen"), _address),
    Value(
        "secureClientPort",
        _PARSED + "getSecureClientPortAddress",
        _listening("secure_listen"),
        _address,
    ),
    Value("clientPortListenBacklog", _PARSED + "getClientPortListenBacklog", same=_off),
    Value("tickTime", _PARSED + "getTickTime"),
    Value("maxClientCnxns", _PARSED + "getMaxClientCnxns"),
    Value("minSessionTimeout", _PARSED + "getMinSessionTimeout", same=_off),
    Value("maxSessionTimeout", _PARSED + "getMaxSessionTimeout"),
    Value("initLimit", _PARSED + "getInitLimit", same=_off),
    Value("syncLimit", _PARSED + "getSyncLimit", same=_off),
    Value("localSessionsEnabled", _PARSED + "areLocalSessionsEnabled"),
    Value("localSessionsUpgradingEnabled", _PARSED + "isLocalSessionsUpgradingEnabled"),
    Value("autopurge.snapRetainCount", _PARSED + "getSnapRetainCount"),
    Value(
        "autopurge.purgeInterval",
        _PARSED + "getPurgeInterval",
        read=lambda hours: int(hours) * 3_600_000,
        same=_off,
    ),
    Value("syncEnabled", _PARSED + "getSyncEnabled"),
    Value("sslQuorum", _PARSED + "isSslQuorum"),
    Value("portUnification", _PARSED + "shouldUsePortUnification"),
    Value("quorumListenOnAllIPs", _PARSED + "getQuorumListenOnAllIPs"),
    Value("observerMasterPort", _PARSED + "getObserverMasterPort", same=_off),
    Value("jvm.pause.monitor", _PARSED + "isJvmPauseMonitorToRun"),
    Value("peerType", _PARSED + "getPeerType", read=str.lower),
    Value(
        "myid", _PARSED + "getServerId", lambda config: -1 if config.my_id is None else config.my_id
    ),
    Value("standaloneEnabled", _PARSED + "isDistributed", lambda config: config.distributed),
    Value(
        "server",
        _PARSED + "getQuorumVerifier",
        lambda config: _comparable(config.membership),
        lambda text: _comparable(parse_membership(text.replace("\\n", "\n"))),
    ),
    Value("maxBatchSize", "ZooKeeperServer#maxBatchSize", same=_off),
    Value("flushDelay", "ZooKeeperServer#flushDelay", same=_off),
    Value("maxWriteQueuePollTime", "ZooKeeperServer#maxWriteQueuePollTime", same=_off),
    Value("snapCount", "ZooKeeperServer#getSnapCount"),
    Value("snapSizeLimitInKb", "ZooKeeperServer#getSnapSizeInBytes", same=_off),
    Value("throttled_op_wait_time", "ZooKeeperServer#getThrottledOpWaitTime", same=_off),
    Value("skipACL", "ZooKeeperServer#skipACL"),
    Value("enforceQuota", "ZooKeeperServer#enforceQuota"),
    Value("enableEagerACLCheck", "ZooKeeperServer#enableEagerACLCheck"),
    Value("digest.enabled", "ZooKeeperServer#digestEnabled"),
    Value("closeSessionTxn.enabled", "ZooKeeperServer#closeSessionTxnEnabled"),
    Value(
        "serializeLastProcessedZxid.enabled", "ZooKeeperServer#serializeLastProcessedZxidEnabled"
    ),
    Value("preAllocSize", "persistence.FilePadding#preAllocSize", same=_off),
    Value("fsync.warningthresholdms", "persistence.FileTxnLog#fsyncWarningThresholdMS", same=_off),
    Value("txnLogSizeLimitInKb", "persistence.FileTxnLog#txnLogSizeLimit", same=_off),
    Value(
        "snapshot.compression.method",
        "persistence.SnapStream#streamMode",
        read=lambda mode: {"GZIP": "gz", "SNAPPY": "snappy", "CHECKED": ""}[mode],
    ),
    Value("request_throttle_max_requests", "RequestThrottler#maxRequests", same=_off),
    Value("request_throttle_stall_time", "RequestThrottler#stallTime", same=_off),
    Value("request_throttle_drop_stale", "RequestThrottler#dropStaleRequests"),
    Value("request_stale_latency_check", "Request#staleLatencyCheck"),
    Value("request_stale_connection_check", "Request#staleConnectionCheck"),
    Value("connection_throttle_tokens", "BlueThrottle#DEFAULT_CONNECTION_THROTTLE_TOKENS"),
    Value("connection_throttle_fill_time", "BlueThrottle#DEFAULT_CONNECTION_THROTTLE_FILL_TIME"),
    Value("connection_throttle_fill_count", "BlueThrottle#DEFAULT_CONNECTION_THROTTLE_FILL_COUNT"),
    Value(
        "connection_throttle_freeze_time",
        "BlueThrottle#DEFAULT_CONNECTION_THROTTLE_FREEZE_TIME",
        same=lambda ms: ms if ms == -1 else _off(ms),
    ),
    Value("messageTracker.BufferSize", "util.MessageTracker#BUFFERED_MESSAGE_SIZE"),
    Value("leader.maxConcurrentSnapSyncs", "quorum.LearnerMaster#DEFAULT_CONCURRENT_SNAPSYNCS"),
    Value("leader.maxConcurrentDiffSyncs", "quorum.LearnerMaster#DEFAULT_CONCURRENT_DIFF_SYNCS"),
    Value("leader.maxTimeToWaitForEpoch", "quorum.Leader#maxTimeToWaitForEpoch", same=_least(-1)),
    Value(
        "leaderConnectDelayDuringRetryMs",
        "quorum.Learner#leaderConnectDelayDuringRetryMs",
        same=_off,
    ),
    Value("quorumCnxnTimeoutMs", "quorum.QuorumPeer#quorumCnxnTimeoutMs", same=_off),
    Value("observer.reconnectDelayMs", "quorum.Observer#reconnectDelayMs", same=_off),
    Value("observer.election.DelayMs", "quorum.Observer#observerElectionDelayMs", same=_off),
    Value(
        "observerMaster.sizeLimit",
        "quorum.ObserverMaster#pktsSizeLimit",
        same=lambda size: size if size > 0 else 32 << 20,
    ),
    Value(
        "fastleader.minNotificationInterval",
        "quorum.FastLeaderElection#minNotificationInterval",
        same=_least(1),
    ),
    Value(
        "fastleader.maxNotificationInterval",
        "quorum.FastLeaderElection#maxNotificationInterval",
        same=_least(1),
    ),
    Value(
        "DigestAuthenticationProvider.digestAlg",
        "auth.DigestAuthenticationProvider#DIGEST_ALGORITHM",
    ),
)
"""What QuorumPeerConfig gives, but for the folders, which are replaced; and what classes make of
system properties when they are loaded. Members are below org.apache.zookeeper.server."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """`refusal` is empty if the server starts; `values` are texts by member."""

    refusal: str
    values: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Difference:
    """`key` is "start" if only one of the two starts. `reason` is empty if there is none."""

    key: str
    apache: str
    zkd: str
    reason: str

    def __str__(self) -> str:
        reason = self.reason or "NOT EXPLAINED"
        return f"{self.key}: Apache ZooKeeper {self.apache}; zkd {self.zkd}: {reason}"


REASONS: tuple[tuple[str, str, str], ...] = (
    (
        "autopurge.purgeInterval",
        "^3600000$",
        "zkd removes old rows of its log by default",
    ),
    (
        "admin.enableServer",
        "^False$",
        "a port that somebody meant to close by `no` or `False` stays closed",
    ),
    (
        "start",
        r"\bclientPort: missing_key",
        "Apache ZooKeeper runs, and no client can reach it",
    ),
    (
        "start",
        r"authProvider\S*: unsupported",
        "without the class Apache ZooKeeper runs without its scheme; zkd cannot have the class",
    ),
    (
        "start",
        r"data(Log)?Dir: invalid_value",
        "Apache ZooKeeper takes /version-2 for it, which only root can write",
    ),
    (
        "start",
        "Address unresolved: .* $",
        "zkd ignores blanks at the end of a server line",
    ),
    (
        "start",
        "don't support this ACL digest algorithm",
        "zkd refuses it when it starts, with the plugin of the scheme",
    ),
    (
        "start",
        r'For input string: "(0x\w+|\d{10,}|\d+ ?[A-Za-z]+)"',
        "zkd also reads hexadecimal numbers, larger ones and units",
    ),
    (
        "start",
        r"^(initLimit|syncLimit|leader\.maxConcurrent\w+|connection_throttle_\w+): ",
        "Apache ZooKeeper runs, and never serves a client",
    ),
)
"""Differences that stay: the key, a pattern of zkd's value or of the refusal, and why. zkd's
refusal has the form `KEY: CODE`."""


def _reason(key: str, ours: str, findings: Iterable[Finding] = ()) -> str:
    for finding in findings:
        if finding.key == key and NO_EFFECT in finding.what:
            return finding.what
    for wanted, pattern, reason in REASONS:
        if wanted == key and re.search(pattern, ours):
            return reason
    return ""


def _copy(path: Path, folder: Path) -> Path:
    """The configuration with a dataDir that exists, and whose myid is that of a server line."""
    data = path.read_bytes()
    entries, _ = properties.parse(properties.decode(data))
    keys = [entry.key.strip() for entry in entries]
    ids = sorted(int(key[7:]) for key in keys if re.fullmatch(r"server\.\d+", key))
    folder.mkdir()
    if ids:
        (folder / "myid").write_text(f"{ids[0]}\n")
    if "dataDir" in keys:
        data += f"\n\ndataDir={folder}\n".encode()
    copy = folder / "zoo.cfg"
    copy.write_bytes(data)
    return copy


def _hosts(paths: Sequence[Path]) -> str:
    """A file of hosts in which every name of the configurations is this machine."""
    names: set[str] = set()
    for path in paths:
        entries, _ = properties.parse(properties.decode(path.read_bytes()))
        for entry in entries:
            names.update(name for name in _HOST.findall(entry.value) if not name.isdigit())
    return "".join(f"{LOOPBACK} {name}\n" for name in sorted(names))


def _ask_apache(paths: Sequence[Path], folder: Path) -> dict[str, Outcome]:
    """What Apache ZooKeeper makes of each file."""
    out, members, hosts = folder / "out", folder / "members", folder / "hosts"
    members.write_text("".join(f"{value.member}\n" for value in VALUES))
    hosts.write_text(_hosts(paths))
    classpath = apache.chosen_classpath()
    command = [
        "java", "-XX:TieredStopAtLevel=1", "-Xshare:auto", f"-Djdk.net.hosts.file={hosts}",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=off", "-Dlog4j2.level=OFF", "-cp", classpath,
        str(PROGRAM), str(out), str(members), *map(str, paths),
    ]  # fmt: skip
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=600)
    if done.returncode:
        raise RuntimeError(f"java ended with {done.returncode}:\n{done.stderr[-3000:]}")
    return dict(_outcomes(out.read_text()))


def _outcomes(text: str) -> Iterator[tuple[str, Outcome]]:
    for part in text.split("file\t")[1:]:
        path, *lines = part.splitlines()
        fields = [line.split("\t") for line in lines]
        refusal = next((one[1] for one in fields if one[0] == "refused"), "")
        yield path, Outcome(refusal, {one[1]: one[2] for one in fields if one[0] == "value"})


def _differences(theirs: Outcome, ours: Examination) -> Iterator[Difference]:
    if ours.config is None or theirs.refusal:
        if ours.config is None and theirs.refusal:
            return
        why = "; ".join(finding.what for finding in ours.errors)
        refused = f"refuses it ({theirs.refusal})" if theirs.refusal else "starts"
        told = f"refuses it ({why})" if why else "starts"
        codes = "; ".join(f"{finding.key}: {finding.code}" for finding in ours.errors)
        yield Difference("start", refused, told, _reason("start", codes or theirs.refusal))
        return
    for value in VALUES:
        if value.member not in theirs.values:
            continue  # another release
        found = value.ours(ours.config)
        expected = value.theirs(theirs.values[value.member], found)
        if value.same(expected) != value.same(found):
            reason = _reason(value.key, str(found), ours.findings)
            yield Difference(value.key, str(expected), str(found), reason)


def compare(paths: Sequence[Path]) -> dict[Path, list[Difference]]:
    """The differences of each file."""
    with tempfile.TemporaryDirectory(prefix="zkd-configurations-") as name:
        folder = Path(name)
        copies = [_copy(path, folder / str(number)) for number, path in enumerate(paths)]
        outcomes = _ask_apache(copies, folder)
        return {
            path: list(_differences(outcomes[str(copy)], examine(copy)))
            for path, copy in zip(paths, copies, strict=True)
        }


def main(command: CommandLine) -> bool:
    command.add_argument("files", nargs="+", type=Path, metavar="FILE")
    files = command.parse_args().files
    found = compare(files)
    for path, differences in found.items():
        for difference in differences:
            print(f"{path}: {difference}")
    unexplained = sum(not one.reason for differences in found.values() for one in differences)
    same = sum(not differences for differences in found.values())
    print(f"{len(files)} configurations, {same} without a difference, {unexplained} not explained")
    return not unexplained


if __name__ == "__main__":
    run_program(main)
