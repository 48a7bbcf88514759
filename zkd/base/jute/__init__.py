"""The encodings of ZooKeeper's protocols, without I/O.

codec.py       the primitives of jute; records.py: the records that are built of them
protocol.py    the client protocol's constants; messages.py: its requests
names.py       the table of operations: their names, labels, metrics and traits
txn.py         transactions, as in the log; changes.py reads one as a list of changes
quorum.py      the quorum port; neighbors.py: zkd's packets within a region
election.py    the election port; member_questions.py: zkd's questions on that port
"""
