"""Fetches the discovery document and the key set. An error names the setting that may be wrong."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from zkd.plugins.api import Unavailable
from zkd_auth_oidc import web
from zkd_auth_oidc.options import Options
from zkd_auth_oidc.tokens import RSA_BITS_MIN, Key, read_key

KEY_SET: Final = f"application/jwk-set+json, {web.JSON}"
"""Kubernetes offers only the first type (RFC 7517, 8.5), most providers only the second."""
PREFIX: Final = "plugin.auth.oidc."
WITHDRAWN: Final = "the provider has withdrawn the token's key"
NO_KEY: Final = (
    "the OIDC provider publishes no usable signing key, so no token logs in; let it sign with RSA "
    f"of at least {RSA_BITS_MIN} bits, ECDSA or EdDSA"
)


@dataclass(frozen=True, slots=True)
class Published:
    """The discovery document and the signing keys. Without discovery, `metadata` has only the
    issuer."""

    metadata: Mapping[str, Any]
    keys: tuple[Key, ...]

    @property
    def has_usable_key(self) -> bool:
        return any(not key.is_weak for key in self.keys)


def endpoint(metadata: Mapping[str, Any], name: str) -> str:
    """Return a URL from the discovery document. Raises Unavailable if it is not safe to use."""
    url = metadata.get(name)
    schemes = ("https:", "http:") if metadata["issuer"].startswith("http:") else ("https:",)
    if isinstance(url, str) and url.startswith(schemes) and web.is_safe_url(url):
        return url
    raise Unavailable(f"the provider's discovery document has no https URL in {name}")


def fetch(options: Options) -> Published:
    """Fetch the discovery document and the keys within the timeout. Raises Unavailable."""
    deadline = time.monotonic() + options.timeout_s
    metadata = {"issuer": options.issuer}
    if options.keys is None or options.client_id:
        metadata = _discover(options, deadline)
    source = options.keys or endpoint(metadata, "jwks_uri")
    mend = f"{'check' if options.keys else 'set'} {PREFIX}keys"
    if isinstance(source, Path):
        document = web.read_object(_read(source, "keys"))
    else:
        document = _get(source, options, deadline, KEY_SET, _authorization(options), mend)
    if not isinstance(members := document.get("keys"), list):
        raise web.WrongSettings(f"{source}: this is not a key set (JWKS); {mend}")
    return Published(metadata, tuple(filter(None, map(read_key, members))))


def faults(options: Options) -> Iterator[str]:
    """Ask the provider, and yield a sentence for each reason why logins would fail."""
    try:
        published = fetch(options)
    except Unavailable as error:
        yield f"cannot fetch the OIDC provider's keys: {error}"
        return
    if not published.has_usable_key:
        yield NO_KEY
    elif weak := [key.id for key in published.keys if key.is_weak]:
        yield (
            f"the OIDC provider's RSA keys {weak!r:.300} have fewer than {RSA_BITS_MIN} bits, so "
            "their tokens are refused; replace the keys"
        )
    for name in ("authorization_endpoint", "token_endpoint") if options.client_id else ():
        try:
            endpoint(published.metadata, name)
        except Unavailable as error:
            yield f"{error}, so nobody can sign in to the console; remove {PREFIX}clientId"


def _discover(options: Options, deadline: float) -> dict[str, Any]:
    url = f"{options.issuer.rstrip('/')}/.well-known/openid-configuration"
    mend = f"check {PREFIX}issuer"
    metadata = _get(url, options, deadline, web.JSON, None, mend)
    if (named := metadata.get("issuer")) != options.issuer:  # Discovery 1.0, 4.3
        raise web.WrongSettings(f"{url} names the issuer {named!r:.200}; {mend}")
    return metadata


def _get(
    url: str, options: Options, deadline: float, accept: str, authorization: str | None, mend: str
) -> dict[str, Any]:
    """Return a document. An error gets advice, unless its status means an outage."""
    try:
        return web.get(url, options.tls, deadline, authorization, accept)
    except web.Unexpected as error:
        if error.status >= 500 or error.status in (408, 429):
            raise
        if error.status in (401, 403) and authorization:
            mend = f"the token in {PREFIX}keysTokenFile has expired or may not read the keys"
        elif error.status in (401, 403):
            mend = f"the provider requires a login, so set {PREFIX}keys and keysTokenFile"
        raise web.WrongSettings(f"{error}; {mend}") from None


def _authorization(options: Options) -> str | None:
    """Read the token for each fetch, because Kubernetes replaces a pod's token file."""
    if options.keys_token_file is None:
        return None
    words = _read(options.keys_token_file, "keysTokenFile").split()
    if len(words) != 1 or not words[0].isascii():
        raise web.WrongSettings(
            f"{options.keys_token_file} must contain one token; check {PREFIX}keysTokenFile"
        )
    return f"Bearer {words[0].decode()}"


def _read(path: Path, setting: str) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(web.ANSWER_BYTES_MAX)
    except OSError as error:
        raise web.WrongSettings(f"{path}: {error.strerror}; check {PREFIX}{setting}") from None
