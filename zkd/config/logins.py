"""Who must prove an identity to this server, by its configuration alone. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from zkd.config.model import Config

STRONG_SCHEMES: Final = frozenset({"sasl", "x509"})
"""A client cannot choose its identity. (Any `user:password` is a valid digest.)"""

UNPROVED: Final = frozenset({"ip", "digest"})
"""What every caller can say: that it has an address, and any `user:password`."""


def needs_login(config: Config) -> bool:
    """Whether a client must log in by a strong scheme after it has connected."""
    if config.session_require_client_sasl_auth:
        return True
    schemes = set(config.enforce_auth_schemes)
    return config.enforce_auth_enabled and bool(schemes) and schemes <= STRONG_SCHEMES


def clients_are_known(config: Config) -> bool:
    """Whether every client proves its identity: by a login, or by a certificate on the only port.

    Then `world:anyone` in an ACL means clients that have done so.
    """
    certificate = config.listen_port < 0 and config.client_tls.client_auth == "need"
    return needs_login(config) or certificate


def callers_show_certificates(config: Config) -> bool:
    """Whether the admin server takes only requests with a certificate of a known authority."""
    return config.admin_force_https and config.admin_need_client_auth


def weak_schemes(config: Config) -> frozenset[str]:
    """`admin.weak.schemes`, or its default.

    Where clients need no login, `world:anyone` means everybody, and so it does for callers of the
    admin server. Where they must log in, a header that everybody can write is no login.
    """
    if config.admin_weak_schemes is not None:
        return frozenset(config.admin_weak_schemes)
    by_plugin = config.enforce_auth_enabled and UNPROVED.isdisjoint(config.enforce_auth_schemes)
    if (clients_are_known(config) or by_plugin) and not callers_show_certificates(config):
        return UNPROVED
    return frozenset()
