"""The scheme `oidc`: logins with the signed tokens of an OpenID Connect provider."""

from __future__ import annotations

from zkd.plugins.api import AuthProvider, Config, hookimpl
from zkd_auth_oidc.options import SETTINGS, read_options
from zkd_auth_oidc.provider import OidcProvider

zkd_hookspec_version = 1
zkd_settings = SETTINGS


@hookimpl
def zkd_auth_providers(config: Config) -> list[AuthProvider]:
    return [OidcProvider(read_options(config))]
