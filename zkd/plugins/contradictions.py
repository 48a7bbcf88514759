"""Finds login settings that are valid one by one, but that defeat each other. Pure.

The result depends on the schemes of the loaded plugins. `zkd config check` therefore reports it
after loading them, and so does the peer at its start. No finding quotes an identity, because an
identity can contain a password or its hash.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from zkd.config import default_acls, tenants
from zkd.config.derived import serves_tls
from zkd.config.findings import Finding, Level
from zkd.config.logins import client_port_accepts, login_key, login_required
from zkd.config.model import Config
from zkd.config.roles import REQUIRE_ROLES, RoleMember
from zkd.plugins.api import AuthProvider
from zkd.plugins.loader import Loaded, overrides, required_auth
from zkd.plugins.logins import SASL, super_identities
from zkd.tree import acl as acls

_ONLY_SASL = "sessionRequireClientSASLAuth"
_ENFORCED = "enforce.auth.schemes"
_OWN_SUPERUSERS = {
    SASL: "name the user without sasl:",
    "digest": "set DigestAuthenticationProvider.superDigest",
    "x509": "set X509AuthenticationProvider.superUser",
    "ip": "name a user; an address cannot be a superuser",
}


def contradictions(config: Config, providers: Iterable[Loaded[AuthProvider]]) -> list[Finding]:
    """Return the findings. `providers` includes at least all third-party providers."""
    foreign = [one.item for one in providers if not one.source.shipped]
    logins = [one.scheme for one in foreign if overrides(one, "authenticate")]
    return [
        *_shut_out(config, logins),
        *_unreachable(config, {one.scheme for one in foreign}),
        *_idle_roles(config),
        *_idle_superusers(config),
    ]


def _warning(key: str, what: str, mend: str, code: str = "conflicting_keys") -> Finding:
    return Finding(Level.WARNING, key, what, mend=mend, code=code)


def _shut_out(config: Config, logins: list[str]) -> Iterator[Finding]:
    """Report the schemes that are configured or listed, and whose clients are not served."""
    listed, weak = config.enforce_auth_schemes, config.admin_weak_schemes
    # A scheme that admin.weak.schemes admits may be meant for the admin port alone.
    meant = [*listed, *(one for one in logins if weak is None or one in weak)]
    refused = [one for one in dict.fromkeys(meant) if not client_port_accepts(config, {one})]
    names, key = ", ".join(refused), login_key(config)
    if refused and key == _ONLY_SASL:
        schemes = ",".join(dict.fromkeys((SASL, *meant)))
        overridden = f" overrides {_ENFORCED}, and" if listed else ""
        what = f"{key}=true{overridden} disconnects clients that log in only with {names}"
        mend = f"replace the line with enforce.auth.enabled=true and {_ENFORCED}={schemes}"
        yield _warning(key, what, mend)
    elif key == _ENFORCED and (unlisted := [one for one in refused if one not in listed]):
        what = f"{key} lacks {', '.join(unlisted)}, so clients with no other login are disconnected"
        yield _warning(key, what, f"set {key}={','.join((*listed, *unlisted))}")
    elif listed and key not in (_ONLY_SASL, _ENFORCED):
        what = f"{_ENFORCED} has no effect without enforce.auth.enabled=true"
        yield _warning(_ENFORCED, what, "set that key, or remove the line", "ignored_key")
    if logins and config.listen_port < 0 and config.client_tls.client_auth == "need":
        what = (
            f"clients that log in with {', '.join(logins)} also need a certificate; auth: in an "
            "ACL stores its subject, and so admits everyone who shares the certificate"
        )
        mend = f"give each user a certificate, or set ssl.clientAuth=want and {_ENFORCED}"
        yield Finding(Level.NOTE, "ssl.clientAuth", what, mend=mend, code="doubtful_value")


def _unreachable(config: Config, provided: set[str]) -> Iterator[Finding]:
    """Report each entry that names a scheme with which nobody can log in."""
    at_client_port = serves_tls(config) and config.client_tls.client_auth != "none"
    has_https = config.admin_force_https or config.admin_port_unification
    at_admin_port = has_https and config.admin_need_client_auth
    usable = provided | {"world", "auth", "ip"}
    usable |= {SASL} if "auth.sasl" in required_auth(config.raw) else set()
    usable |= {"digest"} if config.digest_provider_enabled else set()
    mends = {
        SASL: "set sasl.users or sasl.keytab",
        "digest": "remove DigestAuthenticationProvider.enabled=false",
        "x509": "set secureClientPort and ssl.clientAuth, or admin.forceHttps and "
        "admin.needClientAuth",
    }
    for key, schemes in _named_schemes(config):
        # A role is asked for only on the admin port, and a tenant only on the client port.
        has_certificate = (at_client_port and not key.startswith("role.")) or (
            at_admin_port and not key.startswith("tenant.")
        )
        for number, scheme in enumerate(schemes, 1):
            if scheme not in usable and not (scheme == "x509" and has_certificate):
                entry = f"the scheme of entry {number}" if len(schemes) > 1 else "its scheme"
                mend = mends.get(scheme, "correct the scheme, or install and configure its plugin")
                if scheme == "x509" and key.startswith("role."):
                    mend = "set admin.forceHttps=true and admin.needClientAuth=true"
                yield _warning(
                    key, f"{key}: nobody can log in with {entry}", mend, "unusable_scheme"
                )


def _roles(config: Config) -> Mapping[str, tuple[RoleMember, ...]]:
    return {
        "role.monitor": config.role_monitor,
        "role.backup": config.role_backup,
        "role.admin": config.role_admin,
    }


def _named_schemes(config: Config) -> Iterator[tuple[str, list[str]]]:
    """Yield each key that names identities, with their schemes."""
    for key, members in _roles(config).items():
        yield key, [one.scheme for one in members]
    for default in default_acls.read(config.default_acl_settings)[0]:
        key = f"{default_acls.PREFIX}{default.name}.acl"
        yield key, [scheme or "" for _, scheme, _ in acls.parse(default.acl)]
    for tenant in tenants.read(config.tenant_settings)[0]:
        yield tenant.key("identities"), [scheme for scheme, _ in tenant.identities]
    of_plugins = super_identities(config.raw)
    for key in config.raw:
        if key.partition(".")[0] == "superUser" and config.raw[key]:
            yield key, [of_plugins[key][0] if key in of_plugins else SASL]
    if config.x509_super_user:
        yield "X509AuthenticationProvider.superUser", ["x509"]


def _idle_roles(config: Config) -> Iterator[Finding]:
    """Report a restriction that keeps nobody out. `roles.required=false` accepts that."""
    key = "roles.required"
    if config.roles_required or key in config.raw:
        return
    is_restricted = config.admin_reading_auth or (
        login_required(config) and any(_roles(config).values())
    )
    if is_restricted and config.admin_enable_server:
        what = (
            f"{key} is not set, so every account that may read / can list sessions, read settings "
            "and reset statistics without a role"
        )
        yield _warning(key, what, f"{REQUIRE_ROLES}; or {key}=false", "missing_key")
    elif config.four_letter_operators:
        what = f"4lw.operators has no effect without {key}=true"
        yield _warning("4lw.operators", what, "set that key, or remove the line", "ignored_key")


def _idle_superusers(config: Config) -> Iterator[Finding]:
    """Report `superUser=SCHEME:ID` for a built-in scheme, which has a key of its own."""
    for key, (scheme, _) in super_identities(config.raw).items():
        if mend := _OWN_SUPERUSERS.get(scheme):
            yield _warning(key, f"{key}: the scheme {scheme} has no effect in this key", mend)
