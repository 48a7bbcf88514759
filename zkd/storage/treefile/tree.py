"""Re-exports the reader and the writer of tree-N.db for other modules."""

from __future__ import annotations

from zkd.storage.treefile.reader import Node, TreeReader, open_tree, tree_path
from zkd.storage.treefile.treewriter import TreeWriter

__all__ = ["Node", "TreeReader", "TreeWriter", "open_tree", "tree_path"]
