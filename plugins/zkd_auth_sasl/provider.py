"""The provider of the sasl scheme, built from the configuration.

A client's first token determines the mechanism: DIGEST-MD5 starts with an empty token. The
credentials come from zkd's users file, a keytab or a JAAS file (zkd/base/sasl/logins.py).
(server/auth/SASLAuthenticationProvider.java, SaslServerCallbackHandler.java, and processSasl in
server/ZooKeeperServer.java)
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.sasl import gss, principals
from zkd.base.sasl.digest import CLIENTS, DigestServer, Keys, keys
from zkd.base.sasl.logins import KnownLogins, Logins
from zkd.base.sasl.mechanism import SaslFailed, ServerSide
from zkd.base.sasl.principals import Naming
from zkd.plugins.api import (
    SUPER,
    AuthExchange,
    AuthFailed,
    AuthProvider,
    Config,
    Identity,
    Origin,
    flag,
)

SUPER_USER: Final = "super"
"""The DIGEST-MD5 user whose password can be set in the configuration. This ID matches every ACL
entry of this scheme.
"""


class SaslExchange(AuthExchange):
    """The SASL authentication of one client."""

    def __init__(self, provider: SaslProvider) -> None:
        self._provider = provider
        self._mechanism: ServerSide | None = None

    def step(self, token: bytes) -> bytes | None:
        try:
            if self._mechanism is None:
                self._mechanism = self._provider.mechanism(token)
            answer = self._mechanism.step(token)
            if self._mechanism.done:
                self.identities = self._provider.identities(self._mechanism.who)
        except (SaslFailed, ValueError) as error:
            raise AuthFailed(str(error)) from None
        return answer


class SaslProvider(AuthProvider):
    scheme = "sasl"
    is_authenticated = True

    def __init__(self, config: Config, logins: Logins, naming: Naming) -> None:
        self._logins = logins
        self._naming = naming
        self._any_user = config.get("letAnySaslUserDoX") or None
        names = [key for key in config if key == "superUser" or key.startswith("superUser.")]
        self._super_users = frozenset(config[name] for name in names) - {""}
        password = config.get("SASLAuthenticationProvider.superPassword", "")
        self._super_keys = keys(SUPER_USER, CLIENTS.realm, password) if password else None
        self._fips = flag(config, "fips-mode", False)

    def authenticate(self, data: bytes, origin: Origin) -> Sequence[Identity]:
        raise AuthFailed("the sasl scheme uses SASL packets, not auth packets")

    def begin_exchange(self, origin: Origin) -> AuthExchange | None:
        return SaslExchange(self) if self.known() else None

    def known(self) -> bool:
        """Return whether any client can currently authenticate."""
        return bool(self._logins.get()) or self._super_keys is not None

    def mechanism(self, token: bytes) -> ServerSide:
        """Return the mechanism that the client's first token selects. Raises SaslFailed."""
        known = self._logins.get()
        if not token and self._fips:
            raise SaslFailed("fips-mode=true forbids DIGEST-MD5")
        if not token:
            return DigestServer(CLIENTS, lambda user: self._keys(known, user))
        if known.kerberos is None:
            raise SaslFailed("Kerberos is not configured on this server")
        try:
            return gss.GssServer(known.kerberos)
        except OperatorError as error:
            raise SaslFailed(str(error)) from None

    def _keys(self, known: KnownLogins, user: str) -> Keys | None:
        if user == SUPER_USER and self._super_keys is not None:
            return self._super_keys
        return known.users.get(user)

    def identities(self, who: str) -> Sequence[Identity]:
        """Return the identities of a client authenticated as `who`. Raises ValueError if
        unnamed.
        """
        own_id = self._naming.identity(who)
        own = (self.scheme, own_id)
        return (own, SUPER) if own_id in self._super_users else (own,)

    def is_valid(self, acl_id: str) -> bool:
        try:
            principals.parse(acl_id)
        except ValueError:
            return False
        return True

    def matches(self, identity_id: str, acl_id: str) -> bool:
        return identity_id in (SUPER_USER, acl_id) or acl_id == self._any_user

    def acl_ids(self, identity_id: str) -> Sequence[str] | None:
        if identity_id == SUPER_USER:
            return None
        return (identity_id,) if self._any_user is None else (identity_id, self._any_user)


def naming(config: Config, realm: str) -> Naming:
    """Return the rules that map principals to client names. Raises OperatorError."""
    key = "security.auth_to_local"
    try:
        rules = principals.parse_rules(config.get(key) or "DEFAULT")
    except ValueError as error:
        raise OperatorError(str(error), key, "the format is RULE:[1:$1](match)s/from/to/") from None
    return Naming(
        rules,
        realm,
        flag(config, "kerberos.removeHostFromPrincipal", False),
        flag(config, "kerberos.removeRealmFromPrincipal", False),
    )


def provider(config: Config) -> SaslProvider:
    """Create the provider. Raises OperatorError if its files cannot be read."""
    logins = Logins(config, "clients", config.get("sasl.serverconfig") or "Server")
    kerberos = logins.get().kerberos
    if kerberos is not None:
        gss.credentials(kerberos, accept=True)  # what is wrong with it is raised now
    realm = gss.default_realm() if kerberos is not None else ""
    return SaslProvider(config, logins, naming(config, realm))
