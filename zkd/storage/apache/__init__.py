"""Apache ZooKeeper's file formats.

    snapshot_file.py   snapshots, which snappy.py may compress
    log_file.py        transaction logs
    conversion.py      snapshots and SNAP streams to and from tree files

docs/development/storage-formats.md 10 and 11 describe the formats.
"""
