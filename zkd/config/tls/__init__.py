"""TLS: key and trust stores, contexts that reload their files, and names in certificates."""
