"""The plugin `auth.ldap`: logins with the accounts and groups of an LDAP directory."""

from __future__ import annotations

from zkd.plugins.api import AuthProvider, Config, hookimpl
from zkd_auth_ldap.options import SETTINGS
from zkd_auth_ldap.provider import LdapProvider

zkd_hookspec_version = 1
zkd_settings = SETTINGS


@hookimpl
def zkd_auth_providers(config: Config) -> list[AuthProvider]:
    return [LdapProvider(config)]
