"""The tree's SQLite file, tree-N.db.

schema.py, sums.py   its rows and their checksums
reader.py            reads the tree at one zxid, in any process
prefetch.py          has the kernel read many znodes at once, before a reader needs them
page_format.py       the decoder of SQLite's pages, for descent.py and btree.py
descent.py           which pages a znode needs
named.py             its rows with named fields, for code that serves no client requests
writer.py            flushes transactions, with changes.py, noderows.py and counters.py
schedule.py          when a flush is due
generation.py        writes a whole new tree
copying.py           copies a whole tree page by page
verification.py      verifies such a copy, with btree.py and tallies.py
migration.py         copies a tree of an earlier format
stored_settings.py   the server's settings in the `meta` table
"""
