"""The client ports: listening, TLS, and the admission of each new connection."""
