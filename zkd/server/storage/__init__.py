"""The storage process, the only writer of the log and the tree.

process.py       the main loop, which drives `Engine` (zkd/storage/engine.py) by bus messages
subscribers.py   notifies the other processes of durable transactions
maintenance.py   restores and the ensemble ID at startup; the rewriting of removed files
warnings.py      logs warnings about disk space, sequence counters, permissions and archive lag
metrics.py       the metrics
"""
