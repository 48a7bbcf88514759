"""A client for any ZooKeeper server: addresses, TLS, authentication, sessions and commands."""
