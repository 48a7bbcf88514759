"""Prerequisites of keys: settings without which a key is never read.

Apache ZooKeeper starts with an invalid value of a key that it does not come to read, such as
`ssl.clientAuth` without a port for TLS. Such an error is a warning here, and the default counts.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from zkd.config.findings import Level
from zkd.config.reader import Settings
from zkd.config.servers import Membership

SEVERAL_SERVERS = "several servers"
NO_EFFECT = "this has no effect without"
Values = Mapping[str, Any]


def _client_tls(values: Values) -> bool:
    port: int = values.get("secure_client_port", -1)
    return port >= 0 or bool(values.get("client_port_unification"))


def _quorum_tls(values: Values) -> bool:
    keys = ("ssl_quorum", "port_unification", "admin_force_https", "admin_port_unification")
    return any(values.get(key) for key in keys)


def _prometheus(values: Values) -> bool:
    exporters = {name.removeprefix("metrics.") for name in values.get("metrics_exporters", ())}
    return "prometheus" in exporters | {values.get("metrics_provider")}


_MET: Mapping[str, Callable[[Values], bool]] = {
    "admin.enableServer=true": lambda values: values.get("admin_enable_server", True),
    "audit.enable=true": lambda values: values.get("audit_enable", False),
    "connection_throttle_tokens": lambda values: values.get("connection_throttle_tokens", 0) != 0,
    "metricsProvider.httpsPort": lambda values: values.get("metrics_https_port", -1) >= 0,
    "multiAddress.enabled=true": lambda values: values.get("multi_address_enabled", False),
    "pathStats.enabled=true": lambda values: values.get("path_stats_enabled", False),
    "secureClientPort": _client_tls,
    "sslQuorum=true": _quorum_tls,
    "the Prometheus provider": _prometheus,
}


def met(needed: str, values: Values) -> bool:
    """Whether a setting of the table is there, beside the number of servers."""
    return _MET[needed](values)


def judge(settings: Settings, membership: Membership, *, distributed: bool) -> None:
    """Report each doubtful value as an error if its key is read, and otherwise as a warning."""
    secure = any(line.secure_client for line in membership.servers.values())
    for needed, fault in settings.doubtful:
        if needed == SEVERAL_SERVERS:
            read = distributed
        else:
            read = met(needed, settings.values) or (needed == "secureClientPort" and secure)
        if not read:
            what = f"{fault.what}; {NO_EFFECT} {needed}"
            fault = replace(fault, level=Level.WARNING, what=what, code="ignored_key")
        settings.findings.append(fault)
