"""The sasl scheme: authentication with DIGEST-MD5 or Kerberos (GSSAPI), as in Apache ZooKeeper.

The scheme, and with it `sasl:` in ACLs, is enabled if credentials are configured (`sasl.users`,
`sasl.keytab` or a JAAS file) or if `authProvider.X` selects it. Its dependencies are imported only
then.
(org.apache.zookeeper.server.auth.SASLAuthenticationProvider)
"""

from __future__ import annotations

from zkd.plugins.api import AuthProvider, Config, hookimpl
from zkd.plugins.support import is_required


@hookimpl
def zkd_auth_providers(config: Config) -> list[AuthProvider]:
    if not is_required(config, "auth.sasl"):
        return []
    from zkd_auth_sasl.provider import SaslProvider

    return [SaslProvider(config)]
