"""The scheme token: names signed with a key that the server knows."""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Sequence
from fnmatch import fnmatchcase

from zkd.plugins.api import (
    AuthFailed,
    AuthProvider,
    Config,
    Identity,
    Origin,
    hookimpl,
    settings,
)

zkd_hookspec_version = 1


def sign(name: str, key: str) -> str:
    return hmac.new(key.encode(), name.encode(), hashlib.sha256).hexdigest()


class TokenProvider(AuthProvider):
    scheme = "token"
    is_authenticated = True

    def __init__(self, key: str) -> None:
        self._key = key

    def authenticate(self, data: bytes, origin: Origin) -> Sequence[Identity]:
        name, _, signature = data.decode("utf-8", "replace").partition(":")
        if not hmac.compare_digest(sign(name, self._key).encode(), signature.encode()):
            raise AuthFailed(f"wrong signature for {name} from {origin.address}")
        return [(self.scheme, name)]

    def is_valid(self, acl_id: str) -> bool:
        return acl_id.replace("-", "").removesuffix("*").isalnum()

    def matches(self, identity_id: str, acl_id: str) -> bool:
        return fnmatchcase(identity_id, acl_id)


@hookimpl
def zkd_auth_providers(config: Config) -> list[AuthProvider]:
    return [TokenProvider(settings(config, "auth.token")["key"])]
