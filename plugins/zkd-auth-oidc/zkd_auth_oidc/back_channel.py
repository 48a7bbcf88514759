"""The requests of the console's client to the provider: the token endpoint and UserInfo."""

from __future__ import annotations

import base64
import logging
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final
from urllib.parse import quote_plus

import jwt

from zkd.plugins.api import AuthFailed, Unavailable
from zkd_auth_oidc import web
from zkd_auth_oidc.issuer import Issuer
from zkd_auth_oidc.published import PREFIX, endpoint
from zkd_auth_oidc.tokens import Token

CLIENT_ERRORS: Final = ("invalid_client", "unauthorized_client", "unsupported_grant_type")
"""The errors of RFC 6749, 5.2 that are about the console's client, not about a user."""
OUTAGE_ERRORS: Final = ("server_error", "temporarily_unavailable")
JWT: Final = "application/jwt"
OUTAGE_LASTS_S: Final = 300.0
"""How long a failed request counts as trouble. Only a sign-in shows that an endpoint is back."""

log = logging.getLogger("zkd.auth_oidc")


class BackChannel:
    """Asks the provider for tokens and claims. It is for any thread."""

    def __init__(self, issuer: Issuer) -> None:
        self._issuer = issuer
        self.problem = ""
        """Why the provider last refused the console's client, or "" if it accepted the client."""
        self._outages: dict[str, tuple[str, float]] = {}
        """For each endpoint whose last request failed: the reason, and the time."""

    def trouble(self) -> str:
        """Return why sign-ins fail or lack their groups, or ""."""
        since = time.monotonic() - OUTAGE_LASTS_S
        recent = (reason for reason, at in list(self._outages.values()) if at > since)
        return self.problem or next(recent, "")

    @contextmanager
    def _watched(self, name: str) -> Iterator[None]:
        try:
            yield
        except Unavailable as error:
            reason = f"the OIDC provider's {name} fails for sign-ins to the console: {error}"
            if reason != self.trouble() and not self.problem:
                log.warning("%s", reason)
            self._outages[name] = reason, time.monotonic()
            raise
        self._outages.pop(name, None)

    def forget(self) -> None:
        """Forget the faults of earlier settings."""
        self.problem, self._outages = "", {}

    def tokens(self, client_id: str, grant: Mapping[str, str]) -> dict[str, Any]:
        """Exchange a code or a refresh token. Raises AuthFailed if the provider refuses the grant,
        and Unavailable if the provider refuses the client or does not answer."""
        options, metadata = self._issuer.options, self._issuer.metadata()
        if client_id != options.client_id:
            raise Unavailable(f"{PREFIX}clientId has changed since the sign-in began")
        form, authorization = dict(grant), None
        methods = metadata.get("token_endpoint_auth_methods_supported")
        if not options.client_secret:
            form["client_id"] = client_id
        elif isinstance(methods, list) and "client_secret_basic" not in methods:
            form |= {"client_id": client_id, "client_secret": options.client_secret}
        else:
            pair = f"{quote_plus(client_id)}:{quote_plus(options.client_secret)}"
            authorization = f"Basic {base64.b64encode(pair.encode()).decode()}"
        url = endpoint(metadata, "token_endpoint")
        deadline = time.monotonic() + options.timeout_s
        with self._watched("token endpoint"):
            status, answer = web.request(url, options.tls, deadline, form, authorization)
            error = answer.get("error")
            has_tokens = status == 200 and answer and not error
            is_refused = status == 401 or (status in (400, 403) and error)
            if not has_tokens and (not is_refused or error in OUTAGE_ERRORS):
                raise Unavailable(f"{url}: expected status 200 with tokens, got status {status}")
        if has_tokens:
            self.problem = ""
            return answer
        if error in CLIENT_ERRORS or (status == 401 and error != "invalid_grant"):
            problem = (
                f"the OIDC provider refuses the console's client with {error or status!r:.80}; "
                f"check {PREFIX}clientId and clientSecret, and the client's grant types"
            )
            if problem != self.problem:
                log.warning("%s", problem)
            self.problem = problem
            raise Unavailable(problem)
        self.problem = ""
        kind = "code" if "code" in grant else "refresh token"
        raise AuthFailed(f"the provider refused the {kind}: {error!r:.80}")

    def faults(self) -> Iterator[str]:
        """Yield why the provider refuses the console's client. A provider authenticates the client
        before it looks at the code (RFC 6749, 4.1.3), so an invented code is enough."""
        if client_id := self._issuer.options.client_id:
            grant = {"grant_type": "authorization_code", "code": "zkd-config-check"}
            try:
                self.tokens(client_id, grant)
            except AuthFailed:
                return
            except Unavailable as error:
                yield f"nobody can sign in to the console: {error}"

    def user_info(self, client_id: str, access_token: object, subject: object) -> Mapping[str, Any]:
        """Return the claims of UserInfo (Core 5.3), or {} if it is not open to the console.
        Raises AuthFailed or Unavailable."""
        with self._watched("UserInfo"):
            return self._user_info(client_id, access_token, subject)

    def _user_info(
        self, client_id: str, access_token: object, subject: object
    ) -> Mapping[str, Any]:
        options, metadata = self._issuer.options, self._issuer.metadata()
        if not metadata.get("userinfo_endpoint") or not isinstance(access_token, str):
            return {}
        url = endpoint(metadata, "userinfo_endpoint")
        deadline, bearer = time.monotonic() + options.timeout_s, f"Bearer {access_token}"
        accept = f"{web.JSON}, {JWT}"
        status, headers, body = web.exchange(url, options.tls, deadline, None, bearer, accept)
        if 300 <= status < 500 and status not in (408, 429):
            log.warning(
                "an ID token lacks the user or the groups, and %s answers with status %d; check "
                "%sscopes, or let the provider put both claims into the ID token",
                *(url, status, PREFIX),
            )
            return {}
        is_signed = status == 200 and headers.get_content_type() == JWT
        claims = self._verified(body.strip(), client_id) if is_signed else web.read_object(body)
        if status != 200 or not claims:
            raise Unavailable(f"{url}: expected status 200 with claims, got status {status}")
        if subject is None or claims.get("sub") != subject:
            raise AuthFailed("UserInfo describes another user than the ID token")
        return claims

    def _verified(self, data: bytes, client_id: str) -> Mapping[str, Any]:
        """Return the claims of a signed answer. It need not have `exp` (Core 5.3.2)."""
        try:
            parts = jwt.decode_complete(data, options={"verify_signature": False})
        except jwt.PyJWTError, ValueError, RecursionError:
            raise AuthFailed("UserInfo is not a signed JWT: turn off its encryption") from None
        token = Token(data, parts["header"].get("kid", ""), parts["payload"], 0.0)
        self._issuer.signer(token)
        issuer, audience = self._issuer.options.issuer, token.claims.get("aud", client_id)
        audiences = audience if isinstance(audience, list) else [audience]
        if token.claims.get("iss", issuer) != issuer or client_id not in audiences:
            raise AuthFailed("UserInfo is signed for another issuer or client")
        return token.claims
