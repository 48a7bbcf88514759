"""The first ACLs of a secured ensemble: the operator owns the root, each user owns /NAME."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from zkd.base.jute.protocol import CreateMode, Err, Perm
from zkd.base.jute.records import ACL, Id
from zkd.ops.client.session import Client, ZkError
from zkd.ops.ensemble.secured.names import OPERATOR

_ANYONE: Final = Id("world", "anyone")
_FRESH: Final = {
    "/zookeeper/config": Perm.READ,
    "/zookeeper/quota": Perm.ALL,
    "/zookeeper": Perm.ALL,
    "/": Perm.ALL,
}
"""What world:anyone may do in a new tree."""
_CLOSED: Final = [ACL(Perm.ALL, Id("sasl", OPERATOR)), ACL(Perm.READ, _ANYONE)]


def set_first(client: Client, users: Iterable[str]) -> Iterator[str]:
    """Close the system znodes, create the users' znodes, and say what was done.

    An ACL that somebody has set stays. Several members may do this at once. Raises ZkError."""
    for path, permissions in _FRESH.items():
        acl, stat = client.get_acl(path)
        if stat.aversion <= 0 and acl == [ACL(permissions, _ANYONE)]:
            try:
                client.set_acl(path, _CLOSED, stat.aversion)
            except ZkError as error:
                if error.code != Err.BAD_VERSION:
                    raise
            else:
                yield f"only {OPERATOR} may change {path}"
    for user in users:
        if user == OPERATOR or "/" in user or client.exists(f"/{user}") is not None:
            continue
        try:
            client.create(f"/{user}", b"", [ACL(Perm.ALL, Id("sasl", user))], CreateMode.PERSISTENT)
        except ZkError as error:
            if error.code != Err.NODE_EXISTS:
                raise
        else:
            yield f"created /{user} for user {user}"
