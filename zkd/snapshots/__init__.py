"""The present tree of a server, and snapshots in the formats of plugins."""
