"""The Zab protocol as a state machine without I/O. `peer.py` is the entry point."""
