"""The meaning of a znode's stored ("raw") ephemeralOwner, a signed 64-bit number.

    0                      a persistent node
    0x8000000000000000     a container
    0xff 0000 + 40 bits    a TTL node, its TTL in ms
    else                   an ephemeral's session; if negative and 3.5.3 is emulated, a TTL node

Apache ZooKeeper treats a TTL node as an ephemeral unless extendedTypesEnabled is set. In zkd that
setting only permits creating TTL nodes: data must not change its meaning with a missing setting.

Apache ZooKeeper derives session IDs from the machine's uptime, so the IDs of its server 255 look
like a TTL for 4.6 hours after a boot. A node with such an owner is listed with the TTL nodes. While
that session exists, it is the session's ephemeral (`ephemerals` in state.py).

Source: `EphemeralType.java`, `EphemeralTypeEmulate353.java` of Apache ZooKeeper.
"""

from __future__ import annotations

from typing import Final

from zkd.tree.settings import TreeSettings

VOID: Final = 0
NORMAL: Final = 1
CONTAINER: Final = 2
TTL: Final = 3
KIND_NAMES: Final = {VOID: "persistent", NORMAL: "ephemeral", CONTAINER: "container", TTL: "ttl"}

ENDED_SESSION_MS: Final = 1
"""The session timeout that a restore or import stores to mark a session as ended. The server closes
such a session, and deletes its ephemerals, after it starts."""

CONTAINER_OWNER: Final = -0x8000000000000000
MAX_TTL_MS: Final = 0xFF_FFFF_FFFF

_TTL_BASE: Final = -0x0100000000000000  # 0xff00000000000000


def kind(owner: int, settings: TreeSettings) -> int:
    """Classify a stored ephemeralOwner: VOID (persistent), NORMAL (ephemeral), CONTAINER or TTL."""
    if owner == 0:
        return VOID
    if owner == CONTAINER_OWNER:
        return CONTAINER
    if owner > 0:
        return NORMAL
    if _TTL_BASE <= owner <= _TTL_BASE + MAX_TTL_MS:
        return TTL
    return TTL if settings.emulate_353 and settings.extended_types_enabled else NORMAL


def ttl_owner(ttl_ms: int) -> int:
    """Return the ephemeralOwner that is stored for a TTL node with this TTL (1..MAX_TTL_MS)."""
    if not 0 < ttl_ms <= MAX_TTL_MS:
        raise ValueError(f"ttl must be within 1..{MAX_TTL_MS}, not {ttl_ms}")
    return _TTL_BASE | ttl_ms


def ttl_ms(owner: int) -> int:
    """Return the TTL in ms that the stored ephemeralOwner of a TTL node encodes."""
    return owner & MAX_TTL_MS
