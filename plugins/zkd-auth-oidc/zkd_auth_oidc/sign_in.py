"""The console's sign-in: the authorization code flow with PKCE (RFC 7636) and a nonce."""

from __future__ import annotations

import base64
import hashlib
import secrets
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote_plus, urlencode

from zkd.plugins.api import AuthFailed, Redirect, Unavailable
from zkd_auth_oidc import web
from zkd_auth_oidc.issuer import endpoint
from zkd_auth_oidc.options import Options


@dataclass(frozen=True, slots=True)
class Attempt:
    """What the server keeps while the browser is at the provider."""

    client_id: str
    return_url: str
    verifier: str = field(repr=False, default_factory=lambda: secrets.token_urlsafe(48))
    nonce: str = field(repr=False, default_factory=secrets.token_urlsafe)

    def redirect(self, options: Options, metadata: Mapping[str, Any], state: str) -> Redirect:
        """Return the way to the provider's sign-in page."""
        digest = hashlib.sha256(self.verifier.encode()).digest()
        query = {
            "response_type": "code",
            "client_id": self.client_id,
            "redirect_uri": self.return_url,
            "scope": " ".join(dict.fromkeys(["openid", *options.scopes])),
            "state": state,
            "nonce": self.nonce,
            "code_challenge": base64.urlsafe_b64encode(digest).rstrip(b"=").decode(),
            "code_challenge_method": "S256",
        }
        url = endpoint(metadata, "authorization_endpoint")
        return Redirect(f"{url}{'&' if '?' in url else '?'}{urlencode(query)}", self)

    def redeem(
        self, options: Options, metadata: Mapping[str, Any], query: Mapping[str, str]
    ) -> bytes:
        """Exchange the browser's code for an ID token. Raises AuthFailed or Unavailable."""
        if query.get("iss", options.issuer) != options.issuer:  # RFC 9207
            raise AuthFailed("the browser has come back from another provider")
        if "error" in query or not query.get("code"):
            raise AuthFailed(f"the provider refused the sign-in: {query.get('error')!r:.80}")
        form = {
            "grant_type": "authorization_code",
            "code": query["code"],
            "redirect_uri": self.return_url,
            "code_verifier": self.verifier,
        }
        authorization = None
        methods = metadata.get("token_endpoint_auth_methods_supported")
        if not options.client_secret:
            form["client_id"] = self.client_id
        elif isinstance(methods, list) and "client_secret_basic" not in methods:
            form |= {"client_id": self.client_id, "client_secret": options.client_secret}
        else:
            pair = f"{quote_plus(self.client_id)}:{quote_plus(options.client_secret)}"
            authorization = f"Basic {base64.b64encode(pair.encode()).decode()}"
        url = endpoint(metadata, "token_endpoint")
        deadline = time.monotonic() + options.timeout_s
        status, answer = web.request(url, options.tls, deadline, form, authorization)
        if status in (400, 401):
            raise AuthFailed(f"the provider refused the code: {answer.get('error')!r:.80}")
        token = answer.get("id_token")
        if status != 200 or not isinstance(token, str):
            raise Unavailable(f"{url}: expected status 200 with an ID token, got status {status}")
        return token.encode(errors="replace")

    def check(self, claims: Mapping[str, Any]) -> None:
        """Raise AuthFailed unless an ID token was issued for this attempt."""
        if claims.get("nonce") != self.nonce or claims.get("azp", self.client_id) != self.client_id:
            raise AuthFailed("the ID token belongs to another sign-in")
