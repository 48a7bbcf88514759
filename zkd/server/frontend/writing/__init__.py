"""The path of a write: to the peer, back as a transaction, and on to its reply."""
