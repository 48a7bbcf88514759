"""Archives: snapshots and later transactions in compressed files, for the history and backups.

docs/development/storage-formats.md 13 describes the files.
"""
