"""ClickHouse Keeper's operations (`clickhouse.extensions`) on real servers."""
