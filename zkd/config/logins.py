"""Determines from the configuration who must authenticate to this server. Pure."""

from __future__ import annotations

from collections.abc import Sequence, Set
from typing import TYPE_CHECKING, Final

from zkd.base.errors import OperatorError

if TYPE_CHECKING:
    from zkd.config.model import Config

STRONG_SCHEMES: Final = frozenset({"sasl", "x509"})
"""A client cannot choose its identity. (Any `user:password` is a valid digest.)"""

UNPROVED: Final = frozenset({"ip", "digest"})
"""What every caller can say: that it has an address, and any `user:password`."""


def required_schemes(config: Config) -> frozenset[str]:
    """The schemes in one of which each client must log in; empty if a login is optional."""
    if config.session_require_client_sasl_auth:
        return frozenset({"sasl"})
    return frozenset(config.enforce_auth_schemes if config.enforce_auth_enabled else ())


def jaas_sections(config: Config) -> dict[str, str]:
    """For each group of a users file, the section of the JAAS file that has the same users."""
    servers = config.quorum_auth_server_sasl_login_context
    return {"clients": config.sasl_server_config, "servers": servers}


def check_schemes(config: Config, available: Sequence[str]) -> None:
    """Raise OperatorError if a scheme that is required or on trial is not among `available`."""
    for key, wanted in (
        (login_key(config), required_schemes(config)),
        ("enforce.auth.trial", frozenset(config.enforce_auth_trial)),
    ):
        if missing := wanted.difference(available):
            raise OperatorError(
                f"clients cannot authenticate with the scheme {min(missing)}, which this server "
                "does not provide",
                key,
                f"the available schemes are {', '.join(available)}; sasl requires sasl.users "
                "or another source of users",
            )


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


def strangers_are_refused(config: Config) -> bool:
    """Whether every client proves its identity: by SASL, a certificate or a plugin's scheme."""
    schemes = config.enforce_auth_schemes if config.enforce_auth_enabled else ()
    return clients_are_known(config) or (bool(schemes) and UNPROVED.isdisjoint(schemes))


def callers_show_certificates(config: Config) -> bool:
    """Whether the admin server takes only requests with a certificate of a known CA."""
    return config.admin_force_https and config.admin_need_client_auth


def client_schemes(config: Config) -> frozenset[str]:
    """The schemes of which every client needs one; empty if clients need no login."""
    if config.session_require_client_sasl_auth:
        return frozenset({"sasl"})
    enforced = frozenset(config.enforce_auth_schemes if config.enforce_auth_enabled else ())
    if clients_are_known(config) and (not enforced or enforced & UNPROVED):
        return enforced - UNPROVED | {config.ssl_auth_provider}
    return enforced


def login_key(config: Config) -> str:
    """The key that determines `client_schemes`."""
    if config.session_require_client_sasl_auth:
        return "sessionRequireClientSASLAuth"
    return "enforce.auth.schemes" if config.enforce_auth_enabled else "ssl.clientAuth"


def login_required(config: Config) -> bool:
    """Whether the admin port shows no names and values without a login."""
    return config.admin_reading_auth or bool(client_schemes(config))


def tenants_are_public(config: Config) -> bool:
    """Whether the API shows the tenants to every caller, so that metrics need not hide them."""
    return not (config.roles_required or login_required(config))


def client_port_accepts(config: Config, schemes: Set[str]) -> bool:
    """Whether a client with identities of these schemes would be served."""
    wanted = client_schemes(config)
    return not wanted or not wanted.isdisjoint(schemes)


def proves(config: Config, schemes: Set[str]) -> bool:
    """Whether `world:anyone` counts for a caller of the admin port with these schemes.

    It does for a login that the client port accepts. With `admin.reading.auth`, a header that
    everybody can write is no login. `admin.weak.schemes` replaces both rules.
    """
    if config.admin_weak_schemes is not None:
        return not schemes <= set(config.admin_weak_schemes)
    shown = set(schemes) - UNPROVED if config.admin_reading_auth else set(schemes)
    if callers_show_certificates(config):
        shown.add(config.ssl_auth_provider)
    return "super" in shown or (bool(shown) and client_port_accepts(config, shown))


def weak_schemes(config: Config) -> frozenset[str]:
    """The schemes of UNPROVED for which `world:anyone` does not count at the admin port."""
    return frozenset(scheme for scheme in UNPROVED if not proves(config, {scheme}))
