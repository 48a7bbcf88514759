"""The host and origin checks that every HTTP server of zkd applies to a request."""
