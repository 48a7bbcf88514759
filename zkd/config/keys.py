"""The table of all keys, from which the reference, the validation and the sample are generated.

`TABLE` is in the order of the sections. `find(name)` gives the row of a spelling: with or without
`zookeeper.` before it, an alias, or a pattern such as `authProvider.*`.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Iterator
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import Any

from zkd.config.key import Key
from zkd.config.sections.admin import AdminSettings
from zkd.config.sections.backup import BackupSettings
from zkd.config.sections.basic import BasicSettings, BehaviorSettings
from zkd.config.sections.ignored import INTERNALS
from zkd.config.sections.limits import LimitSettings
from zkd.config.sections.own import OwnSettings, TenantSettings, TraceSettings
from zkd.config.sections.quorum import QuorumSettings
from zkd.config.sections.security import SecuritySettings

PREFIX = "zookeeper."
REPLACED = {
    "requireClientAuthScheme": (
        "to require authentication, set enforce.auth.enabled=true and enforce.auth.schemes=sasl"
    ),
}
"""Keys of old guides that no server reads any more, and what to write instead."""
_NUMBERED_LINE = re.compile(r"(server|group|weight)[\W_]*([0-9]+)", re.IGNORECASE)
"""What is meant as `server.1`: `server1`, `server-1`, `Server.1`."""

_OFF = frozenset(("false", "no", "none", "want"))
_ON = frozenset(("true",))
_PROTECTIONS: dict[str, frozenset[str] | None] = {
    "allowSaslFailedClients": None,
    "DigestAuthenticationProvider.superDigest": None,
    "digest.enabled": _OFF,
    "enforce.auth.enabled": _OFF,
    "enforceQuota": _OFF,
    "forceSync": _OFF,
    "letAnySaslUserDoX": None,
    "metricsProvider.ssl.need.client.auth": _OFF,
    "portUnification": _ON,
    "quorum.auth.learnerRequireSasl": _OFF,
    "quorum.auth.serverRequireSasl": _OFF,
    "SASLAuthenticationProvider.superPassword": None,
    "sessionRequireClientSASLAuth": _OFF,
    "skipACL": None,
    "snapshot.trust.empty": None,
    "ssl.allowReverseDnsLookup": _ON,
    "ssl.clientAuth": _OFF,
    "ssl.clientHostnameVerification": _OFF,
    "ssl.hostnameVerification": _OFF,
    "ssl.quorum.allowReverseDnsLookup": _ON,
    "ssl.quorum.clientAuth": _OFF,
    "ssl.quorum.clientHostnameVerification": _OFF,
    "ssl.quorum.hostnameVerification": _OFF,
    "sslQuorum": _OFF,
    "superUser": None,
    "superUser.*": None,
    "X509AuthenticationProvider.superUser": None,
}
"""Keys that take a protection away: by which values, None being any."""

FILES = frozenset(
    (
        "acl.trial",
        "sasl.users",
        "session.key",
        "ssl.trustStore.location",
        "ssl.quorum.trustStore.location",
    )
)
"""The shared keys that name a file. Its content must be equal, and not its path."""
SHARED = FILES | {
    "acl.default.*", "acl.limit.bytes", "acl.limit.entries", "allowSaslFailedClients",
    "clickhouse.extensions", "enforce.auth.trial", "DigestAuthenticationProvider.digestAlg",
    "DigestAuthenticationProvider.enabled", "DigestAuthenticationProvider.superDigest",
    "emulate353TTLNodes", "enforce.auth.enabled", "enforce.auth.schemes",
    "enforceQuota", "ensembleAuthName", "extendedTypesEnabled", "history.omit", "jute.maxbuffer",
    "kerberos.removeHostFromPrincipal", "kerberos.removeRealmFromPrincipal", "leader.preferred",
    "letAnySaslUserDoX", "multiRead.maxOps", "multiRead.maxResponseBytes", "reconfigEnabled",
    "region.*", "role.admin", "role.backup", "role.monitor", "roles.required",
    "SASLAuthenticationProvider.superPassword", "security.auth_to_local",
    "sessionRequireClientSASLAuth", "skipACL", "ssl.x509.clientCertId*", "superUser",
    "superUser.*", "tenant.*", "tickTime", "X509AuthenticationProvider.superUser",
}  # fmt: skip
"""The keys that must be equal on all members, because a result would otherwise depend on the
client's member or on the leader. Limits of a machine's own resources may differ."""

_SECTIONS: tuple[tuple[Any, str], ...] = (
    (BasicSettings, "Ports, directories, transaction log and snapshots"),
    (BehaviorSettings, "Behavior"),
    (LimitSettings, "Limits and throttles"),
    (AdminSettings, "Four-letter commands, admin server, metrics, audit"),
    (SecuritySettings, "TLS and client authentication"),
    (QuorumSettings, "Ensemble"),
    (OwnSettings, "Keys specific to zkd"),
    (BackupSettings, "Backups"),
    (TenantSettings, "Tenants"),
    (TraceSettings, "Traces"),
)


def _rows(
    settings: Any, section: str, prefix: str = "", path: str = "", needs: str = ""
) -> Iterator[Key]:
    for field in dataclasses.fields(settings):
        row = field.metadata
        if "group" in row:
            inner = f"{path}{field.name}."
            yield from _rows(row["group"], row["section"], row["prefix"], inner, row["needs"])
            continue
        key: Key = row["key"]
        yield dataclasses.replace(
            key,
            name=prefix + key.name,
            attribute=path + field.name,
            section=section,
            needs=key.needs or needs,
        )


TABLE: tuple[Key, ...] = (
    tuple(key for settings, section in _SECTIONS for key in _rows(settings, section)) + INTERNALS
)

_EXACT: dict[str, Key] = {}
for _key in TABLE:
    for _name in () if _key.is_pattern else (_key.name, *_key.aliases):
        assert _name not in _EXACT, _name
        _EXACT[_name] = _key
_PATTERNS = sorted(
    (key for key in TABLE if key.is_pattern), key=lambda key: len(key.name), reverse=True
)


def find(name: str) -> Key | None:
    """The row for a name as written, or None if it is unknown."""
    for candidate in (name, name.removeprefix(PREFIX)):
        exact = _EXACT.get(candidate)
        if exact is not None:
            return exact
        for key in _PATTERNS:
            if candidate.startswith(key.name[:-1]) and len(candidate) >= len(key.name):
                return key
    return None


def takes_protection_away(key: Key, text: str) -> bool:
    """Whether this value of the key lets somebody do what he may not do without the line."""
    if key.name not in _PROTECTIONS:
        return False
    values = _PROTECTIONS[key.name]
    with suppress(ValueError):  # Java reads any unknown word as false
        text = str(key.kind.read(text).value)
    return values is None or text.lower() in values


def nearest(name: str) -> str | None:
    """The known name that is most like an unknown one, if any is like it."""
    bare = name.removeprefix(PREFIX)
    numbered = _NUMBERED_LINE.fullmatch(bare)
    if numbered:
        return f"{numbered[1].lower()}.{int(numbered[2])}"
    lowered = {known.lower(): known for known in _EXACT}
    if bare.lower() in lowered:
        return lowered[bare.lower()]
    for key in _PATTERNS:
        start = key.name[:-1]
        if bare.lower().startswith(start.lower()) and len(bare) > len(start):
            rest = bare[len(start) :]
            return start + (rest.lower() if bare.isupper() else rest)
    import difflib  # only who misspells pays for it

    found = difflib.get_close_matches(bare.lower(), list(lowered), n=1, cutoff=0.7)
    return lowered[found[0]] if found else None


PENDING: tuple[str, ...] = ("IPAuthenticationProvider.*",)
"""Keys that are validated but have no effect. A test compares them with what the server reads."""


def is_pending(key: Key) -> bool:
    """Whether nothing acts on a key yet, apart from checking it."""
    return any(fnmatchcase(key.name, pattern) for pattern in PENDING)
