"""What members agree on outside Zab: leader moves, the tree's headroom, and extensions."""
