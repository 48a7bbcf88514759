"""The transaction log, transactions.db.

log.py      the rows, their writer and their reader
values.py   the files that hold large transactions in place of their rows
mark.py     the file that shows when the log has lost its end
waiting.py  the wait of a reader for a member's log
keeper.py   checkpoints and the purge
replay.py   passes committed transactions to the tree
scan.py     reads damaged logs, for `zkd log`
damage.py   tells a reader where to continue after damaged rows
"""
