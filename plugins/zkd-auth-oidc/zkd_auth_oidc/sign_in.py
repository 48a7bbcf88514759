"""The console's sign-in: the authorization code flow with PKCE (RFC 7636) and a nonce, and its
renewal by the refresh token (Core 12).

A sign-in never outlasts the last tokens that have confirmed its user and groups.
"""

from __future__ import annotations

import base64
import hashlib
import logging
import math
import secrets
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final
from urllib.parse import urlencode

from zkd.plugins.api import AuthFailed, Expired, Login, Redirect, Unavailable
from zkd_auth_oidc.back_channel import BackChannel
from zkd_auth_oidc.issuer import Issuer
from zkd_auth_oidc.published import PREFIX, WITHDRAWN, endpoint
from zkd_auth_oidc.tokens import Key, claim, identities, read_token

RENEW_WITHIN_S: Final = 300.0
"""The longest time between renewals, so that an open page prevents the provider's idle timeout."""

Claims = Mapping[str, Any]

log = logging.getLogger("zkd.auth_oidc")


@dataclass(frozen=True, slots=True)
class Attempt:
    """What the server keeps while the browser is at the provider."""

    client_id: str
    return_url: str
    verifier: str = field(repr=False, default_factory=lambda: secrets.token_urlsafe(48))
    nonce: str = field(repr=False, default_factory=secrets.token_urlsafe)


@dataclass(slots=True, repr=False)
class Grant:
    """What the server keeps for a browser that is signed in. It is changed in place, because a
    refresh token may work only once, and the server drops the result of a late call."""

    attempt: Attempt
    subject: object = None
    refresh_token: str = ""
    login: Login = field(default_factory=lambda: Login(()))
    key: Key | None = None
    """The key of the last answer's ID token, if the answer had one."""
    lasts_s: float = 0.0
    renew_at: float = 0.0
    user: Claims = field(default_factory=dict)
    """The claims that name the user. A renewal need not repeat them."""
    groups_in: str = ""
    """Where the groups were last found: "id_token", "userinfo" or ""."""
    lock: threading.Lock = field(default_factory=threading.Lock)


class SignIns:
    """Begins, finishes and renews sign-ins. Its methods raise AuthFailed or Unavailable."""

    def __init__(self, issuer: Issuer, channel: BackChannel) -> None:
        self._issuer = issuer
        self._channel = channel
        self._has_advised = False

    def begin(self, return_url: str, state: str, **more: str) -> Redirect:
        """Return the way to the provider's sign-in page. `more`: parameters of the request."""
        options = self._issuer.options
        if not options.client_id:
            raise AuthFailed(f"the sign-in by redirect needs {PREFIX}clientId")
        attempt = Attempt(options.client_id, return_url)
        digest = hashlib.sha256(attempt.verifier.encode()).digest()
        query = {
            "response_type": "code",
            "client_id": attempt.client_id,
            "redirect_uri": return_url,
            "scope": " ".join(dict.fromkeys(["openid", *options.scopes])),
            "state": state,
            "nonce": attempt.nonce,
            "code_challenge": base64.urlsafe_b64encode(digest).rstrip(b"=").decode(),
            "code_challenge_method": "S256",
        }
        url = endpoint(self._issuer.metadata(), "authorization_endpoint")
        return Redirect(f"{url}{'&' if '?' in url else '?'}{urlencode(query | more)}", attempt)

    def finish(self, query: Mapping[str, str], attempt: Attempt) -> Login:
        """Return the login of a browser that has come back."""
        issuer = self._issuer.options.issuer
        if query.get("iss", issuer) != issuer:  # RFC 9207
            raise AuthFailed("the browser has come back from another provider (iss)")
        if "error" in query or not query.get("code"):
            raise AuthFailed(f"the provider refused the sign-in: {query.get('error')!r:.80}")
        form = {
            "grant_type": "authorization_code",
            "code": query["code"],
            "redirect_uri": attempt.return_url,
            "code_verifier": attempt.verifier,
        }
        answer, grant = self._channel.tokens(attempt.client_id, form), Grant(attempt)
        if not _text(answer, "id_token"):
            raise Unavailable("the provider's token endpoint has sent no ID token")
        self._take(grant, answer)
        if grant.refresh_token:
            return replace(grant.login, state=grant)
        if not self._has_advised:
            self._has_advised = True
            log.warning(
                "the OIDC provider sends no refresh token, so a sign-in to the console ends with "
                "its ID token; allow refresh tokens there, or add offline_access to %sscopes",
                PREFIX,
            )
        return replace(grant.login, state=grant.key)

    def recheck(self, grant: Grant) -> Login:
        """Return the present login of a sign-in, after a renewal if one is due."""
        with grant.lock:
            is_withdrawn = grant.key is not None and not self._issuer.holds(grant.key)
            if is_withdrawn or time.time() >= grant.renew_at:
                form = {"grant_type": "refresh_token", "refresh_token": grant.refresh_token}
                try:
                    self._take(grant, self._channel.tokens(grant.attempt.client_id, form))
                except (Unavailable, Expired) as error:  # Expired: a key that is published late
                    log.warning("cannot renew a sign-in to the console: %s", error)
                    if is_withdrawn:
                        raise AuthFailed(WITHDRAWN) from None
                    raise Unavailable(str(error)) from None
                except AuthFailed as error:
                    log.warning("a sign-in to the console ends: %s", error)
                    raise
            return replace(grant.login, state=grant)

    def _take(self, grant: Grant, answer: Claims) -> None:
        """Put an answer of the token endpoint into a grant."""
        options, now = self._issuer.options, time.time()
        grant.refresh_token = _text(answer, "refresh_token") or grant.refresh_token
        key: Key | None = None
        id_claims: Claims = {}
        ends_at = now + _seconds(answer, "expires_in", grant.lasts_s)
        if text := _text(answer, "id_token"):
            data, audience = text.encode(errors="replace"), [grant.attempt.client_id]
            token = read_token(data, options.issuer, audience, now, options.leeway_s)
            key, id_claims, ends_at = self._issuer.signer(token), token.claims, token.expires_at
            _check_continuity(grant, id_claims)
            grant.subject = id_claims.get("sub")
        user, groups_in, claims = self._claims(grant, id_claims, answer.get("access_token"))
        found = identities(claims, options.user_claim, options.groups_claim)
        if grant.user and found[0] != grant.login.identities[0]:
            raise AuthFailed("the user's name has changed")
        idle_s = _seconds(answer, "refresh_expires_in", math.inf)  # Keycloak's idle timeout
        renew_s = min((ends_at - now) / 2, idle_s / 2, RENEW_WITHIN_S)
        grant.login = Login(found, ends_at, min(options.refresh_s, renew_s / 2))
        grant.key, grant.user, grant.groups_in = key, user, groups_in
        grant.lasts_s, grant.renew_at = ends_at - now, now + renew_s

    def _claims(
        self, grant: Grant, id_claims: Claims, access_token: object
    ) -> tuple[Claims, str, Claims]:
        """Return the claims that name the user, where the groups are, and all claims. UserInfo is
        asked only for what the ID token lacks (Core 5.4)."""
        options = self._issuer.options
        names = [options.user_claim, *(["email_verified"] if options.user_claim == "email" else [])]
        groups = [options.groups_claim] if options.groups_claim else []
        info: Claims = {}
        if not _has(id_claims, [*names, *groups]):
            try:
                info = self._channel.user_info(grant.attempt.client_id, access_token, grant.subject)
            except Unavailable:  # the ID token alone gives fewer rights, until the next renewal
                if not _has(id_claims, names) or grant.groups_in == "userinfo":
                    raise
        sources = {"id_token": id_claims, "userinfo": info}
        named = next(
            (one for one in (id_claims, info, grant.user) if _has(one, names)),
            id_claims if _has(id_claims, names[:1]) else info,
        )
        groups_in = next(
            (name for name, one in sources.items() if groups and _has(one, groups)), ""
        )
        if not groups_in and grant.groups_in and not sources[grant.groups_in]:
            # Absent groups are withdrawn only if their earlier source has answered.
            raise Unavailable(f"the provider has not repeated the claim {options.groups_claim}")
        user = {name: claim(named, name) for name in names}
        found = {name: claim(sources.get(groups_in), name) for name in groups}
        return user, groups_in, {**info, **id_claims, **user, **found}


def _check_continuity(grant: Grant, claims: Claims) -> None:
    """Raise AuthFailed unless an ID token belongs to this sign-in (Core 3.1.3.7 and 12.2)."""
    attempt, is_renewal = grant.attempt, bool(grant.user)
    nonces = (attempt.nonce, None, "") if is_renewal else (attempt.nonce,)
    if claims.get("nonce") not in nonces or claims.get("azp") not in (attempt.client_id, None):
        raise AuthFailed("the ID token belongs to another sign-in")
    if is_renewal and claims.get("sub") != grant.subject:
        raise AuthFailed("the ID token belongs to another user")


def _has(claims: Claims, names: Sequence[str]) -> bool:
    return all(claim(claims, name) is not None for name in names)


def _text(answer: Claims, name: str) -> str:
    value = answer.get(name)
    return value if isinstance(value, str) else ""


def _seconds(answer: Claims, name: str, default: float) -> float:
    """Return a positive duration, which some providers send as a string."""
    try:
        value = float(answer[name])
    except KeyError, TypeError, ValueError, OverflowError:
        return default
    return value if 0 < value < math.inf else default
