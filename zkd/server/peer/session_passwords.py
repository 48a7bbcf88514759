"""The IDs of new sessions, and the derivation of a session's password from its ID.

With `session.key`, and on a standalone server, every password is an HMAC of the ID under the key in
one file. Otherwise the ID says how its password is derived: from the key that the ensemble has made
(`zkd/zab/sessions/keys.py`), or as in Apache ZooKeeper, where anybody can compute it.
"""

from __future__ import annotations

import hmac
import time
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError, system_code
from zkd.base.session_key import SessionKey
from zkd.base.system import rights, textfiles
from zkd.base.system.files import replacing
from zkd.config import Config
from zkd.storage import session_key as key_file
from zkd.storage.files import KEY_NAME
from zkd.telemetry import logs
from zkd.zab.sessions.tracker import (
    first_session_id,
    is_keyed,
    keyed_session_id,
    next_session_id,
    password_of,
)

KEY_BYTES_MIN = 16
STANDALONE_ID: Final = 1
"""The first byte of session IDs on a server without a myid."""
IDS_PER_MS: Final = 256
"""The numbers of keyed sessions begin at the clock times this. A server opens fewer sessions in a
millisecond, so a restart repeats no ID."""


class SessionPasswords:
    """Numbers a server's new sessions, and computes the password of any session."""

    def __init__(self, config: Config) -> None:
        """Raises OperatorError."""
        self._config = config
        self._fixed = session_key(config)
        """The key of all sessions, if this server has one."""
        self.shared = SessionKey()
        """The key that the ensemble has made."""
        self._secret = key_file.new_secret().encode()
        """The key of keyed sessions. While the ensemble's key is missing, no password fits them."""
        self._next = self._next_keyed = 0
        if not config.servers:
            return
        stored = key_file.read(config.data_dir)
        if config.distributed or stored.in_use:
            self._take(stored)
        elif self._fixed is None:
            self._begin_alone(stored)

    def _begin_alone(self, stored: SessionKey) -> None:
        """Use a key on a standalone server with a server line, as after a migration. A full disk
        must not stop the server, so a failed write is retried at the next start."""
        try:
            self.keep(SessionKey(stored.secret or key_file.new_secret(), in_use=True))
        except OperatorError as error:
            logs.get("peer").warning("session.key_unused", reason=str(error))
            self._take(stored)

    def keep(self, key: SessionKey) -> None:
        """Store the ensemble's key, and use it as it says. Raises OperatorError."""
        key_file.write(self._config.data_dir, key)
        self._take(key)

    def _take(self, key: SessionKey) -> None:
        self.shared = key
        self._secret = key.secret.encode() or self._secret
        if key.secret and self._fixed is None:
            logs.get("peer").info(
                "session.key",
                file=str(self._config.data_dir / KEY_NAME),
                fingerprint=fingerprint(self._secret),
                in_use=key.in_use,
            )

    def awaits(self, members: frozenset[int]) -> None:
        """Log the members because of which new sessions get passwords that anybody can compute."""
        if self._fixed is None:
            logs.get("peer").info("session.key_unused", awaited=",".join(map(str, sorted(members))))

    def next_id(self) -> int:
        """Return the ID for a new session. A member with `session.key` marks it as keyed too, so
        that this setting can name the ensemble's key on one member after the other."""
        config = self._config
        server = STANDALONE_ID if config.my_id is None else config.my_id
        if self.shared.in_use or (self._fixed is not None and config.distributed):
            number = self._next_keyed or int(time.time() * 1000) * IDS_PER_MS
            self._next_keyed = number + 1
            return keyed_session_id(server, number)
        session = self._next or first_session_id(server, int(time.time() * 1000))
        self._next = next_session_id(session)
        return session

    def of(self, session: int) -> bytes:
        return password_of(session, self._fixed or (self._secret if is_keyed(session) else None))


def session_key(config: Config) -> bytes | None:
    """Return the key of all sessions: the file of `session.key`, or else a standalone server's own
    key. None for a server that has server lines and does not set `session.key`."""
    path = config.session_key
    if "session.key" not in config.raw:
        if config.servers:
            return None
        if not on_disk.exists(path):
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
        file.write(key_file.new_secret().encode() + b"\n")
