"""To be deleted: use `Target.current_tree` or `zkd.local.acknowledged`."""

from zkd.cli.terminal import tell
from zkd.config import Config
from zkd.local import acknowledged
from zkd.snapshots.current import CurrentTree


def acknowledged_tree(config: Config) -> CurrentTree:
    """The tree with all that the server has acknowledged."""
    return acknowledged.acknowledged_tree(config, tell)
