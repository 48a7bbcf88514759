"""Writes a file for `zkd apply` that describes an existing subtree."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import yaml

from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import Err
from zkd.config.declaration import declared_entry
from zkd.config.roles import parse_entries
from zkd.ops.client.session import Client, ZkError
from zkd.ops.client.subtree import portable
from zkd.ops.client.subtree.drift import acl_text, limits_in
from zkd.ops.client.subtree.exporting import new_file
from zkd.ops.client.subtree.reading import Found, subtree
from zkd.ops.client.subtree.writing import entries_of
from zkd.tree.paths import QUOTA, is_below, upwards
from zkd.tree.quota import LIMITS_NODE


def describe(client: Client, top: str, path: Path) -> int:
    """Write a new file with the ACLs and quotas, and return the number of znodes that it names. The
    most common ACL becomes the `subtree_acl` of `top`. Raises OperatorError and ZkError."""
    with new_file(path) as file:
        client.sync(top)
        ((usual, _),) = Counter(acl for _, acl in _with_acls(client, top)).most_common(1)
        znodes = defaultdict[str, dict[str, object]](dict, {top: {"subtree_acl": usual}})
        for found, acl in _with_acls(client, top):
            above = (znodes.get(place, {}).get("subtree_acl") for place in upwards(found.path))
            if acl != next(filter(None, above)):
                is_subtree = found.stat.numChildren and found.path != top
                znodes[found.path]["subtree_acl" if is_subtree else "acl"] = acl
        for found in _readable(client, QUOTA) if client.exists(QUOTA) else ():
            znode, _, name = found.path.removeprefix(QUOTA).rpartition("/")
            if name == LIMITS_NODE and znode and is_below(znode, top) and client.exists(znode):
                znodes[znode]["quota"] = limits_in(found.data)
        named = {
            one: znodes[one] for own in list(znodes) for one in upwards(own) if is_below(one, top)
        }
        file.write(yaml.safe_dump({"znodes": named}, allow_unicode=True, width=2**31).encode())
    return len(named)


def _readable(client: Client, top: str) -> Iterator[Found]:
    yield from subtree(client, top, refused := list[str]())
    if refused:
        raise ZkError(Err.NO_AUTH, refused[0])


def _with_acls(client: Client, top: str) -> Iterator[tuple[Found, str]]:
    """Yield the znodes that are not ephemeral, each with a text that a file reads as its ACL."""
    for found in _readable(client, top):
        if not found.stat.ephemeralOwner or found.path == top:
            portable.refuse_masked(found.acl, found.path, "log in with the admin permission")
            text, again = acl_text(entries_of(found.acl)), ""
            with suppress(ValueError):
                again = acl_text(parse_entries(text, declared_entry))
            if again != text:
                what, mend = "a file cannot express this znode's ACL", "correct the ACL"
                raise OperatorError(what, found.path, mend, code="invalid_value")
            yield found, text
