"""Defaults that depend on other keys, and checks across keys. Pure, given the environment.

Sources of the checks: Apache ZooKeeper, quorum/QuorumPeerConfig.java (parseProperties,
parseDynamicConfig, checkValidity); the rest are traps that operators report.
"""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import ip_network
from pathlib import Path
from typing import Any

from zkd.base.errors import os_errors_as
from zkd.base.system import cgroup
from zkd.config import default_acls, keys, memory, needs, tenants
from zkd.config.findings import Level
from zkd.config.key import KeyAction
from zkd.config.keys import is_pending
from zkd.config.kinds import INT_MAX, show_ms
from zkd.config.reader import COMMAND_LINE, Settings
from zkd.config.runtime import default_runtime_dir
from zkd.config.servers import OBSERVER, Membership, ServerLine, faults
from zkd.config.words import FOUR_LETTER_WORDS, HARMLESS_WORDS

_PLAUSIBLE = (
    ("election.wait", "election_wait", range(100_000), "ms"),
    ("heartbeat.timeout", "heartbeat_timeout", range(100, 1 << 63), "s"),
    ("observer.maxStaleness", "observer_max_staleness", range(86_400_001), "ms"),
)
"""A key, its attribute, its plausible values in milliseconds, and the unit of other values."""

LOOPBACK = tuple(ip_network(text) for text in ("127.0.0.0/8", "::1/128"))
ID_MAX = 255
ID_MAX_EXTENDED = 254
"""The first byte of a session id is the server's id; 255 there marks the owner of a TTL znode."""
STANDALONE_NAME = "standalone"
METRICS_PORT = 7000
JAVA_PROVIDERS: Mapping[str, str] = {
    f"org.apache.zookeeper.server.auth.{name}AuthenticationProvider": name.lower()
    for name in ("Digest", "IP", "SASL", "X509", "Ensemble", "Key")
}
"""The auth plugin for each Apache ZooKeeper class that `authProvider.N` may specify."""
_PLUGIN = "plugin:"
_APACHE = "org.apache.zookeeper."
"""Apache ZooKeeper starts without a provider of its own that it does not have."""


def without_file(values: dict[str, Any]) -> None:
    """The settings of a server without a configuration file: standalone, on loopback alone."""
    values.setdefault("data_dir", Path("zkd-data"))
    if "client_port" not in values and "secure_client_port" not in values:
        values["client_port"] = 2181
    if values.get("client_port", -1) != -1:
        values.setdefault("client_port_address", "127.0.0.1")


def fill_in(settings: Settings, source: Path | None, environ: Mapping[str, str]) -> None:
    """Set every value whose default hangs on others."""
    values = settings.values
    name = source.stem if source else STANDALONE_NAME
    values.setdefault("name", name)
    tick = values.get("tick_time", 3000)
    for attribute, ticks in (("min_session_timeout", 2), ("max_session_timeout", 20)):
        if values.get(attribute, -1) == -1:
            values[attribute] = min(tick * ticks, INT_MAX)  # the width of the protocol's field
    if not values.get("connect_to_learner_master_limit"):
        values["connect_to_learner_master_limit"] = values.get("init_limit", 0)
    values.setdefault("max_write_queue_poll_time", values.get("flush_delay", 0) // 3)
    if "jute_maxbuffer_extrasize" not in values:
        values["jute_maxbuffer_extrasize"] = max(1024, values.get("jute_maxbuffer", 0xFFFFF))
    machine = cgroup.available()
    budget = min(values.get("memory_budget", machine.memory), machine.memory)
    values["memory_budget"] = budget
    for attribute, default in memory.defaults(cgroup.Resources(machine.cores, budget)).items():
        values.setdefault(attribute, default)
    if needs.met("the Prometheus provider", values):
        values.setdefault("metrics_http_port", METRICS_PORT)
    _tls(values)
    _four_letter_words(values)
    _folders(settings, environ)


def _tls(values: dict[str, Any]) -> None:
    for side, default in (("client_tls", False), ("quorum_tls", True)):
        values.setdefault(f"{side}.client_hostname_verification", default)
        if not values.get(f"{side}.enabled_protocols"):
            protocol = values.get(f"{side}.protocol", "TLSv1.3")
            both = ("TLSv1.3", "TLSv1.2")
            values[f"{side}.enabled_protocols"] = (protocol,) if protocol == "TLSv1.2" else both


def _four_letter_words(values: dict[str, Any]) -> None:
    configured = values.get("four_letter_whitelist")
    allowed = _expanded(("info",) if configured is None else configured) | {"srvr"}
    if values.get("read_only_mode_enabled"):
        allowed |= {"isro"}
    values["four_letter_whitelist"] = frozenset(allowed)
    nearby = values.get("four_letter_loopback_whitelist")
    if nearby is None:
        nearby = HARMLESS_WORDS if configured is None else ()
    values["four_letter_loopback_whitelist"] = frozenset(_expanded(nearby))
    values.setdefault("four_letter_loopback_networks", LOOPBACK)


def _expanded(words: Any) -> set[str]:
    return set(FOUR_LETTER_WORDS) if "*" in words else set(words)


def _folders(settings: Settings, environ: Mapping[str, str]) -> None:
    values = settings.values
    for attribute, key in (("data_dir", "dataDir"), ("data_log_dir", "dataLogDir")):
        folder = values.get(attribute)
        if folder is None:
            continue
        if not folder.is_absolute() and key in settings.raw and settings.where[key] != COMMAND_LINE:
            what = (
                f"{key} is a relative path; it is resolved against the server's working directory"
            )
            settings.add(Level.WARNING, key, what, "use an absolute path", code="relative_path")
        values[attribute] = _absolute(folder)
    if "data_dir" not in values:
        return
    data_dir: Path = values["data_dir"]
    values.setdefault("data_log_dir", data_dir)
    key_file = values.get("session_key")
    values["session_key"] = data_dir / (key_file or "session.key")
    if "runtime_dir" in values:
        values["runtime_dir"] = _absolute(values["runtime_dir"])
    else:
        values["runtime_dir"] = default_runtime_dir(data_dir, environ)


def _absolute(path: Path) -> Path:
    """Raises OperatorError for a relative path if the current directory has been removed."""
    what = "the path is relative, but the working directory does not exist"
    with os_errors_as(what, path, "use an absolute path"):
        return path.absolute()


def check(settings: Settings, distributed: bool, has_client_address: bool) -> None:
    """Checks across keys; each error or danger is added to the findings."""
    values = settings.values
    if "data_dir" not in values and "dataDir" not in settings.raw:
        settings.add(
            Level.ERROR,
            "dataDir",
            "dataDir is not set",
            "set it to the data directory",
            code="missing_key",
        )
    _check_ports(settings, has_client_address)
    if values["min_session_timeout"] > values["max_session_timeout"]:
        what = "minSessionTimeout is larger than maxSessionTimeout"
        mend = "increase maxSessionTimeout, or decrease minSessionTimeout"
        settings.add(Level.ERROR, "minSessionTimeout", what, mend, code="conflicting_keys")
    elif values["max_session_timeout"] < 2 * values.get("tick_time", 3000):
        shown = show_ms(values["max_session_timeout"])
        what = f"maxSessionTimeout={shown} is less than two ticks: sessions will expire repeatedly"
        mend = "the value is in milliseconds, not in ticks"
        settings.add(Level.WARNING, "maxSessionTimeout", what, mend, code="doubtful_value")
    _check_units(settings)
    _check_sasl(settings)
    _check_providers(settings)
    _check_dangers(settings)
    known_tenants, tenant_faults = tenants.read(values.get("tenant_settings", {}))
    for fault in tenant_faults:
        settings.add(Level.ERROR, fault.key, fault.what, fault.mend, code="invalid_value")
    for fault in tenants.doubts(known_tenants):
        settings.add(Level.WARNING, fault.key, fault.what, fault.mend, code="doubtful_value")
    for finding in default_acls.read(values.get("default_acl_settings", {}))[1]:
        settings.add(finding.level, finding.key, finding.what, finding.mend, code=finding.code)
    _check_regions(settings)
    if distributed:
        for key in ("initLimit", "syncLimit"):
            if key not in settings.raw:
                what = f"{key} is not set, but there are several servers"
                settings.add(
                    Level.ERROR, key, what, f"add a line such as {key}=10", code="missing_key"
                )
    _check_pending(settings)


def _check_units(settings: Settings) -> None:
    """Warn of a duration without a unit that is only plausible in another unit."""
    for name, attribute, plausible_ms, meant in _PLAUSIBLE:
        text, value = settings.raw.get(name, "").strip(), settings.values.get(attribute)
        if text.isdecimal() and value and value not in plausible_ms:
            what = f"{name}={text} means {show_ms(value)}"
            settings.add(
                Level.WARNING,
                name,
                what,
                f"add a unit, as in {name}={text}{meant}",
                code="doubtful_value",
            )


def _check_pending(settings: Settings) -> None:
    """Tell what is asked for and not given: a silent difference would be found in an outage."""
    names = []
    for name in settings.raw:
        key = keys.find(name)
        if key is None or key.action in (KeyAction.IGNORE, KeyAction.REFUSE) or not is_pending(key):
            continue
        as_default = not key.is_pattern and settings.values.get(key.attribute) == key.default
        if not as_default:
            names.append(name)
    if names:
        what = f"these keys have no effect in zkd: {', '.join(names)}"
        settings.add(Level.WARNING, names[0], what, code="ignored_key")


def _check_ports(settings: Settings, has_client_address: bool) -> None:
    values = settings.values
    plain, secure = values.get("client_port", -1), values.get("secure_client_port", -1)
    for key, port, address in (
        ("clientPort", plain, "client_port_address"),
        ("secureClientPort", secure, "secure_client_port_address"),
    ):
        if values.get(address) and port == -1 and key not in settings.raw:
            what = f"{key}Address is set but {key} is not"
            settings.add(Level.ERROR, f"{key}Address", what, f"set {key}", code="missing_key")
    if plain == -1 and secure == -1 and not settings.has_port_key and not has_client_address:
        what = "no client port is set"
        settings.add(
            Level.ERROR, "clientPort", what, "add the line clientPort=2181", code="missing_key"
        )
    if plain > 0 and plain == secure:
        what = f"clientPort and secureClientPort are both {plain}"
        settings.add(
            Level.ERROR, "secureClientPort", what, "choose different ports", code="conflicting_keys"
        )


def _check_sasl(settings: Settings) -> None:
    values = settings.values
    enabled = values.get("quorum_auth_enable_sasl", False)
    learner = values.get("quorum_auth_learner_require_sasl", False)
    server = values.get("quorum_auth_server_require_sasl", False)
    for required, other, key, missing in (
        (server, enabled, "quorum.auth.serverRequireSasl", "quorum.auth.enableSasl"),
        (learner, enabled, "quorum.auth.learnerRequireSasl", "quorum.auth.enableSasl"),
        (server, learner, "quorum.auth.serverRequireSasl", "quorum.auth.learnerRequireSasl"),
    ):
        if required and not other:
            what = f"{key}=true requires {missing}=true"
            settings.add(Level.ERROR, key, what, f"set {missing}=true", code="missing_key")
    enforced = values.get("enforce_auth_enabled") and not values.get("enforce_auth_schemes")
    if enforced and not values.get("session_require_client_sasl_auth"):
        what = "enforce.auth.enabled=true requires enforce.auth.schemes"
        mend = "list the accepted authentication schemes, for example enforce.auth.schemes=sasl"
        settings.add(Level.ERROR, "enforce.auth.enabled", what, mend, code="missing_key")


def _check_providers(settings: Settings) -> None:
    for suffix, text in settings.values.get("auth_providers", {}).items():
        if text not in JAVA_PROVIDERS and not text.startswith(_PLUGIN):
            key = f"authProvider.{suffix}"
            what = f"{key}: the Java class {text} cannot be loaded"
            mend = "use plugin:NAME for a zkd plugin, or one of Apache ZooKeeper's classes"
            if text and not text.startswith(_APACHE):
                settings.add(Level.ERROR, key, what, mend, code="unsupported")
                continue
            settings.taken[key] = None
            what = f"{key}: the Java class '{text}' does not exist, so the line has no effect"
            settings.add(Level.WARNING, key, what, mend, code="ignored_key")
    audit = settings.values.get("audit_impl_class", "")
    if audit and not audit.startswith(_PLUGIN) and not audit.endswith(".Slf4jAuditLogger"):
        what = f"audit.impl.class: the Java class {audit} cannot be loaded"
        mend = "use plugin:NAME for a zkd plugin"
        settings.doubt("audit.enable=true", "audit.impl.class", what, mend)


def _check_dangers(settings: Settings) -> None:
    values = settings.values
    if not values.get("force_sync", True):
        what = "forceSync=no: acknowledged writes can be lost if the machine loses power"
        settings.add(Level.DANGER, "forceSync", what, "remove the line", code="unsafe_value")
    if values.get("skip_acl", False):
        what = (
            "skipACL=yes: ACLs are not checked; every client can read, change and delete everything"
        )
        settings.add(Level.DANGER, "skipACL", what, "remove the line", code="unsafe_value")
    if values.get("datadir_public", False):
        what = "datadir.public=true: local users may be able to read all znodes and the session key"
        mend = "use a file system with private file modes, and remove the line"
        settings.add(Level.WARNING, "datadir.public", what, mend, code="unsafe_value")
    if values.get("snapshot_trust_empty", False):
        what = "snapshot.trust.empty=true hides the loss of snapshots"
        settings.add(
            Level.DANGER,
            "snapshot.trust.empty",
            what,
            "remove it after the migration",
            code="unsafe_value",
        )
    data_dir = values.get("data_dir")
    in_file = settings.where.get("dataDir", COMMAND_LINE) != COMMAND_LINE
    if in_file and data_dir is not None and data_dir.parts[:2] == ("/", "tmp"):
        what = f"dataDir={data_dir} is deleted when the machine reboots"
        settings.add(
            Level.WARNING, "dataDir", what, "choose a persistent directory", code="doubtful_value"
        )
    for side, needed in (
        ("client_tls", "secureClientPort"),
        ("quorum_tls", "sslQuorum=true"),
        ("metrics_tls", "metricsProvider.httpsPort"),
    ):
        for store in ("key_store", "trust_store"):
            location = values.get(f"{side}.{store}_location")
            kind = values.get(f"{side}.{store}_type", "")
            if kind == "BCFKS" or (not kind and location and location.suffix == ".bcfks"):
                what = f"BCFKS stores cannot be read: {location}"
                mend = (
                    "convert it: keytool -importkeystore -srcstoretype BCFKS "
                    "-deststoretype PKCS12 -srckeystore OLD -destkeystore NEW.p12"
                )
                settings.doubt(needed, side, what, mend)


def check_membership(
    settings: Settings,
    membership: Membership,
    *,
    standalone_enabled: bool,
    my_id: int | None,
    listed: Membership,
    agreed: bool,
) -> bool:
    """Check the server lines; True if this server is a member of an ensemble.

    `listed`: the lines of the files, which may still have a server that a reconfiguration has
    removed. `agreed`: the ensemble has committed `membership`. It is used then even if this
    server's settings do not allow it, because the leader's settings may differ.
    """
    voters = membership.voters()
    several = bool(settings.values.get("multi_address_enabled", False))
    found = list(faults(membership, standalone_enabled=standalone_enabled, multi_address=several))
    unusable = list(faults(membership, standalone_enabled=False)) if agreed else found
    if agreed and membership.observers():
        standalone_enabled = False
    distributed = bool(membership.servers) and (not standalone_enabled or len(voters) > 1)
    if membership.servers or not standalone_enabled:
        for key, fault in found:
            if (key, fault) in unusable:
                settings.add(Level.ERROR, key, fault, code="invalid_membership")
            else:
                what = f"{fault}; the ensemble has committed this configuration, so it is used"
                mend = "use the same settings on all members, or change the members with reconfig"
                settings.add(Level.WARNING, key, what, mend, code="invalid_membership")
    if not membership.servers:
        return distributed
    if not distributed and len(voters) == 1 and "standaloneEnabled" not in settings.raw:
        what = "there is only one server line; the server runs standalone"
        mend = "set standaloneEnabled=false for an ensemble of one, or true if this is intended"
        settings.add(Level.WARNING, "server", what, mend, code="single_server")
    elif len(voters) == 2:
        what = "an ensemble of two voters stops if one of them fails"
        settings.add(Level.WARNING, "server", what, "use three servers", code="even_voters")
    elif distributed and len(voters) % 2 == 0:
        what = f"{len(voters)} voters tolerate no more failures than {len(voters) - 1}"
        settings.add(
            Level.WARNING, "server", what, "use an odd number of servers", code="even_voters"
        )
    _check_addresses(settings, membership)
    secure = [f"server.{sid}" for sid, line in membership.servers.items() if line.secure_client]
    if secure:
        what = (
            f"{', '.join(secure)}: Apache ZooKeeper before 3.10 rejects a server line with a TLS "
            "port"
        )
        mend = "if the ensemble has such members, use secureClientPort instead"
        settings.add(Level.WARNING, secure[0], what, mend, code="doubtful_value")
    if distributed:
        check_my_id(settings, {**listed.servers, **membership.servers}, my_id)
    return distributed


def _check_addresses(settings: Settings, membership: Membership) -> None:
    """Report a port of one host that two server lines name: only one of the two can have it."""
    owners: dict[tuple[str, int], int] = {}
    for sid, line in membership.servers.items():
        for address in line.addresses:
            for port in (address.quorum_port, address.election_port):
                first = owners.setdefault((address.host.lower(), port), sid)
                if first != sid:
                    what = f"server.{first} and server.{sid} both use {address.host}:{port}"
                    mend = "correct the host or the port of one of them"
                    settings.add(Level.DANGER, f"server.{sid}", what, mend, code="conflicting_keys")


def check_my_id(settings: Settings, servers: Mapping[int, ServerLine], my_id: int | None) -> None:
    """Report a myid that is missing, or that does not fit the server lines."""
    values = settings.values
    folder = values.get("data_dir", Path("dataDir"))
    if my_id is None:
        if not any(finding.key == "myid" for finding in settings.findings):
            mend = (
                "the file must contain the N of this server's server.N line; run "
                "zkd init CONFIG --myid N, which keeps existing data"
            )
            settings.add(
                Level.ERROR, "myid", f"{folder}/myid does not exist", mend, code="myid_missing"
            )
        return
    if my_id not in servers:
        what = f"{folder}/myid contains {my_id}, but there is no server.{my_id} line"
        settings.add(
            Level.ERROR, "myid", what, "correct the file or add the line", code="invalid_myid"
        )
    extended = values.get("extended_types_enabled", False)
    if extended and my_id > ID_MAX_EXTENDED:
        what = (
            f"the server ID {my_id} is greater than {ID_MAX_EXTENDED}, which extendedTypesEnabled "
            "does not allow"
        )
        settings.add(Level.ERROR, "myid", what, "choose a smaller ID", code="invalid_myid")
    elif not 1 <= my_id <= ID_MAX:
        what = f"the server ID {my_id} is not between 1 and {ID_MAX}; session IDs may collide"
        settings.add(Level.WARNING, "myid", what, "choose another ID", code="doubtful_value")
    observer = my_id in servers and servers[my_id].role == "observer"
    if observer != (values.get("peer_type", "participant") == "observer"):
        role = "observer" if observer else "participant"
        if "peerType" in settings.raw:
            what = f"peerType differs from the server.{my_id} line, which takes precedence: {role}"
            settings.add(Level.WARNING, "peerType", what, code="conflicting_keys")
        values["peer_type"] = role


def _check_regions(settings: Settings) -> None:
    homes: dict[int, str] = {}
    spellings: dict[str, str] = {}
    for name, sids in settings.values.get("regions", {}).items():
        key = f"region.{name}"
        if not tenants.NAME.fullmatch(name):
            mend = "use up to 64 letters, digits, _ and -, beginning with a letter or a digit"
            settings.add(
                Level.ERROR,
                key,
                f"{key}: '{name}' is not a valid region name",
                mend,
                code="invalid_value",
            )
        first = spellings.setdefault(name.lower(), name)
        if first != name:
            what = f"{key} and region.{first} differ only in letter case"
            settings.add(
                Level.ERROR,
                key,
                what,
                "list all servers of a region on one line",
                code="conflicting_keys",
            )
        for sid in sids:
            home = homes.setdefault(sid, name)
            if home != name:
                what = f"{key}: server {sid} is also in region.{home}"
                settings.add(
                    Level.ERROR,
                    key,
                    what,
                    "list each server in one region only",
                    code="conflicting_keys",
                )


def check_region_members(settings: Settings, members: Membership) -> None:
    """Probable typing errors: a region lists an unknown server while an observer has no region."""
    regions = settings.values.get("regions", {})
    listed = {sid for sids in regions.values() for sid in sids}
    observers = (sid for sid, line in members.servers.items() if line.role == OBSERVER)
    left_out = min((sid for sid in observers if sid not in listed), default=None)
    if left_out is None:
        return
    for name, sids in regions.items():
        unknown = min((sid for sid in sids if sid not in members.servers), default=None)
        if unknown is not None:
            key = f"region.{name}"
            what = f"{key}: server {unknown} is not a member, and observer {left_out} has no region"
            settings.add(Level.WARNING, key, what, "check the server IDs", code="doubtful_value")
