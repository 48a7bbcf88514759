"""ClickHouse Keeper's operations, translated into ZooKeeper's (`clickhouse.extensions`). Pure.

    codes.py      the error codes that ClickHouse gets, also without the key
    requests.py   a front-end marks a write as an *extended multi*, and reads the outcome back
    writes.py     the leader turns each of Keeper's writes into ordinary parts of a multi

The log holds only ordinary transactions. The reads are in zkd/server/frontend/reading, and
zkd/server/peer/member/coordination/clickhouse.py decides whether an ensemble offers the operations.
The bytes are in docs/development/client-protocol.md.
"""
