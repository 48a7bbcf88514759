"""The provider of the scheme `oidc`."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from zkd.plugins.api import (
    AuthFailed,
    AuthProvider,
    Config,
    Expired,
    Login,
    MetricFamily,
    Origin,
    Redirect,
    Unavailable,
)
from zkd_auth_oidc.back_channel import BackChannel
from zkd_auth_oidc.issuer import Issuer
from zkd_auth_oidc.options import Options, read_options
from zkd_auth_oidc.published import WITHDRAWN, faults
from zkd_auth_oidc.sign_in import Attempt, Grant, SignIns
from zkd_auth_oidc.tokens import GROUP, SCHEME, Key, Token, identities, is_name, read_token


class OidcProvider(AuthProvider):
    """Accepts the tokens of one issuer. A login ends with its token, or with its token's key."""

    scheme = SCHEME
    bearer = True

    def __init__(self, options: Options) -> None:
        self._issuer = Issuer(options)
        self._channel = BackChannel(self._issuer)
        self._sign_ins = SignIns(self._issuer, self._channel)
        self._counting = threading.Lock()
        self._logins = dict.fromkeys(("ok", "expired", "refused", "unavailable"), 0)
        self._revoked = 0
        self.sign_in_label = options.label if options.client_id else ""

    def authenticate(self, data: bytes, origin: Origin) -> Login:
        with self._counted():
            token = self._read(data, self._issuer.options.audiences)
            token.check_holder(origin.certificate)
            return self._login(token)

    def recheck(self, login: Login) -> Login:
        if isinstance(login.state, Grant):
            return self._sign_ins.recheck(login.state)
        if isinstance(login.state, Key) and self._issuer.holds(login.state):
            return replace(login, recheck_s=self._issuer.options.refresh_s)
        with self._counting:
            self._revoked += 1
        raise AuthFailed(WITHDRAWN)

    def begin_sign_in(self, return_url: str, state: str) -> Redirect:
        return self._sign_ins.begin(return_url, state)

    def begin_fresh_sign_in(self, return_url: str, state: str) -> Redirect:
        return self._sign_ins.begin(return_url, state, prompt="login")  # Core 3.1.2.1

    def finish_sign_in(self, query: Mapping[str, str], context: object, origin: Origin) -> Login:
        with self._counted():
            if not isinstance(context, Attempt):
                raise AuthFailed("no sign-in has begun")
            return self._sign_ins.finish(query, context)

    def is_valid(self, acl_id: str) -> bool:
        return is_name(acl_id.removeprefix(GROUP))

    def is_group(self, identity_id: str) -> bool:
        return identity_id.startswith(GROUP)

    def reload(self, config: Config) -> bool:
        options, earlier = read_options(config), self._issuer.options
        # With another issuer or claim, the identities of existing logins would mean other people.
        if any(
            getattr(options, name) != getattr(earlier, name)
            for name in ("issuer", "user_claim", "groups_claim")
        ):
            return False
        self._issuer.use(options)
        self._channel.forget()
        self.sign_in_label = options.label if options.client_id else ""
        return True

    def metrics(self) -> Sequence[MetricFamily]:
        logins, fetches = dict(self._logins), dict(self._issuer.fetches)
        revoked, failing = {"": self._revoked}, {"": int(bool(self._issuer.problem))}
        return (
            MetricFamily("zkd_oidc_logins", "counter", "Tokens checked.", "result", logins),
            MetricFamily("zkd_oidc_fetches", "counter", "Fetches of the keys.", "result", fetches),
            MetricFamily("zkd_oidc_revoked", "counter", "Logins whose key is gone.", "", revoked),
            MetricFamily(
                "zkd_oidc_failing", "gauge", "Processes whose last fetch failed.", "", failing
            ),
        )

    def trouble(self) -> str:
        return self._issuer.trouble() or self._channel.trouble()

    def probe(self) -> Sequence[str]:
        return list(faults(self._issuer.options)) or list(self._channel.faults())

    def close(self) -> None:
        self._issuer.close()

    def _read(self, data: bytes, audiences: Collection[str]) -> Token:
        options = self._issuer.options
        return read_token(data, options.issuer, audiences, time.time(), options.leeway_s)

    def _login(self, token: Token) -> Login:
        options = self._issuer.options
        key = self._issuer.signer(token)
        found = identities(token.claims, options.user_claim, options.groups_claim)
        return Login(found, token.expires_at, options.refresh_s, key)

    @contextlib.contextmanager
    def _counted(self) -> Iterator[None]:
        result = "refused"
        try:
            yield
            result = "ok"
        except Expired:
            result = "expired"
            raise
        except Unavailable:
            result = "unavailable"
            raise
        finally:
            with self._counting:
                self._logins[result] += 1
