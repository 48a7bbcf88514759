"""Snapshot files, and the restore of a server's files from a snapshot.

snapshot.py      opens a snapshot, whose type recognition.py detects
retention.py     selects the snapshots to keep
restore.py       creates a stopped server's files from a snapshot; undo.py reverses that
renewal.py       keeps zxids growing and ends sessions when newer data is discarded
separation.py    detaches a server's data from its ensemble
difference.py    the writes that turn a live tree into a snapshot's tree
"""
