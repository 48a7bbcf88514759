"""The path of a write: to the peer, back as a transaction, and into the audit log."""
