"""The next tree of a server, as a snapshot or a restore makes it."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from zkd.storage.engine import Engine
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile.generation import GenerationWriter, NodeRow
from zkd.storage.txnlog.replay import replayer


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
