"""Makes and checks the files of a server without a server: tree files and snapshots."""

from __future__ import annotations

import gzip
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import apsw

from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.ops.snapshots import taking
from zkd.plugins.formats import ZkdFormat
from zkd.storage.engine import Engine
from zkd.storage.settings import StorageSettings
from zkd.storage.snapshots.snapshot import opened
from zkd.storage.treefile.generation import GenerationWriter, NodeRow
from zkd.storage.treefile.sums import stat_sum
from zkd.storage.txnlog.replay import replayer
from zkd.tree.settings import TreeSettings


def new_generation(engine: Engine) -> GenerationWriter:
    """A writer of the next tree beside the present one."""
    number, tree = engine.generation + 1, engine.settings.tree
    return GenerationWriter(engine.data_dir, number, engine.log.meta.id, tree)


def fill(data: Path, nodes: Iterable[NodeRow]) -> None:
    """Make the files of a server with these znodes, without a server. The root and /zookeeper have
    to be among them."""
    settings = StorageSettings()
    engine = Engine(data, data, settings, effects_of=replayer(settings))
    engine.open_incarnation()
    writer = new_generation(engine)
    writer.nodes(nodes)
    writer.finish(engine.durable + 1)
    engine.switch_generation(engine.durable + 1)
    engine.close()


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


def flip(path: Path, at: int) -> None:
    """Damage one bit of the byte at this offset."""
    content = bytearray(path.read_bytes())
    content[at] ^= 0x10
    path.write_bytes(content)


def verify(path: Path, scratch: Path, settings: TreeSettings) -> list[str]:
    """Return what is wrong with a snapshot."""
    config = {"extendedTypesEnabled": str(settings.extended_types_enabled)}
    try:
        with opened(path, scratch) as reader:
            ZkdFormat(config).verify(reader.path)
    except (OperatorError, apsw.Error, ValueError) as error:
        return [str(error)]
    return []


def preset(tree: Path, path: str, counter: int) -> None:
    """Give a node this counter of creates."""
    db = apsw.Connection(str(tree))
    parent, _, name = path.rpartition("/")
    find = "SELECT stat FROM node WHERE parent = ? AND name = ?"
    row: Any = db.execute(find, (parent, name)).fetchone()
    stat = row[0][:36] + counter.to_bytes(4, "big") + row[0][40:]
    db.execute(
        "UPDATE node SET stat = ?, stat_sum = ? WHERE parent = ? AND name = ?",
        (stat, stat_sum(path, stat), parent, name),
    )
    db.execute("DELETE FROM meta WHERE key = 'counters'")  # the scan finds it again
    db.close()
