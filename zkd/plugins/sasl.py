"""Public: the server's side of DIGEST-MD5 and Kerberos (GSSAPI), for a scheme that uses SASL.

A client's first token determines the mechanism: DIGEST-MD5 starts with an empty token. The
credentials come from zkd's users file, a keytab or a JAAS file (zkd/base/sasl/logins.py).
(server/auth/SaslServerCallbackHandler.java, and processSasl in server/ZooKeeperServer.java)
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from zkd.base.blocking import about_to_block
from zkd.base.errors import OperatorError
from zkd.base.sasl import gss, principals
from zkd.base.sasl.digest import CLIENTS, DigestServer, Keys, fingerprint, keys
from zkd.base.sasl.logins import KnownLogins, SaslLogins
from zkd.base.sasl.mechanism import SaslFailed, ServerSide
from zkd.plugins.api import AuthExchange, AuthFailed, Config, Identity, flag

__all__ = ["SUPER_USER", "SaslServer", "is_principal"]

SUPER_USER: Final = "super"
"""The DIGEST-MD5 user whose password is `SASLAuthenticationProvider.superPassword`."""


def is_principal(text: str) -> bool:
    """Return whether a text has the form of a Kerberos principal, which a plain name also has."""
    try:
        principals.parse(text)
    except ValueError:
        return False
    return True


class SaslServer:
    """The configured credentials. Raises OperatorError if their files or rules cannot be read."""

    def __init__(self, config: Config) -> None:
        self._logins = SaslLogins(config, "clients", config.get("sasl.serverconfig") or "Server")
        kerberos = self._logins.get().kerberos
        if kerberos is not None:
            gss.credentials(kerberos, accept=True)  # an unusable keytab is reported now
        self._naming = _naming(config, gss.default_realm() if kerberos is not None else "")
        password = config.get("SASLAuthenticationProvider.superPassword", "")
        self._super_keys = keys(SUPER_USER, CLIENTS.realm, password) if password else None
        self._fips = flag(config, "fips-mode", False)

    def begin(self, identities_of: Callable[[str], Sequence[Identity]]) -> AuthExchange | None:
        """Return the exchange for one client, or None if no credentials are configured.

        `identities_of` receives the client's name after `security.auth_to_local` was applied.
        """
        known = self._logins.get()
        if not known and self._super_keys is None:
            return None
        return _Exchange(
            partial(self._mechanism, known), lambda who: identities_of(self._naming.identity(who))
        )

    def id_of(self, user: str) -> str:
        """Return the ID in ACLs of a client that logs in as `user`."""
        return self._naming.identity(user) if is_principal(user) else user

    def _mechanism(self, known: KnownLogins, token: bytes) -> ServerSide:
        """Return the mechanism that the client's first token selects. Raises SaslFailed."""
        if not token and self._fips:
            raise SaslFailed("fips-mode=true forbids DIGEST-MD5")
        if not token:
            return DigestServer(CLIENTS, lambda user: self._keys(known, user))
        if known.kerberos is None:
            raise SaslFailed("Kerberos is not configured on this server")
        about_to_block()  # for the keytab
        try:
            return gss.GssServer(known.kerberos)
        except OperatorError as error:
            raise SaslFailed(str(error)) from None

    def _keys(self, known: KnownLogins, user: str) -> Keys | None:
        if user == SUPER_USER and self._super_keys is not None:
            return self._super_keys
        return known.users.get(user)


class _Exchange(AuthExchange):
    def __init__(
        self,
        mechanism_for: Callable[[bytes], ServerSide],
        identities_of: Callable[[str], Sequence[Identity]],
    ) -> None:
        self._mechanism_for = mechanism_for
        self._identities_of = identities_of
        self._mechanism: ServerSide | None = None
        self.zkd_credential = ""
        """For `ClientConnection.credential`. The exchanges of other plugins lack it."""

    def step(self, token: bytes) -> bytes | None:
        try:
            if self._mechanism is None:
                self._mechanism = self._mechanism_for(token)
            answer = self._mechanism.step(token)
            if self._mechanism.done:
                self.identities = self._identities_of(self._mechanism.who)
                if isinstance(self._mechanism, DigestServer):
                    self.zkd_credential = fingerprint(self._mechanism.key)
        except (SaslFailed, ValueError) as error:
            raise AuthFailed(str(error)) from None
        return answer


def _naming(config: Config, realm: str) -> principals.Naming:
    """Return the rules that map principals to client names. Raises OperatorError."""
    key = "security.auth_to_local"
    try:
        rules = principals.parse_rules(config.get(key) or "DEFAULT")
    except ValueError as error:
        raise OperatorError(
            str(error), key, "the format is RULE:[1:$1](match)s/from/to/", code="invalid_value"
        ) from None
    return principals.Naming(
        rules,
        realm,
        flag(config, "kerberos.removeHostFromPrincipal", False),
        flag(config, "kerberos.removeRealmFromPrincipal", False),
    )
