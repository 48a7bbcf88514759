"""The identities and ACLs of the sasl scheme (server/auth/SASLAuthenticationProvider.java)."""

from __future__ import annotations

from collections.abc import Sequence

from zkd.plugins.api import SUPER, AuthExchange, AuthFailed, AuthProvider, Config, Identity, Origin
from zkd.plugins.sasl import SUPER_USER, SaslServer, is_principal


class SaslProvider(AuthProvider):
    """The ID `super` matches every ACL entry of this scheme."""

    scheme = "sasl"
    is_authenticated = True

    def __init__(self, config: Config) -> None:
        self._sasl = SaslServer(config)
        self._any_user = config.get("letAnySaslUserDoX") or None
        names = [key for key in config if key == "superUser" or key.startswith("superUser.")]
        self._super_users = frozenset(config[name] for name in names) - {""}

    def authenticate(self, data: bytes, origin: Origin) -> Sequence[Identity]:
        raise AuthFailed("the sasl scheme uses SASL packets, not auth packets")

    def begin_exchange(self, origin: Origin) -> AuthExchange | None:
        return self._sasl.begin(self._identities)

    def _identities(self, name: str) -> Sequence[Identity]:
        own = (self.scheme, name)
        return (own, SUPER) if name in self._super_users else (own,)

    def is_valid(self, acl_id: str) -> bool:
        return is_principal(acl_id)

    def matches(self, identity_id: str, acl_id: str) -> bool:
        return identity_id in (SUPER_USER, acl_id) or acl_id == self._any_user

    def acl_ids(self, identity_id: str) -> Sequence[str] | None:
        if identity_id == SUPER_USER:
            return None
        return (identity_id,) if self._any_user is None else (identity_id, self._any_user)
