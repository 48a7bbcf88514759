"""The ensemble's identity on disk: `identity.json` in dataDir, and a key in a snapshot's `meta`."""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.base.system.files import replace_bytes
from zkd.storage.files import IDENTITY_NAME

META_KEY: Final = "ensemble"
"""The key in a snapshot's `meta` table under which the ensemble's identity is stored."""


def new_id() -> str:
    return secrets.token_hex(8)


def read(data_dir: Path) -> EnsembleIdentity:
    """Return the ensemble identity in a data directory, empty if absent. Raises OperatorError."""
    path = data_dir / IDENTITY_NAME
    try:
        return EnsembleIdentity.parse(path.read_bytes())
    except FileNotFoundError, NotADirectoryError:
        return EnsembleIdentity()
    except OSError as error:
        what = f"cannot be read: {error.strerror or error}"
        raise OperatorError(
            what, str(path), "make the file readable by the server's user"
        ) from error
    except ValueError as error:
        mend = "copy the file from another member of the ensemble, or remove it"
        raise OperatorError(f"is damaged: {error}", str(path), mend) from error


def read_or_empty(data_dir: Path) -> EnsembleIdentity:
    """Return the ensemble identity in a data directory; an empty one if missing or unreadable."""
    try:
        return read(data_dir)
    except OperatorError:
        return EnsembleIdentity()


def write(data_dir: Path, identity: EnsembleIdentity) -> None:
    """Replace the ensemble identity in a data directory, durably. Raises OperatorError."""
    path = data_dir / IDENTITY_NAME
    try:
        replace_bytes(path, f"{identity.text()}\n".encode(), sync="content and name", adopted=True)
    except OSError as error:
        what = f"the ensemble ID cannot be written: {error.strerror or error}"
        mend = "free disk space, and make the directory writable by the server's user"
        raise OperatorError(what, str(path), mend) from error


def settle(data_dir: Path) -> EnsembleIdentity:
    """Give a standalone server's data an ensemble ID if it has none. Raises OperatorError."""
    identity = read(data_dir)
    if not identity.settled:
        identity = identity.named(new_id(), settled=True)
        write(data_dir, identity)
    return identity


def of_snapshot(meta: Mapping[str, object], where: str) -> EnsembleIdentity:
    """Return the ensemble identity in a snapshot's `meta` table, or an empty identity."""
    try:
        return EnsembleIdentity.parse(str(meta.get(META_KEY, "{}")))
    except ValueError as error:
        what = f"the ensemble ID is damaged: {error}"
        raise OperatorError(what, where, "use another snapshot") from error
