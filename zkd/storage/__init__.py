"""The transaction log and the tree on disk. `engine.py` is the entry point."""
