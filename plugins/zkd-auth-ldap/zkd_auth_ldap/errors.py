"""The failures of one LDAP server. After each of them, the next server is asked."""

from __future__ import annotations

from zkd.plugins.api import Unavailable


class ServerDown(Unavailable):
    """Raised if a server cannot be used for any login."""


class WrongSettings(Unavailable):
    """Raised if a server answers, and the answer shows that a setting does not fit."""


class ServiceRejected(WrongSettings, ServerDown):
    """Raised if a server rejects the service account."""
