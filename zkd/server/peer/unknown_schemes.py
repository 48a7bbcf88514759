"""The peer's auth providers, with a warning about ACLs of a scheme that this server lacks."""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING, Final

from zkd.plugins.auth import BUILT_IN, AuthRegistry

if TYPE_CHECKING:
    from zkd.plugins.api import Config
    from zkd.plugins.loader import PluginSet
    from zkd.telemetry.logs import Log

AGAIN_S: Final = 60.0
SCHEMES_MAX: Final = 16
SCHEME_CHARS_MAX: Final = 64
"""Clients choose the schemes, so at most SCHEMES_MAX of them are logged within AGAIN_S."""
MEND: Final = "if other members have a plugin for this scheme, install and configure it here too"


class WarningRegistry(AuthRegistry):
    """The leader checks the ACLs of all members' clients, which see only INVALIDACL."""

    def __init__(self, plugins: PluginSet, config: Config, log: Log) -> None:
        super().__init__(plugins, config)
        self._log = log
        self._warned: set[str] = set()
        self._forget_at = -math.inf

    def is_valid(self, scheme: str, acl_id: str) -> bool:
        self._warn_if_unknown(scheme)
        return super().is_valid(scheme, acl_id)

    def is_authenticated(self, scheme: str) -> bool:
        """`auth:` asks this about each identity of a client, which its own member has accepted."""
        self._warn_if_unknown(scheme)
        return super().is_authenticated(scheme)

    def _warn_if_unknown(self, scheme: str) -> None:
        if self.knows(scheme) or scheme in BUILT_IN:
            return
        if (now := time.monotonic()) >= self._forget_at:
            self._warned, self._forget_at = set(), now + AGAIN_S
        scheme = scheme[:SCHEME_CHARS_MAX]
        if scheme not in self._warned and len(self._warned) < SCHEMES_MAX:
            self._warned.add(scheme)
            self._log.warning("auth.unknown_scheme", scheme=scheme, mend=MEND)
