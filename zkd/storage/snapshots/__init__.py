"""Snapshot files, and the restore of a server's files from a snapshot."""
