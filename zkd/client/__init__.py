"""A client of any ZooKeeper server: addresses, TLS, logins, sessions and four-letter words."""
