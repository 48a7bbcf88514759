"""The ensemble's session key on disk: `ensemble.key` in dataDir, with a marker while unused."""

from __future__ import annotations

import secrets
from pathlib import Path

from zkd.base import on_disk
from zkd.base.errors import OperatorError, system_code
from zkd.base.session_key import SECRET_BYTES, SessionKey, is_secret
from zkd.base.system.files import replacing, sync_folder
from zkd.storage.files import KEY_NAME, KEY_UNUSED_NAME


def new_secret() -> str:
    return secrets.token_hex(SECRET_BYTES)


def read(data_dir: Path) -> SessionKey:
    """Return the session key in a data directory; an empty key if the file is absent or damaged,
    because another member then supplies it. Raises OperatorError."""
    path = data_dir / KEY_NAME
    try:
        secret = path.read_bytes().strip().decode("ascii", "replace")
    except FileNotFoundError:
        return SessionKey()
    except OSError as error:
        what = f"the session key cannot be read: {error.strerror or error}"
        mend = "make the file readable by the server's user"
        raise OperatorError(what, str(path), mend, code=system_code(error)) from error
    if not is_secret(secret):
        return SessionKey()
    return SessionKey(secret, in_use=not on_disk.exists(data_dir / KEY_UNUSED_NAME))


def write(data_dir: Path, key: SessionKey) -> None:
    """Store the session key durably. A crash never leaves a key in use that was not, and only a new
    secret needs free space. Raises OperatorError."""
    path, marker = data_dir / KEY_NAME, data_dir / KEY_UNUSED_NAME
    try:
        if not key.in_use:
            _replace(marker, "")
        if key.secret != read(data_dir).secret:
            _replace(path, f"{key.secret}\n")
        if key.in_use and on_disk.exists(marker):
            marker.unlink()
            sync_folder(data_dir)
    except OSError as error:
        what = f"the session key cannot be written: {error.strerror or error}"
        mend = "free disk space, and make the directory writable by the server's user"
        raise OperatorError(what, str(path), mend, code=system_code(error)) from error


def _replace(path: Path, text: str) -> None:
    with replacing(path, sync="content and name", mode=0o600) as file:
        file.write(text.encode())


def discard(data_dir: Path) -> None:
    """Remove the key of a copy that becomes an ensemble of its own. Raises OSError."""
    for name in (KEY_NAME, KEY_UNUSED_NAME):
        (data_dir / name).unlink(missing_ok=True)
