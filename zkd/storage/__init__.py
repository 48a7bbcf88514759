"""The transaction log and the tree as files, without any knowledge of processes or the bus.

    engine.py     the entry point: all file operations of a running server
    txnlog/       transactions.db, the log, and the mark file, which records its last durable zxid
    treefile/     tree-N.db, the tree
    space/        how the files share a volume, and how they shrink
    repair/       recovery at startup, `zkd check`, and lost or damaged files
    snapshots/    snapshot files, and the restore of a stopped server
    apache/       Apache ZooKeeper's snapshots and logs
    aging.py      the age by which the history, backups and manual snapshots expire
    files.py      the names of all files; formats.py has their tables
    database.py   SQLite connections and WALs

A committed transaction is *folded* (merged) into the changes in memory, and a *flush* later writes
their net effect to the tree file. See docs/development/storage-formats.md for the files.
"""
