"""Archives: snapshots and the transactions above them as packed files, for history and backups.

docs/development/storage-formats.md 13 describes the files.
"""
