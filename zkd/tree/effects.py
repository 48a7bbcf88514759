"""Effects: the changes that one transaction made to the tree, in order, as plain tuples.

They carry states, not operations: installing one twice is harmless. They go over the bus as they
are, so they hold nothing but ints, str, bytes and None.

    (CREATED, path, stat, data, acl)    (STAT, path, stat)
    (DELETED, path, owner)              (QUOTA, path, stat, data)
    (CHANGED, path, stat, data)         (SESSION, session, timeout_ms)
    (ACL, path, stat, acl)              (CLOSED, session, digest)

`stat` is a raw stat (68 bytes), `acl` the encoded list or None for world:anyone:31, `owner` the raw
ephemeralOwner that the node had. `digest` is the tree's after the closing, 0 if it is not
known: a closeSession without its list carries none itself. The first three numbers are also
the types of the watch events that these effects fire.

The STAT of a parent follows the effect on its child. CLOSED follows the deletions of the session's
ephemerals, and QUOTA follows the change that it counts.
"""

from __future__ import annotations

from typing import Any, Final

CREATED: Final = 1
DELETED: Final = 2
CHANGED: Final = 3
ACL: Final = 4
STAT: Final = 5
QUOTA: Final = 6
SESSION: Final = 7
CLOSED: Final = 8

Effect = tuple[Any, ...]
"""A plain tuple, because each request marshals its effects: named types would about double the
cost of that."""
KIND: Final = 0
PATH: Final = 1
"""The indexes that all effects on a znode share. Read the other items by unpacking."""

MANY: Final = 16
"""The number of effects from which `settled` looks for repeated stats."""


def settled(effects: list[Effect]) -> list[Effect]:
    """Return the effects without each znode's STAT effects except the last.

    A transaction that creates or deletes a thousand children has a thousand stats of their parent,
    and nobody ever sees the others."""
    if len(effects) < MANY:
        return effects
    paths_seen: set[str] = set()
    kept: list[Effect] = []
    for effect in reversed(effects):
        if effect[KIND] == STAT:
            path: str = effect[PATH]
            if path in paths_seen:
                continue
            paths_seen.add(path)
        kept.append(effect)
    kept.reverse()
    return kept
