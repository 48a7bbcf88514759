"""Predicts whether an ACL grants a permission to this session, without a write."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from ipaddress import ip_address, ip_network

from zkd.base.jute.protocol import Perm
from zkd.ops.client.session import Client
from zkd.tree.acl import SUPER, AclEntry, is_hash_of, is_masked
from zkd.tree.acl_change import permissions


class OwnAccess:
    """An entry of a plugin's scheme counts only if it equals an identity, so the prediction errs
    toward a refusal. The server is asked for the identities only if an ACL is not open."""

    def __init__(self, client: Client) -> None:
        self._identities = cache(client.who_am_i)
        self._digests = [secret for scheme, secret in client.logins if scheme == "digest"]

    def allows(self, acl: Sequence[AclEntry], perm: int) -> bool:
        """Return whether the session has one permission under an ACL. Raises ZkError."""
        granted = [who for who, perms in permissions(acl).items() if perms & perm]
        if ("world", "anyone") in granted or SUPER in dict(self._identities()):
            return True
        if perm == Perm.ADMIN and any(is_masked(*entry[1:]) for entry in acl):
            return False
        return any(self._matches(scheme or "", id_ or "") for scheme, id_ in granted)

    def _matches(self, scheme: str, wanted: str) -> bool:
        own = [id_ for name, id_ in self._identities() if name == scheme]
        if scheme == "digest":
            user, _, hashed = wanted.partition(":")
            logins = [secret for secret in self._digests if secret.startswith(f"{user}:")]
            return any(is_masked(scheme, wanted) or is_hash_of(hashed, one) for one in logins)
        with suppress(ValueError):
            if scheme == "ip":
                return any(ip_address(id_) in ip_network(wanted, strict=False) for id_ in own)
        return wanted in own
