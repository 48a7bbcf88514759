"""Backups: a server's snapshots and transactions, copied into an archive elsewhere."""
