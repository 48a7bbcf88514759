"""Snapshots of data directories, written and checked as `zkd snapshot` does it."""

from __future__ import annotations

import gzip
from pathlib import Path

import apsw

from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.ops.snapshots import taking
from zkd.plugins.formats import ZkdFormat
from zkd.storage.snapshots.snapshot import opened
from zkd.tree.settings import TreeSettings


def take(data_dir: Path, log_dir: Path, target: Path, *, packed: bool = False) -> Path:
    """Write a snapshot into the directory `target`, under the name that a server gives it."""
    config = configuration.load(None, {"dataDir": str(data_dir), "dataLogDir": str(log_dir)})
    target.mkdir(parents=True, exist_ok=True)
    taken = taking.take(config, "zkd", target / "taken")
    path = taken.path.rename(target / f"snapshot.{taken.zxid:x}.zkd")
    return compress(path) if packed else path


def compress(path: Path) -> Path:
    """Replace a file as gzip does."""
    packed = path.with_name(f"{path.name}.gz")
    packed.write_bytes(gzip.compress(path.read_bytes(), 1))
    path.unlink()
    return packed


def verify(path: Path, scratch: Path, settings: TreeSettings) -> list[str]:
    """Return what is wrong with a snapshot."""
    config = {"extendedTypesEnabled": str(settings.extended_types_enabled)}
    try:
        with opened(path, scratch) as reader:
            ZkdFormat(config).verify(reader.path)
    except (OperatorError, apsw.Error, ValueError) as error:
        return [str(error)]
    return []
