"""The storage process, the only writer of the log and the tree.

process.py       the main loop, which drives `Engine` (zkd/storage/engine.py) by bus messages
subscribers.py   notifies the other processes of durable transactions
maintenance.py   restores, forks and lost files: work before and after the main loop
warnings.py      early warnings in the log
metrics.py       the metrics
"""
