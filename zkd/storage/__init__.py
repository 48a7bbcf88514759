"""The transaction log and the tree as files, without any knowledge of processes or the bus.

    engine.py     the entry point: all file operations of a running server
    txnlog/       transactions.db, the log, and its mark
    treefile/     tree-N.db, the tree
    repair/       recovery at startup, `zkd check`, and lost or damaged files
    snapshots/    snapshot files, and the restore of a stopped server
    apache/       Apache ZooKeeper's snapshots and logs
    files.py      the names of all files; formats.py has their tables
    database.py   SQLite connections and WALs

A transaction is *durable* once it is in the log. When it is committed, it is *folded* into the
changes in memory, and a *flush* later writes their net effect to the tree. *T* is the last zxid in
the tree's file; a start replays the log above T. A *generation* is the N of tree-N.db, which grows
when the whole tree is replaced. An *incarnation* is a number in the log that grows each time the
peer sends OPEN. docs/development/storage-formats.md describes the files.
"""
