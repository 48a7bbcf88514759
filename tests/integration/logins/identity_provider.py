"""An OpenID Connect provider of the tests' own, on loopback.

with IdentityProvider() as provider:
    Server(provider.settings()) ... client.add_auth("oidc", provider.token("ann", ["ops"]))
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import importlib
import json
import secrets
import ssl
import threading
import time
from collections.abc import Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Self
from urllib.parse import parse_qsl, unquote_plus, urlencode, urlsplit

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from kazoo.exceptions import ConnectionLoss, NoAuthError

from tests.harness.plugins import installed
from zkd.plugins.api import AuthFailed, Origin, Unavailable

AUDIENCE = "zkd"
CLIENT = "zkd-console"
ACCESS_TOKEN = "opaque"


class IdentityProvider:
    """Publishes keys, mints tokens, and signs every browser in as `user`.

    `fault` is "", "down" (status 503), "busy" (429), "trickle" (an endless answer) or "huge".
    """

    def __init__(self, certificate: Path | None = None, client_secret: str | None = None) -> None:
        self.fault = ""
        self.fetches = 0
        self.refusals = 0
        self.reader: str | None = None
        """If set, only this bearer token opens discovery and the keys, as in Kubernetes."""
        self.client_secret = client_secret
        self.header: dict[str, Any] = {}
        """Replaces fields in the header of tokens. None leaves a field out."""
        self.published: dict[str, dict[str, Any]] = {}
        self.metadata: dict[str, Any] = {}
        """Replaces fields of the discovery document."""
        self.id_claims: dict[str, Any] = {}
        """Replaces claims of ID tokens."""
        self.user, self.groups, self.lasts_s = "ann", ["ops"], 3600.0
        """Whom a sign-in is for, and how long its tokens last."""
        self.asked: list[dict[str, str]] = []
        """The queries of the sign-in page."""
        self.answer: dict[str, Any] = {}
        """Replaces fields in the answers of the token endpoint. None leaves a field out."""
        self.refresh_tokens: set[str] = set()
        """The refresh tokens that are valid. Each works once."""
        self.renewals = 0
        self.user_info: tuple[int, dict[str, Any] | str] = 404, {}
        """The answer of UserInfo. A string is a JWT."""
        self._private: dict[str, tuple[Any, str]] = {}
        self._codes: dict[str, dict[str, str]] = {}
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _Handler)
        self._server.provider = self
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate)
            self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
        self.issuer = f"http{'s' if certificate else ''}://127.0.0.1:{self._server.server_port}"
        self.key_id = self.rotate()

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=[0.02], daemon=True).start()
        return self

    def __exit__(self, *error: object) -> None:
        self.fault = "down"
        self._server.shutdown()
        self._server.server_close()

    def settings(self, **others: object) -> dict[str, str]:
        """Return the lines of zoo.cfg for this provider."""
        own = {"issuer": self.issuer, "audience": AUDIENCE, "groupsClaim": "groups"} | others
        return {f"plugin.auth.oidc.{name}": str(value) for name, value in own.items()}

    def rotate(self, algorithm: str = "ES256", bits: int = 2048) -> str:
        """Publish a new key and sign with it from now on. Return its ID."""
        if algorithm == "ES256":
            key = ec.generate_private_key(ec.SECP256R1())
        elif algorithm == "EdDSA":
            key = ed25519.Ed25519PrivateKey.generate()
        else:
            key = rsa.generate_private_key(65537, bits)
        self.key_id = secrets.token_hex(8)
        self._private[self.key_id] = key, algorithm
        jwk = jwt.get_algorithm_by_name(algorithm).to_jwk(key.public_key(), as_dict=True)
        self.published[self.key_id] = jwk | {"kid": self.key_id}
        return self.key_id

    def withdraw(self, key_id: str) -> None:
        del self.published[key_id]

    def token(
        self, user: str = "ann", groups: Sequence[str] = (), lasts_s: float = 3600, **claims: Any
    ) -> str:
        """Mint a token. A claim that is given as None is left out."""
        own = {"iss": self.issuer, "aud": AUDIENCE, "sub": user, "groups": groups}
        own |= {"exp": time.time() + lasts_s} | claims
        payload = json.dumps({name: value for name, value in own.items() if value is not None})
        key, algorithm = self._private[self.key_id]
        header = {"kid": self.key_id} | self.header
        given = {name: value for name, value in header.items() if value is not None}
        return jwt.PyJWS().encode(payload.encode(), jwt.Key.load(key, algorithm), algorithm, given)

    def authorize(self, url: str) -> dict[str, str]:
        """Return the query with which a browser comes back from the sign-in page at `url`."""
        asked = dict(parse_qsl(urlsplit(url).query))
        code = secrets.token_urlsafe()
        self._codes[code] = asked
        self.asked.append(asked)
        return {"code": code, "state": asked["state"], "iss": self.issuer}

    def redeem(self, form: dict[str, str], authorization: str) -> tuple[int, dict[str, str]]:
        """Answer a request to the token endpoint."""
        if self.fault:
            return 503, {}
        client = [form.get("client_id"), form.get("client_secret")]
        if authorization:
            pair = base64.b64decode(authorization.removeprefix("Basic ")).decode()
            client = [unquote_plus(part) for part in pair.split(":")]
        if client != [CLIENT, self.client_secret]:
            return 401, {"error": "invalid_client"}
        if form["grant_type"] == "refresh_token":
            if form["refresh_token"] not in self.refresh_tokens:
                return 400, {"error": "invalid_grant"}
            self.renewals += 1
            if self.answer.get("refresh_token", "") is not None:
                self.refresh_tokens.discard(form["refresh_token"])
            return 200, self._tokens(None)
        asked = self._codes.pop(form["code"], {})
        digest = hashlib.sha256(form.get("code_verifier", "").encode()).digest()
        proof = base64.urlsafe_b64encode(digest).rstrip(b"=").decode(), form.get("redirect_uri")
        if proof != (asked.get("code_challenge"), asked.get("redirect_uri")):
            return 400, {"error": "invalid_grant"}
        return 200, self._tokens(asked["nonce"])

    def _tokens(self, nonce: str | None) -> dict[str, Any]:
        claims = {"aud": CLIENT, "nonce": nonce, "groups": self.groups} | self.id_claims
        own = {
            "id_token": self.token(self.user, lasts_s=self.lasts_s, **claims),
            "access_token": ACCESS_TOKEN,
            "token_type": "Bearer",
            "expires_in": self.lasts_s,
            "refresh_token": secrets.token_urlsafe(),
        }
        self.refresh_tokens.add(own["refresh_token"])
        return {name: value for name, value in (own | self.answer).items() if value is not None}


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        provider = self.server.provider
        if provider.fault == "trickle":
            with contextlib.suppress(OSError):
                self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")
                while provider.fault == "trickle":
                    self.wfile.write(b" ")
                    time.sleep(0.02)
        elif provider.fault == "busy":
            provider.refusals += 1
            self._send(429, {}, **{"Retry-After": "120"})
        elif provider.reader and self.headers["Authorization"] != f"Bearer {provider.reader}":
            self._send(401 if "Authorization" in self.headers else 403, {})
        elif self.path == "/keys" and "application/jwk-set+json" not in self.headers["Accept"]:
            self._send(406, {})
        elif provider.fault:
            self._send(*((200, {"x": "x" * (2 << 20)}) if provider.fault == "huge" else (503, {})))
        elif self.path == "/.well-known/openid-configuration":
            paths = {"issuer": "", "jwks_uri": "/keys", "token_endpoint": "/token"}
            paths |= {"authorization_endpoint": "/authorize", "userinfo_endpoint": "/userinfo"}
            urls = {name: provider.issuer + path for name, path in paths.items()}
            self._send(200, urls | provider.metadata)
        elif self.path == "/keys":
            provider.fetches += 1
            self._send(200, {"keys": list(provider.published.values())})
        elif self.path == "/userinfo":
            is_allowed = self.headers["Authorization"] == f"Bearer {ACCESS_TOKEN}"
            self._send(*(provider.user_info if is_allowed else (401, {})))
        elif self.path.startswith("/authorize?"):
            back = dict(parse_qsl(urlsplit(self.path).query))["redirect_uri"]
            self._send(302, {}, Location=f"{back}?{urlencode(provider.authorize(self.path))}")
        else:
            self._send(404, {})

    def do_POST(self) -> None:
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        self._send(*self.server.provider.redeem(form, self.headers.get("Authorization", "")))

    def _send(self, status: int, document: object, **headers: str) -> None:
        is_jwt = isinstance(document, str)
        body = (document if is_jwt else json.dumps(document)).encode()
        headers["Content-Type"] = f"application/{'jwt' if is_jwt else 'json'}; charset=utf-8"
        with contextlib.suppress(OSError):
            self.send_response(status)
            for name, value in (headers | {"Content-Length": str(len(body))}).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *arguments: Any) -> None:
        pass


ORIGIN = Origin("127.0.0.1", 50000)


@pytest.fixture(scope="module", autouse=True)
def plugin():
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(installed("zkd-auth-oidc"))
        patch.setenv("PYTHONPATH", str(installed("zkd-auth-oidc")))
        yield importlib.import_module("zkd_auth_oidc")


@pytest.fixture
def idp():
    with IdentityProvider() as provider:
        yield provider


@pytest.fixture
def load(plugin):
    with contextlib.ExitStack() as stack:

        def load(idp, **settings):
            (provider,) = plugin.zkd_auth_providers(idp.settings(**settings))
            stack.callback(provider.close)
            return provider

        yield load


def log_in(provider, token):
    return provider.authenticate(token.encode(), ORIGIN)


def outcome(call, *arguments):
    """The class of the exception, or None."""
    try:
        call(*arguments)
    except (AuthFailed, Unavailable) as error:
        return type(error)
    return None


def count(provider, name, label=""):
    return next(one for one in provider.metrics() if one.name == f"zkd_oidc_{name}").samples[label]


def reads(client, path):
    """Whether the client may read the znode; None while it is not connected."""
    try:
        return bool(client.get(path))
    except NoAuthError:
        return False
    except ConnectionLoss:
        return None
