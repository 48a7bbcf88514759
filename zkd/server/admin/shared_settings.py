"""The fingerprints of this member's shared settings, including files and login plugins."""

from __future__ import annotations

from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING

from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.config.derived import serves_tls
from zkd.config.fingerprints import Fingerprints, fingerprint, of_config
from zkd.config.keys import SHARED
from zkd.config.logins import jaas_sections
from zkd.plugins.states import rows_in
from zkd.telemetry.status.problems import Symptoms

if TYPE_CHECKING:
    from zkd.base.sasl.logins import SaslLogins


class SharedSettings:
    """Reads what `zkd/ops/ensemble/differences.py` compares. It blocks, for the files."""

    def __init__(self, config: Config) -> None:
        self._config = config

    @cached_property
    def _logins(self) -> dict[str, SaslLogins]:
        config = self._config
        if not (config.sasl_users or config.login_config):
            return {}
        from zkd.base.sasl.logins import SaslLogins  # only servers with users load PyYAML

        sections = jaas_sections(config).items()
        return {group: SaslLogins(config.raw, group, section) for group, section in sections}

    def read(self, seen: Symptoms) -> Fingerprints:
        """Return the fingerprints of the settings in force. `seen` has the plugins' states."""
        config = self._config
        if not config.distributed:
            return {}
        found = of_config(config)
        found["acl.trial"] = {"acl.trial": config.acls_on_trial}
        if serves_tls(config) or config.ssl_quorum:
            found |= _trusted_cas(config)
        with suppress(OperatorError):  # the process that needs the file reports it
            users = {group: logins.get().users for group, logins in self._logins.items()}
            name = "sasl.users" if config.sasl_users else "the users in the JAAS file"
            stated = {name: fingerprint(users, is_secret=True)} if any(users.values()) else {}
            found["sasl.users"] = stated
        with suppress(OSError):
            key = config.session_key.read_bytes().strip() if "session.key" in config.raw else None
            found["session.key"] = {"session.key": fingerprint(key, is_secret=bool(key))}
        if not seen.silent and (plugins := rows_in(seen.metrics)):
            used = (row for row in plugins if row.kind == "auth" and row.state == "used")
            found["plugins"] = {f"the plugin {row.plugin}": "used" for row in used}
        return found


def _trusted_cas(config: Config) -> dict[str, dict[str, str]]:
    """Return a fingerprint of the CAs in each shared trust store. Other certificates do not count,
    because a store that lists the other members may leave out this member."""
    from zkd.config.tls import contexts, coverage, examine  # only TLS needs cryptography

    found = {}
    for one in contexts.sets_of(config):
        key = f"{one.prefix}trustStore.location"
        with suppress(OperatorError, ValueError):  # the process that needs the file reports it
            cas = set(filter(coverage.is_ca, examine.anchors(one.settings, one.prefix)))
            if key in SHARED and cas:
                found[key] = {key: fingerprint([ca.signature for ca in cas])}
    return found
