"""Authentication of connections by the auth providers, and the lifetime of each login."""
