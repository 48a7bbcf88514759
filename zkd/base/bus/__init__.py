"""The bus between the processes of one server.

    messages.py    every message with its fields, and who sends it; txns.py: a transaction's layout
    bus.py         one process's end: an inbox, and an outbox for each receiver (sockets.py)
    shared.py      the shared memory through which an outbox passes long messages
    semaphore.py   the semaphore by which a receiver releases that memory
    polling.py     the busy polling with which a standalone server avoids wake-ups
    places.py      the paths of the sockets
    queries.py     what a QUERY can ask or order; open_queries.py collects the replies

Messages hold only plain tuples, lists, dictionaries, numbers, bytes, str and None. To add one,
give it a class and a number in messages.py, and a handler in its receiver.
"""
