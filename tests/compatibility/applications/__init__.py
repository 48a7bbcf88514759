"""Applications that use ZooKeeper, run with faults: docs/development/tests.md.

Beside reading back all that was acknowledged, each run checks this:

- kafka, kafka-move: no broker loses its session or the controller role unless it is killed.
- kafka-sasl: the znodes have Kafka's ACLs, and other clients' writes fail.
- solr: every replica has every document, and the status page is green.
- solr-move: no session is lost, and the status and tree pages agree on both kinds of server.
- hbase: no server loses its session, and `zk_dump` lists all servers.
- bookkeeper: a fenced writer is refused, and the next auditor replicates the ledgers again.
- helix: no session is lost, and every partition has one leader and one standby after each step.
- hadoop: the active controller keeps its session, and the NameNodes are never both active.
- patroni: the primary keeps its lock without a restart, and both other servers have every row.
- clickhouse: the replicas are equal. It uses 18.16, because the embedded build refuses inserts into
  replicated tables.
- clickhouse-extensions: opcodes 22, 501, 502 and 503 occur only while every voter has
  `clickhouse.extensions`, and the results are the same without them.
"""
