"""`zkd sql`: read-only queries on the znodes, the sessions and the history of a server."""
