"""Gathers the evidence for the shell's `why`, which explanation.py judges.

The evidence is only what the caller can get: the server's decision, the ACL as getACL shows it,
whoAmI, and the server's CONFIG if the caller has named it. No write is sent.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from importlib.metadata import entry_points
from typing import cast

from zkd.base.jute.protocol import Err, Op, Perm
from zkd.config import Config
from zkd.config.roles import DIGEST_ID
from zkd.ops.client import requests
from zkd.ops.client.explanation import (
    EXISTS,
    OPERATIONS,
    Decision,
    Entry,
    Evidence,
    Explanation,
    deciding_path,
    explanation,
    has_super,
    operation_named,
)
from zkd.ops.client.session import Client, ignoring
from zkd.ops.client.text import NotSent
from zkd.plugins import loader
from zkd.plugins.api import ENTRY_POINT_GROUP, Origin
from zkd.plugins.auth import AuthRegistry
from zkd.plugins.configuration import plugin_config
from zkd.tree.acl import SUPER, Identity
from zkd.tree.dry_run import BUILT_IN


def identity_of(text: str) -> Identity:
    """The identity in `scheme:id`. Raises NotSent, which does not quote it."""
    scheme, colon, id_ = text.partition(":")
    if not scheme or not colon or not (id_ or scheme == SUPER):
        raise NotSent("--as needs SCHEME:ID, such as sasl:ann or ip:10.0.0.7")
    if scheme == "digest" and ":" in id_ and not DIGEST_ID.fullmatch(id_):
        raise NotSent("--as takes digest:USER or digest:USER:HASH, not a password")
    return scheme, id_


def explain(
    client: Client, operation: str, path: str, others: Sequence[Identity], config: Config | None
) -> Explanation:
    """Explain a request of `others`, or else of the session. Raises NotSent and ZkError."""
    name, path = operation_named(operation), client.full(path)
    if name is None:
        raise NotSent(f"why knows these operations: {', '.join(OPERATIONS)}")
    exempt = [(SUPER, "")] if has_super(others, config) else []
    points = entry_points(group=ENTRY_POINT_GROUP)
    usable = [point for point in points if config or loader.source_of(point).shipped]
    raw = plugin_config(config, ("auth",)) if config else {}
    with closing(loader.gather(raw, ("auth",), usable, permissions=False)) as plugins:
        registry = AuthRegistry(plugins, raw)
        renamed = {
            provider.item.scheme
            for provider in plugins.auth
            if loader.overrides(provider.item, "user_name")
        }
        evidence = Evidence(
            others or _own_identities(client, registry),
            not others,
            _entries(client, deciding_path(name, path)),
            registry,
            config,
            _decision(client, name, path, [*others, *exempt]),
            renamed.difference(BUILT_IN),
        )
        return explanation(name, path, evidence)


def _own_identities(client: Client, registry: AuthRegistry) -> list[Identity]:
    """Return the session's identities from whoAmI, with the hashes of its own digest logins."""
    reported = client.who_am_i()
    if not registry.knows("digest"):
        return reported
    reported = [identity for identity in reported if identity[0] != "digest"]
    for scheme, credential in client.logins:
        if scheme == "digest":
            login = registry.login(scheme, credential.encode(), Origin("127.0.0.1", 0))
            reported += [identity for identity in login.identities if identity[0] == scheme]
    return list(dict.fromkeys(reported))


def _entries(client: Client, path: str) -> list[Entry] | None:
    """The ACL of a znode, or None if the session may not read it."""
    with ignoring(Err.NO_AUTH):
        acl = client.call(requests.about(Op.GET_ACL, path), path).acl
        return [(entry.perms, entry.id.scheme or "", entry.id.id or "") for entry in acl or ()]
    return None


def _decision(client: Client, operation: str, path: str, others: Sequence[Identity]) -> Decision:
    """Ask for a dry run. A read of this session is simply sent, so that every server decides it."""
    perm = OPERATIONS[operation]
    if others or not perm & Perm.READ:
        with ignoring(Err.NOT_READONLY, Err.CONNECTION_LOSS):  # the server has no leader
            return cast("Decision", client.call(requests.dry_run(path, perm, others), path))
        return None
    read = requests.read(Op.EXISTS if operation in EXISTS else Op.GET_DATA, path)
    with ignoring(Err.NO_AUTH):
        client.call(requests.about(Op.GET_ACL, path) if perm & Perm.ADMIN else read, path)
        return Err.OK, ""
    return Err.NO_AUTH, ""
