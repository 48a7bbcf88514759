"""Effects: the changes that one transaction made to the tree, in order, as plain tuples.

They carry states, not operations, so applying one twice is harmless. They cross the bus unchanged.

    (CREATED, path, stat, data, acl)    (STAT, path, stat)
    (DELETED, path, owner)              (QUOTA, path, stat, data)
    (CHANGED, path, stat, data)         (SESSION, session, timeout_ms)
    (ACL, path, stat, acl)              (CLOSED, session, digest)

`stat` and `owner` (ephemeralOwner) are in their stored form; `acl` is encoded, or None if open.
`digest` is the tree's digest after the session's end, which a closeSession may lack; 0 if unknown.
In the peer and in storage, large `data` may be a view (zkd/base/pieces.py).
CREATED, DELETED and CHANGED equal the types of the watch events that they fire.

The STAT of a parent follows the effects on a run of its children. CLOSED follows the deletions of
the session's ephemerals, and QUOTA follows the change that it counts.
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
DIGEST: Final = 9
"""Only within storage: (DIGEST, digest) if a replayed transaction states another digest than the
tree has. The tree file gets the true digest, so the peer still notices a tree that differs."""

Effect = tuple[Any, ...]
"""One change of the tree: (kind, path or session, ...). A named type is slower across the bus."""
KIND: Final = 0
PATH: Final = 1
NEW_STAT: Final = 2
DATA: Final = 3
NEW_ACL: Final = -1
OWNER: Final = 2
SESSION_ID: Final = 1
TIMEOUT_MS: Final = 2


def add_child_change(effects: list[Effect], child: Effect, parent: str, stat: bytes) -> None:
    """Append the effect on a child, and its parent's new stat. A run of siblings has one STAT."""
    if effects and effects[-1][KIND] == STAT and effects[-1][PATH] == parent:
        effects[-1] = child
    else:
        effects.append(child)
    effects.append((STAT, parent, stat))
