"""The tree's SQLite file, tree-N.db: its schema, reader and writer."""
