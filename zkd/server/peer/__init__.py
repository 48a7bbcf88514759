"""The process that orders transactions, standalone or with the other members.

`process.py` runs a standalone server, and `member/` an ensemble member, over the sockets of
`wire/`. Both are built from these parts (`parts.py`), none of which knows the process:

    frontends       the front-ends, and the messages to them
    sessions        which connection owns each session, and when the session expires
    validator       the tree after the last transaction, against which requests are checked
    gathering       prefetching for the requests of all waiting messages
    growth          the limit that the volumes put on the growth of that tree
    storage_link    the storage process, and the transactions that may have to be sent again
    role            what happens to a write. A server has one role at a time:

    Standalone      validates it; it is committed when storage reports it durable
    LeaderRole      validates it, and proposes it to the followers
    LearnerRole     forwards it to the leader
    ReadOnlyRole    refuses it

`primary.py` has the request loop that the first two roles share.
"""
