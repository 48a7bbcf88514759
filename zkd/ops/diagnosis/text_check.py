"""Checks the text of a configuration on any host, for `zkd config check --text-only`.

A start finds some errors of the text only when it opens a store, a port or a plugin. This module
finds them without opening anything.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from importlib.metadata import entry_points
from pathlib import Path

from zkd.base.addresses import WILDCARDS
from zkd.base.errors import OperatorError
from zkd.config import Config, Examination, Finding, Level, examine
from zkd.config.derived import serves_tls
from zkd.config.tls.contexts import Stores
from zkd.plugins import loader
from zkd.plugins.api import ENTRY_POINT_GROUP


def examine_text(file: Path, overrides: Mapping[str, str], *, strict: bool) -> Examination:
    """Examine a file without the server's files, addresses and third-party plugins."""
    examined = examine(file, overrides, strict=strict, text_only=True)
    if (config := examined.config) is None:
        return examined
    placed = (
        replace(finding, where=examined.where.get(finding.key, finding.key))
        for finding in (*_tls(config), *_logins(config), *_ports(config))
    )
    return replace(examined, findings=(*examined.findings, *placed))


def _error(key: str, what: str, mend: str, code: str) -> Finding:
    return Finding(Level.ERROR, key, what, mend=mend, code=code)


def _tls(config: Config) -> Iterator[Finding]:
    between_members = config.distributed and (config.ssl_quorum or config.port_unification)
    for is_used, stores in (
        (serves_tls(config), Stores(config.client_tls, "ssl.")),
        (between_members, Stores(config.quorum_tls, "ssl.quorum.")),
    ):
        try:
            if is_used:
                stores.check_keys()
        except OperatorError as error:
            yield _error(error.where, error.what, error.mend, error.code)


def _logins(config: Config) -> Iterator[Finding]:
    """Yield an error for each required login that the text disables or leaves without users."""
    required = loader.required_auth(config.raw)
    asks_certificates = serves_tls(config) and config.client_tls.client_auth != "none"
    if asks_certificates and config.ssl_auth_provider == "x509":
        required.setdefault("auth.x509", "ssl.authProvider")
    shipped = [
        one for one in entry_points(group=ENTRY_POINT_GROUP) if loader.source_of(one).shipped
    ]
    for plugin in loader.installed(config.raw, shipped):
        if not plugin.enabled and (key := required.get(name := plugin.source.plugin)):
            what = f"{key} requires the plugin {name}, which is disabled"
            yield _error(key, what, "remove it from plugins.disabled", "plugin_disabled")
    for key, is_on in (
        ("sessionRequireClientSASLAuth", config.session_require_client_sasl_auth),
        ("quorum.auth.enableSasl", config.distributed and config.quorum_auth_enable_sasl),
    ):
        if is_on and "auth.sasl" not in required:
            mend = "set sasl.users, sasl.keytab or java.security.auth.login.config"
            yield _error(key, f"{key}=true requires a source of users", mend, "no_credentials")


def _ports(config: Config) -> Iterator[Finding]:
    """Yield an error for a client port that is taken, whichever member uses the file."""
    for key, host, port in (
        ("clientPort", config.listen_address, config.listen_port),
        ("secureClientPort", config.secure_listen_address, config.secure_listen_port),
    ):
        is_taken = (
            any(
                port in (own.quorum_port, own.election_port) and host in ("", own.host, *WILDCARDS)
                for own in line.addresses
            )
            for line in config.servers.values()
        )
        if config.distributed and all(is_taken):
            what = f"{key} {port} is also the quorum port or the election port"
            yield _error(key, what, "choose different ports", "port_in_use")
