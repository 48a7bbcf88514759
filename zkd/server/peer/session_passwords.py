"""The derivation of a session's password from its ID.

With `session.key`, the password is an HMAC of the ID under the key in that file, which all members
must share. Without it, an ensemble uses Apache ZooKeeper's passwords, which anybody can compute
from the ID, and a standalone server uses an HMAC under a key that it creates at its first start.
"""

from __future__ import annotations

import hmac
import secrets as _secrets
from pathlib import Path
from typing import TYPE_CHECKING

from zkd.base.errors import OperatorError, system_code
from zkd.base.system import rights, textfiles
from zkd.base.system.files import replacing
from zkd.telemetry import logs

if TYPE_CHECKING:
    from zkd.config import Config

KEY_BYTES_MIN = 16


def session_key(config: Config) -> bytes | None:
    """Return the key from which session passwords are derived; None for Apache ZooKeeper's method.
    An ensemble member uses a key only if `session.key` is set, because all members must compute the
    same passwords, and some may run Apache ZooKeeper."""
    path = config.session_key
    if "session.key" not in config.raw:
        if config.servers:
            return None
        if not path.exists():
            _make(path)
    content = read_key(path)
    key = content.strip()
    # The key is not decoded as text: that would change the passwords of existing sessions.
    if not key.isascii() and textfiles.decode(content).isascii():
        logs.get("peer").warning("session.key_marked", file=str(path))
    logs.get("peer").info("session.key", file=str(path), fingerprint=fingerprint(key))
    return key


def read_key(path: Path) -> bytes:
    """Return the content of a key file. Raises OperatorError if it is unreadable or too short."""
    try:
        content = path.read_bytes()
    except OSError as e:
        raise OperatorError(
            what=f"cannot read the session key: {e.strerror}",
            where=str(path),
            mend=rights.how_to_read(path, e, "make the file readable by this user"),
            code=system_code(e),
        ) from None
    key = content.strip()
    if len(key) < KEY_BYTES_MIN:
        raise OperatorError(
            what=f"the session key is too short: {len(key)} bytes",
            where=str(path),
            mend=f"write at least {KEY_BYTES_MIN} random bytes to the file",
            code="weak_key",
        )
    return content


def fingerprint(key: bytes) -> str:
    """Return a short hash that distinguishes keys in a log without revealing them."""
    return hmac.digest(key, b"fingerprint", "sha256")[:8].hex()


def _make(path: Path) -> None:
    """Create a file with a random session key, atomically."""
    with replacing(path, sync="content and name", mode=0o600) as file:
        file.write(_secrets.token_hex(32).encode() + b"\n")
