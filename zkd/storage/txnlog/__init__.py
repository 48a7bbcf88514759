"""The transaction log's SQLite file, transactions.db."""
