"""zkd, a coordination server that every ZooKeeper client can use."""

__version__ = "1.1.0"
