"""A server's current tree, and snapshots in the formats that plugins provide."""
