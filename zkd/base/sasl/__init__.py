"""SASL: the mechanisms as state machines, credentials, and principal names. It uses no sockets."""
