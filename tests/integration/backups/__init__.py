"""The history, snapshots, backups and restores."""
