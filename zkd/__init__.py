"""zkd, a coordination server that every ZooKeeper client can use."""

__version__ = "0.9.0"
