"""Read-only SQL queries on the znodes, the sessions and the history of a server."""
