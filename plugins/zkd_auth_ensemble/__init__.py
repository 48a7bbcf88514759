"""The ensemble scheme, which keeps a client from connecting to the wrong ensemble.

The scheme grants no identity and is not valid in ACLs. If a client sends a name that is not in
`ensembleAuthName`, the server disconnects it without a reply, so that the client tries its next
server; an error would stop the client. The scheme is enabled if that key is set or if
`authProvider.X` selects it.
(server/auth/EnsembleAuthenticationProvider.java)
"""

from __future__ import annotations

from collections.abc import Sequence

from zkd.plugins.api import AuthProvider, Config, Disconnect, Identity, Origin, hookimpl
from zkd.plugins.support import is_required


class EnsembleProvider(AuthProvider):
    scheme = "ensemble"
    is_authenticated = False

    def __init__(self, names: frozenset[str]) -> None:
        """Accept the ensemble names in `names`, or any name if there are none."""
        self._names = names

    def authenticate(self, data: bytes, origin: Origin) -> Sequence[Identity]:
        if data and self._names and data.decode("utf-8", "replace") not in self._names:
            raise Disconnect("the client expects another ensemble")
        return ()

    def is_valid(self, acl_id: str) -> bool:
        return False

    def matches(self, identity_id: str, acl_id: str) -> bool:
        return False

    def acl_ids(self, identity_id: str) -> Sequence[str]:
        return ()


@hookimpl
def zkd_auth_providers(config: Config) -> list[AuthProvider]:
    if not is_required(config, "auth.ensemble"):
        return []
    names = config.get("ensembleAuthName", "")
    return [EnsembleProvider(frozenset(name.strip() for name in names.split(",")) - {""})]
